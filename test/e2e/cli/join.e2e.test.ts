/**
 * A replica joins a `drover dev` cluster through one contact address, is paused, and stops, while a user
 * sends requests to the gateway.
 */
import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { fetchStatus } from '#service/dashboard/gateway-status.ts'
import { installPrebuiltWasm } from '#service/runtime/wasm.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { createTransport } from '#base/io/node/net/transport.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import { inspectGossip } from '#cluster/gossip/inspect.ts'
import { freePort } from '#test/support/free-port.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import { untilServing } from './serving.ts'

const WAIT_MS = 60_000

test(
  'a replica that joins through one address serves, recovers from a pause, and leaves without a failed request',
  needs('anvil'),
  async (t) => {
    installPrebuiltWasm()
    await using stack = new AsyncDisposableStack()
    const dir = mkdtempSync(join(tmpdir(), 'drover-join-'))
    stack.defer(() => rmSync(dir, { recursive: true, force: true }))
    const dev = new DroverProcess(
      'dev',
      `--dashboard-port=${await freePort()}`,
      '--gateways=1',
      '--masters',
      '1',
      '--replicas',
      '1',
      '--port',
      `${await freePort()}`,
    )
    stack.defer(() => dev.stop())
    const { gateway } = (await dev.start()) as { gateway: string }
    await untilServing(gateway, 1)
    const contact = await waitFor('the address', WAIT_MS, () => /^ {2}gossip +(\S+)/m.exec(dev.log)?.[1])
    const secretFile = /^ {2}secret +(\S+)/m.exec(dev.log)?.[1] ?? assert.fail(dev.log)
    const secret = readFileSync(secretFile, 'utf8').trim()
    const replicaArgs = [
      `--secret-file=${secretFile}`,
      '--id',
      'new',
      '--datadir',
      dir,
      '--port',
      '0',
      '--listen',
      `unix:${join(dir, 'link')}`,
    ]
    const replica = new DroverProcess('replica', '--join', contact, ...replicaArgs)
    stack.defer(() => replica.stop())

    const until = (what: string, holds: () => Promise<boolean>) =>
      waitFor(what, WAIT_MS, async () => (await holds()) || undefined)
    const atGateway = async () => (await fetchStatus(gateway)).replicas.find(({ id }) => id === 'new')
    const deps = { transport: createTransport(), clock: createClock(), random: createRandom() }
    const look = () => sleep(200).then(() => inspectGossip({ join: [contact], secret, timeoutMs: 300 }, deps))
    const inGossip = async () => (await look()).members.find(({ name }) => name === 'new')
    const failures: unknown[] = []
    let requested = 0
    let isAsking = true
    const users = Array.from({ length: 4 }, async () => {
      for (; isAsking; await sleep(20), requested++)
        await result(gateway, 'eth_getBalance', [`0x${'11'.repeat(20)}`, 'latest']).catch((error) =>
          failures.push(error),
        )
    })
    stack.defer(() => void (isAsking = false))

    await replica.start()
    await until('requests at the new replica', async () => ((await inGossip())?.load ?? 0) > 0)
    replica.signal('SIGSTOP')
    await until('votes against it', async () => (await inGossip())?.health === 'failing')
    replica.signal('SIGCONT')
    await until('its return', async () => (await atGateway())?.routable === true)
    assert.equal(await replica.kill('SIGTERM'), 0)
    await until('its leave', async () => (await atGateway()) === undefined)
    await until('its leave at the contact', async () => (await inGossip())?.health === 'left')
    await until('the trend', async () => (await look()).trending.methods[0]?.name === 'eth_getBalance')

    const lines = [
      '\nleft +new',
      '\nfeed +\\S+',
      '\nm1 .*connected',
      '\ngateway \\(coordinator\\) +serving',
      'top methods.*eth_getBalance',
    ]
    await until('the status of all members', async () => {
      const { output } = await DroverProcess.run(
        'status',
        '--members',
        '--join',
        contact,
        '--secret-file',
        secretFile,
      )
      for (const line of lines) assert.match(output, new RegExp(line))
      t.diagnostic(`${requested} requests\n${output}`)
      return true
    })
    isAsking = false
    await Promise.all(users)
    assert.deepEqual(failures, [])
  },
)
