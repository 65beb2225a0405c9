/**
 * A cluster attached to a running geth, with its feed on Kafka. All masters are down for longer than geth
 * keeps states, so the feed skips ahead to a newer block. Then everything is restarted, including the broker.
 */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { type TestContext } from 'node:test'
import { DEVNET_CHAIN_ID } from '#test/e2e/geth/devnet.ts'
import { startAttachedRig } from '#test/e2e/geth/attached/rig.ts'
import { freePort } from '#test/support/free-port.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { rpcCall, result } from '#test/support/json-rpc.ts'
import { makeBrokers } from '#test/support/kafka-broker.ts'
import { needs } from '#test/support/prerequisites.ts'
import { FULL_SIZE_ONLY } from '#test/support/size.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { createAttachedRunner, type AttachedRunner } from '#test/differential/attached/run.ts'

const SIZES = { accounts: 200, slots: 600, payments: 1 }
const HISTORY = 5
/** More than the 128 blocks whose states geth keeps. */
const GAP_BLOCKS = 135
const REQUESTS = 100
const WAIT_MS = 180_000

test('a cluster attached to a running geth works with its feed on Kafka', {
  ...needs('geth', 'kafka'),
  ...FULL_SIZE_ONLY,
  timeout: scaled(900_000),
}, async (t) => {
  await using stack = new AsyncDisposableStack()
  const { brokers, end } = await makeBrokers(1)
  stack.defer(end)
  const [broker] = brokers
  assert.ok(broker)
  await broker.start()
  const rig = await startAttachedRig({ ...SIZES, seed: 'kafka', history: HISTORY })
  stack.defer(rig.stop)
  const dir = mkdtempSync(join(tmpdir(), 'drover-attached-kafka-'))
  stack.defer(() => rmSync(dir, { recursive: true, force: true }))
  const [masterLink, replicaLink] = ['m1', 'r1'].map((name) => `unix:${join(dir, `${name}.sock`)}`)
  const port = await freePort()
  const url = `http://127.0.0.1:${port}`
  const feed = ['--feed', `kafka://${broker.address}/attached`]
  const master = new DroverProcess(
    ...['master', '--id', 'm1', '--client', `ipc:${rig.socket}`, ...feed, '--datadir', join(dir, 'm1')],
    ...['--port', '0', '--listen', String(masterLink)],
  )
  const replica = new DroverProcess(
    ...['replica', '--id', 'r1', '--masters', String(masterLink), ...feed, '--datadir', join(dir, 'r1')],
    ...['--chain', String(DEVNET_CHAIN_ID)],
    ...['--port', '0', '--listen', String(replicaLink)],
  )
  const gateway = new DroverProcess(
    ...[
      'gateway',
      '--replicas',
      String(replicaLink),
      '--masters',
      String(masterLink),
      '--port',
      String(port),
    ],
  )
  const all = [master, replica, gateway]
  const startAll = (): Promise<unknown> => Promise.all(all.map((process) => process.start(WAIT_MS)))
  const stopAll = async (): Promise<void> => void (await Promise.all(all.map((process) => process.stop())))
  stack.defer(stopAll)
  /** Waits until the gateway serves the newest block. */
  const waitForSync = async (): Promise<number> => {
    await rig.network.block()
    await rig.waitForSync()
    const head = await result(rig.twin, 'eth_blockNumber')
    await waitFor(`block ${Number(head)} to be served`, WAIT_MS, async () =>
      (await rpcCall(url, 'eth_blockNumber', [])).result === head ? true : undefined,
    )
    return Number(head)
  }
  try {
    await startAll()
    const lines: string[] = []
    await waitForSync()
    const step = (name: string, work: () => Promise<void>): Promise<void> =>
      t.test(name, async (part) => {
        await work()
        await waitForSync()
        // Only query blocks from now on, because geth has pruned the states before a gap.
        await assertMatchesArchive(
          part,
          await createAttachedRunner({ rig, url }, (line) => lines.push(line)),
          lines,
        )
      })
    await step('responses match the archive node', async () => {})
    await step('the feed skips ahead to a newer block after a gap that no master can fill', async () => {
      const before = Number(await result(url, 'eth_blockNumber'))
      await master.stop()
      for (let made = 0; made < GAP_BLOCKS; made++) await rig.network.block()
      await rig.waitForSync()
      await master.start(WAIT_MS)
      assert.ok((await waitForSync()) > before + GAP_BLOCKS)
      assert.match(master.log, /skipping the feed ahead to a newer block/)
    })
    await step('the cluster recovers from a restart of everything, including the broker', async () => {
      await stopAll()
      await broker.stop()
      await rig.client.restart()
      await broker.start()
      await startAll()
    })
    assert.doesNotMatch(master.log, /newer block[^]*newer block/, 'the feed has one gap')
  } catch (error) {
    const logs = all.map(({ args, log }) => `--- ${args[0]}\n${log.slice(-4_000)}`).join('\n')
    throw new Error(logs, { cause: error })
  }
})

async function assertMatchesArchive(
  part: TestContext,
  judge: AttachedRunner,
  lines: readonly string[],
): Promise<void> {
  const report = await judge.run({ requests: REQUESTS, seed: part.name })
  assert.equal(report.different, 0, lines.join('\n'))
  assert.ok(report.moved < REQUESTS / 10, `${report.moved} requests could not be compared`)
}
