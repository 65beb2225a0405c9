/**
 * A cluster attached to a running geth with some history, on default flags. Responses to random requests must
 * match the archive node's while blocks arrive, after a reorg, and after a master and a replica are killed.
 */
import assert from 'node:assert/strict'
import test, { type TestContext } from 'node:test'
import { type AttachedCluster, startAttached } from '#test/support/attached-cluster.ts'
import { rpcCall, result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { sized } from '#test/support/size.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { isRight, summary } from '#test/differential/attached/command.ts'
import { createAttachedRunner, type AttachedRunner } from '#test/differential/attached/run.ts'
import { type AttachedRig, startAttachedRig } from './attached/rig.ts'
import { assertNodeShare, type SocketProxy, startSocketProxy } from './attached/node-share.ts'
import { assertPollsStayOffNode } from './attached/receipt-polls.ts'
import { assertValidationsStayOffNode } from './attached/validations.ts'
import { assertNewBlockIsFound, assertSafeMovesBack } from './attached/follows-node.ts'
import { assertHistoryCostsOnce } from './attached/history-calls.ts'
import { assertMissingMastersNamed } from './attached/missing-masters.ts'

const SIZES = { accounts: 2_000, slots: 6_000 }
/**
 * More than the 128 blocks whose states geth keeps, so only the archive has the first ones. The last block is
 * traced; it contains a reverted SELFDESTRUCT.
 */
const HISTORY = 149
const REQUESTS = sized(120, 300)
const REORG_DEPTH = 3
/** Most of this is the startup of six processes, which takes about 19 s of CPU. */
const FIRST_RESPONSE_MS_MAX = 120_000

test('a cluster attached to a running geth responds like its archive node', {
  ...needs('geth'),
  timeout: scaled(400_000),
}, async (t) => {
  const rig = await startAttachedRig({ ...SIZES, seed: 'attached', history: HISTORY })
  const proxy = await startSocketProxy(rig.socket)
  let cluster: AttachedCluster | undefined
  try {
    cluster = await startAttached({
      client: `ipc:${proxy.path}`,
      more: ['--state', 'on-demand'],
      isRight: (url) => isRight(rig, url),
      firstResponseMsMax: FIRST_RESPONSE_MS_MAX,
    })
    t.diagnostic(`the first correct response came after ${Math.round(cluster.firstResponseMs)} ms`)
    await runComparisons(t, rig, cluster, proxy)
  } catch (error) {
    throw new Error(`the cluster's log:\n${cluster?.process.log.slice(-8_000)}`, { cause: error })
  } finally {
    await cluster?.stop()
    proxy.close()
    await rig.stop()
  }
})

async function runComparisons(
  t: TestContext,
  rig: AttachedRig,
  cluster: AttachedCluster,
  proxy: SocketProxy,
): Promise<void> {
  const lines: string[] = []
  const judge = await createAttachedRunner({ rig, url: cluster.url }, (line) => lines.push(line))
  await t.test('traces of state from before the feed need one request each', () =>
    traceMissingState(rig, cluster),
  )
  await t.test('the share of reads served without the node agrees with a proxy on its socket', async (part) =>
    part.diagnostic(await assertNodeShare(cluster, proxy)),
  )
  await t.test('a read of history costs the node one call, and then none', () =>
    assertHistoryCostsOnce(rig, cluster.url, proxy),
  )
  await t.test(
    'a bundler’s validation is traced by replicas, and costs the node nothing once they have its state',
    () => assertValidationsStayOffNode(rig, cluster, proxy),
  )
  await t.test('a replica and a gateway without --masters name that option', () =>
    assertMissingMastersNamed(cluster),
  )
  await t.test('receipt polls at two gateways do not reach the node', async (part) =>
    part.diagnostic(await assertPollsStayOffNode(rig, cluster, proxy)),
  )
  await t.test('a block is found as soon as the node has it', () => assertNewBlockIsFound(rig, cluster.url))
  await t.test('the safe block moves back with the node', () => assertSafeMovesBack(rig, cluster.url))
  rig.network.begin()
  await t.test('responses match while blocks arrive', (part) => assertMatchesArchive(part, judge, lines))
  await t.test(`responses match after a reorg of depth ${REORG_DEPTH}`, async (part) => {
    await rig.network.reorg(REORG_DEPTH)
    await assertMatchesArchive(part, judge, lines)
  })
  await t.test('responses match after a master and a replica are killed', async (part) => {
    await Promise.all([cluster.kill('m1'), cluster.kill('r1')])
    await assertMatchesArchive(part, judge, lines)
  })
}

/** Traces state that is not local yet. parity-traces.e2e.test.ts compares the contents of such traces. */
async function traceMissingState({ twin }: AttachedRig, { url }: AttachedCluster): Promise<void> {
  const head = `0x${HISTORY.toString(16)}`
  await waitFor(
    'the head',
    FIRST_RESPONSE_MS_MAX,
    async () => (await result(url, 'eth_blockNumber')) === head || undefined,
  )
  const { transactions } = (await result(twin, 'eth_getBlockByNumber', [head, false])) as {
    transactions: string[]
  }
  const traces = (await result(url, 'trace_block', [head])) as { transactionHash: string }[]
  assert.deepEqual([...new Set(traces.map(({ transactionHash }) => transactionHash))], transactions)
  await result(url, 'trace_filter', [{ fromBlock: `0x${(Number(head) - 10).toString(16)}`, toBlock: head }])
  const { error } = await rpcCall(url, 'trace_block', ['0x2'])
  assert.equal(error?.code, 4444, error?.message) // the node's own error
}

async function assertMatchesArchive(
  part: TestContext,
  judge: AttachedRunner,
  lines: readonly string[],
): Promise<void> {
  const startedMs = performance.now()
  const report = await judge.run({ requests: REQUESTS, seed: part.name })
  part.diagnostic(summary(report, REQUESTS, performance.now() - startedMs))
  assert.equal(report.different, 0, lines.join('\n'))
  assert.ok(report.moved < REQUESTS / 10, `${report.moved} requests could not be compared`)
}
