/** Three machines on loopback addresses run from the file that `drover init` writes, beside a real geth. */
import assert from 'node:assert/strict'
import { randomInt } from 'node:crypto'
import { existsSync, mkdtempDisposableSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { startAttachedRig } from '#test/e2e/geth/attached/rig.ts'
import { childrenOf, DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { sized } from '#test/support/size.ts'
import { waitFor } from '#test/support/wait.ts'

const WAIT_MS = 120_000
/** Snapshots add six processes. */
const isFullSize = sized(false, true)
/** Once the feed is trimmed, the headline warns of this test's short retention, so the table of gateways decides. */
const ALL_SERVING = sized(
  /All 3 gateways are serving.*^control +built-in, 3 of 3 reachable, leader /ms,
  /^control +built-in, 3 of 3 reachable, leader .*(^n\d-gateway[^\n]* serving +yes [^\n]*\n){3}/ms,
)

test(
  'three machines start from one file in any order, and survive a killed role and a killed machine',
  needs('geth'),
  async (t) => {
    await using stack = new AsyncDisposableStack()
    const { path: dir } = stack.use(mkdtempDisposableSync(join(tmpdir(), 'drover-file-')))
    const rig = await startAttachedRig({
      accounts: 100,
      slots: 100,
      seed: 'file',
      history: 6,
      finalityLag: 3,
      payments: 1,
    })
    stack.defer(rig.stop)
    const subnet = `127.${randomInt(1, 255)}.${randomInt(255)}`
    const hosts = [1, 2, 3].map((n) => `${subnet}.${n}`)
    const path = join(dir, 'etc', 'drover.yaml')
    const drover = async (...args: string[]): Promise<string> => {
      const { code, output } = await DroverProcess.run(...args)
      assert.equal(code, 0, output)
      return output
    }
    const init = [
      ...['init', '--dir', join(dir, 'etc'), '--datadir', join(dir, 'data'), '--client', rig.socket],
      ...['--machines', hosts.map((host, i) => `n${i + 1}=${host}`).join()],
      ...(isFullSize ? ['--snapshots', join(dir, 'snapshots')] : []),
    ]
    assert.match(await drover(...init), /The feed is on n1 alone/)
    for (const name of ['secret', 'trim-secret', 'dashboard-token', 'tls/key.pem'])
      assert.equal(statSync(join(dir, 'etc', name)).mode & 0o777, 0o600, name)
    assert.match((await DroverProcess.run(...init)).output, /already exists/)
    const edit = (from: string, to: string): void =>
      writeFileSync(path, readFileSync(path, 'utf8').replace(from, to))
    edit(
      'replica:\n',
      'replica:\n  rpcThreads: 1\n  minFreeDisk: 0\n  syncDutyCycle: 100\n  drainDelay: 100ms\n',
    )
    edit('master:\n', 'master:\n  localProving: off\n')
    edit('gateway:\n', 'gateway:\n  drainDelay: 100ms\n')
    edit('every: 24h, keep: 3 }\n', 'every: 5s, keep: 1, retentionTime: 1s }\n')

    const [n1, n2, n3] = [1, 2, 3].map(
      (n) => new DroverProcess('run', '--config', path, '--machine', `n${n}`, '--log-format', 'text'),
    ) as [DroverProcess, DroverProcess, DroverProcess]
    stack.defer(async () => void (await Promise.all([n1, n2, n3].map((one) => one.kill('SIGINT')))))
    let hasPassed = false
    stack.defer(
      () => void (hasPassed || t.diagnostic([n1, n2, n3].map(({ log }) => log.slice(-12_000)).join('\n\n'))),
    )
    const pidOf = (machine: DroverProcess, role: string) =>
      childrenOf(machine.pid).find(({ argv }) => argv.join(' ').includes(` ${role} `))?.pid
    const servesNextBlock = async (gateways: readonly string[]): Promise<void> => {
      await rig.network.block()
      const head = Number(await result(rig.twin, 'eth_blockNumber'))
      for (const host of gateways)
        await waitFor(
          `block ${head} at ${host}`,
          WAIT_MS,
          async () => Number(await result(`http://${host}:8545`, 'eth_blockNumber')) >= head || undefined,
        )
    }

    for (const machine of [n3, n2, n1]) await machine.start()
    await servesNextBlock(hosts)
    for (const host of hosts)
      await waitFor(`the state on ${host}`, WAIT_MS, async () => {
        const metrics = await (await fetch(`http://${host}:8555/metrics`)).text()
        return /^drover_replica_state_sync_progress_ratio 1$/m.test(metrics) || undefined
      })
    const members = await drover('control', 'members', '--config', path)
    assert.equal(members.match(/ (leader|voter) /g)?.length, 3, members)
    const untilStatus = (pattern: RegExp) =>
      waitFor(`the status ${pattern}`, WAIT_MS, async () => {
        await rig.network.block() // a stalled chain would be the greater problem
        const { output } = await DroverProcess.run('status', '--config', path, '--machine', 'n1')
        assert.match(output, pattern)
        return true
      })
    await untilStatus(ALL_SERVING)
    assert.equal((await fetch(`http://${hosts[0]}:8545/status`)).status, 404)
    assert.match(n1.log, /^dashboard \| .*dashboard server started/m)
    if (isFullSize) {
      await waitFor('a trimmed feed', WAIT_MS, async () => {
        await servesNextBlock(hosts)
        return /^retain +\| trimmed [1-9]/m.test(n1.log + n2.log + n3.log) || undefined
      })
    }

    const master = pidOf(n2, 'master') ?? assert.fail('no master')
    const replica = pidOf(n2, 'replica') ?? assert.fail('no replica')
    assert.equal(pidOf(n2, 'gateway'), replica, 'both roles run in one process')
    process.kill(replica, 'SIGKILL')
    await waitFor('a new replica', WAIT_MS, () => (pidOf(n2, 'replica') ?? replica) !== replica || undefined)
    assert.equal(pidOf(n2, 'master'), master)

    edit('\nchain: ', '\nchain: 7 # ')
    n3.signal('SIGHUP')
    await n3.waitForLog(/cannot reload the cluster file.*a reload cannot change/)
    edit('\nchain: 7 # ', '\nchain: ')
    edit('stateHistory', 'stateHistroy')
    n3.signal('SIGHUP')
    await n3.waitForLog(/cannot reload the cluster file.*did you mean/)
    edit('stateHistroy', 'batchRequestLimit: 7\n  stateHistory')
    n3.signal('SIGHUP')
    await n3.waitForLog(/reloaded the cluster file.* restarted=gateway\+replica$/m)

    if (isFullSize) {
      // This machine has the feed, a master and a voter, whose addresses the others know from the file.
      edit(hosts[0] as string, (hosts[0] = `${subnet}.9`))
      for (const machine of [n1, n2, n3]) {
        machine.signal('SIGHUP')
        await machine.waitForLog(/reloaded the cluster file.* restarted=.*gateway/)
      }
      await servesNextBlock(hosts)
      await untilStatus(ALL_SERVING)
    }

    const orphans = childrenOf(n3.pid).map(({ pid }) => pid)
    await n3.kill('SIGKILL')
    const isAlive = (pid: number): boolean => existsSync(`/proc/${pid}/fd/0`)
    await waitFor(
      'the children of a killed supervisor to exit',
      WAIT_MS,
      () => !orphans.some(isAlive) || undefined,
    )
    await servesNextBlock(hosts.slice(0, 2))
    await untilStatus(new RegExp(`^Drover is starting or stopped on ${hosts[2]}\\. `))

    assert.equal(await n1.kill('SIGTERM'), 0)
    const stopped = [...n1.log.matchAll(/^([\w+]+) +\| \S+ info  stopping /gm)].map(([, role]) => role)
    assert.deepEqual([...new Set(stopped)], ['dashboard', 'gateway+replica', 'master', 'feed'])
    hasPassed = true
  },
)
