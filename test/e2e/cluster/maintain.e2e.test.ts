/**
 * `drover maintain` with real masters. A command runs only while the other node serves, two
 * commands never run at once, and users notice nothing.
 */
import assert from 'node:assert/strict'
import { existsSync, readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import { resolveSecret } from '#service/runtime/credentials/secret.ts'
import { sendAdminRequest } from '#service/runtime/ports/master-port.ts'
import { waitForNewBlocks } from './assertions.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { needs } from '#test/support/prerequisites.ts'
import { openRig } from './rig.ts'

const WAIT_MS = 60_000

/** Sends an operator's request to a master, and returns the JSON of its response. */
async function request(url: string, body?: object): Promise<unknown> {
  const signed = { ...(body && { body }), secret: resolveSecret({}), timeoutMs: WAIT_MS }
  return JSON.parse((await sendAdminRequest(new URL(url), signed)).text)
}

interface Status {
  readonly ready: boolean
  readonly open: readonly { readonly lease: string; readonly holder: string }[]
  readonly masters: readonly { readonly master: string; readonly reason: string | null }[]
}

test('drover maintain runs commands under a lease', needs('anvil'), async (t) => {
  const rig = await openRig({
    blockTimeMs: 300,
    masters: 2,
    replicas: 1,
    masterOptions: (id) => ['--client-id', `node of ${id}`],
  })
  try {
    const { gateway, masters, operators } = rig.cluster
    const [first, second] = operators as [string, string]
    const status = async (url: string): Promise<Status> => (await request(`${url}/maintenance`)) as Status
    const maintain = (url: string, ...words: readonly string[]) =>
      DroverProcess.run('maintain', '--master', url, ...words)
    const bothServe = (): Promise<true> =>
      waitFor('both masters to serve', WAIT_MS, async () => {
        const standings = await Promise.all([first, second].map(status))
        const all = standings.flatMap((one) => [
          ...one.masters.map(({ reason }) => reason === null),
          one.open.length === 0,
        ])
        return all.length === 6 && all.every(Boolean) ? true : undefined
      })
    const log = join(rig.dir, 'log')
    const work = (name: string): string[] => [
      ...['--', process.execPath, '-e'],
      `const fs = require("fs"); fs.appendFileSync(${JSON.stringify(log)}, "+${name}"); setTimeout(() => { fs.appendFileSync(${JSON.stringify(log)}, "-${name}"); process.exit(3) }, 1500)`,
    ]
    const leasesAt = (url: string, count: number): Promise<true> =>
      waitFor(`${count} leases at ${url}`, WAIT_MS, async () => {
        const { ready, open } = await status(url)
        return (ready && open.length === count) || undefined
      })
    const waitForMasterState = (url: string, id: string, state: string): Promise<true> =>
      waitFor(
        `${id} ${state}`,
        WAIT_MS,
        async () =>
          (await status(url)).masters.some(({ master, reason }) => master === id && reason === state) ||
          undefined,
      )
    // A master that misses three heartbeats counts as silent, so a lease may be rejected even after
    // `bothServe`.
    const begin = (reason: string, alarmAfterMs: number): Promise<string> =>
      waitFor('a lease', WAIT_MS, async () => {
        const response = await request(`${first}/maintenance`, { action: 'begin', reason, alarmAfterMs })
        const { lease, error } = response as { lease?: string; error?: string }
        return lease ?? assert.fail(error)
      })
    /**
     * Runs `meanwhile` during a command that holds a lease of the first master. The command then exits with
     * `code`.
     */
    const during = async (code: number, meanwhile: () => Promise<unknown>): Promise<void> => {
      const atWork = join(rig.dir, 'at-work')
      const script = `touch "$0"; while [ -e "$0" ]; do sleep 0.1; done; exit ${code}`
      const done = maintain(first, '--wait', `${scaled(60)}s`, '--', 'sh', '-c', script, atWork)
      try {
        // Wait for the command, not only for the lease: the lease is on the feed before `drover maintain`
        // receives its response.
        await waitFor('the command', WAIT_MS, () => existsSync(atWork) || undefined)
        await leasesAt(second, 1)
        await meanwhile()
      } finally {
        rmSync(atWork, { force: true })
      }
      const ended = await done
      assert.equal(ended.code, code, ended.output)
      assert.deepEqual((await status(first)).open, [])
      await leasesAt(second, 0)
    }

    await t.test(
      'a command runs while the other node serves, and its exit code is passed through',
      async () => {
        await bothServe()
        await during(3, () => waitForNewBlocks(gateway.url, 2))
      },
    )
    await t.test('two simultaneous commands run one after the other', async () => {
      await bothServe()
      const both = await Promise.all(
        [first, second].map((url, i) => maintain(url, '--wait', `${scaled(60)}s`, ...work(String(i)))),
      )
      assert.deepEqual(
        both.map(({ code }) => code),
        [3, 3],
        both.map(({ output }) => output).join('\n'),
      )
      assert.match(readFileSync(log, 'utf8'), /^(\+0-0\+1-1|\+1-1\+0-0)$/)
    })
    await t.test(
      'a master that is killed during maintenance keeps its lease while the command runs',
      async () => {
        await bothServe()
        await during(4, async () => {
          await masters[0]?.kill('SIGKILL')
          await waitForMasterState(second, 'm1', 'is unresponsive')
          await masters[0]?.start()
          await waitForMasterState(second, 'm1', 'is maintaining')
          await waitForNewBlocks(gateway.url, 2)
          for (const url of [first, second]) await leasesAt(url, 1)
        })
      },
    )
    await t.test('a lease without a holder ends when the node serves again', async () => {
      await bothServe()
      await begin('a reboot', 60_000)
      await masters[0]?.kill('SIGKILL')
      await leasesAt(second, 1)
      await masters[0]?.start()
      await leasesAt(second, 0)
    })
    await t.test(
      'maintenance is rejected with a reason if no other node serves, unless it is forced',
      async () => {
        await bothServe()
        await masters[1]?.kill('SIGKILL')
        await waitForMasterState(first, 'm2', 'is unresponsive')
        const rejected = await maintain(first, '--', 'true')
        assert.equal(rejected.code, 75, rejected.output)
        assert.match(rejected.output, /m2 is unresponsive.*maintain\/rejected/)
        const overridden = await maintain(first, '--force', '--', 'true')
        assert.equal(overridden.code, 0, overridden.output)
        await masters[1]?.start()
      },
    )
    await t.test(
      'the operator is warned if the other node fails, and an abandoned lease is released',
      async () => {
        await bothServe()
        const lease = await begin('a long one', 500)
        await request(`${first}/maintenance?lease=${lease}`) // the holder of a lease must keep polling its status
        await masters[1]?.kill('SIGKILL')
        for (const alarm of ['too few nodes are serving', 'longer than announced'])
          await masters[0]?.waitForLog(new RegExp(`${alarm}.*${lease}`))
        assert.equal((await maintain(first, '--release', lease)).code, 0)
        await leasesAt(first, 0)
        await waitForNewBlocks(gateway.url, 2)
        await masters[1]?.start()
      },
    )
    await t.test('an invalid maintenance request gets an error that names the mistake', async () => {
      assert.match((await maintain(first)).output, /no command to run/)
      assert.match((await maintain(first, '--release', 'x')).output, /16 hex digits/)
      assert.match((await maintain('http://127.0.0.1:9', '--status')).output, /maintain\/no-master/)
      const unsigned = await fetch(`${first}/maintenance`, { method: 'POST', body: '{"action":"end"}' })
      assert.equal(unsigned.status, 401)
    })
  } finally {
    await rig.close()
  }
})
