/**
 * Compares three clusters with the real op-geth that they follow: one runs from genesis with a state trie, one
 * attaches late, and one has no rules.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { createZstd } from '#base/io/node/compress/zstd.ts'
import { compareChains, compareStates } from '#test/e2e/geth/compare.ts'
import { createMixedChain } from '#test/e2e/geth/mixed-chain.ts'
import type { GethNode, Json } from '#test/e2e/geth/node.ts'
import { toHex } from '#test/e2e/geth/devnet.ts'
import { framesOf } from '#test/e2e/master/feed.ts'
import { type Cluster, startCluster } from '#test/support/cluster.ts'
import { rpcCall, result } from '#test/support/json-rpc.ts'
import { type Subscriber, subscribe } from '#test/support/subscriber.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { needs } from '#test/support/prerequisites.ts'
import { sized } from '#test/support/size.ts'
import { LAST_FORK_BLOCK, OpDevnet } from './op-devnet.ts'
import { readByEthers, readByViem } from './op-libraries.ts'
import { opUser } from './op-traffic.ts'

const WAIT_MS = 240_000
const REORG_EVERY = 25
/** Maximum number of blocks that the attached cluster follows. */
const LATE_BLOCKS = 100

test('clusters follow a real op-geth from Bedrock to Jovian, through deposits, failures and reorgs', {
  ...needs('op-geth'),
  timeout: scaled(sized(1_200_000, 6_000_000)),
}, async (t) => {
  const blocks = sized(70, 1_000)
  const seed = '1'
  await using started = new AsyncDisposableStack()
  const mixed = createMixedChain(seed, { hasBlobs: false })
  const net = started.adopt(await OpDevnet.start(mixed.alloc, seed), (one) => one.stop())
  const [node] = net.nodes
  const clusters: Cluster[] = []
  const start = async (more: Partial<Parameters<typeof startCluster>[0]>) => {
    const cluster = await startCluster({
      client: node.webSocket,
      genesisFile: net.genesisFile,
      replicas: 1,
      ...more,
    })
    clusters.push(started.adopt(cluster, cluster.stop))
    await waitForSync(node, clusters)
    return { cluster, gateway: cluster.gateway.url, replica: cluster.replicas[0]?.url ?? '' }
  }
  const head = (): number => LAST_FORK_BLOCK + mixed.chain.length
  const growTo = async (number: number): Promise<void> => {
    while (head() < number) {
      await mixed.block(net)
      if (mixed.chain.length % REORG_EVERY !== 0) continue
      await waitForSync(node, clusters)
      await mixed.reorg(net, 3)
    }
    await waitForSync(node, clusters)
  }
  const whole = await start({
    isFromGenesis: true,
    replicaOptions: ['--trie', '--verify', 'strict'],
    horizon: blocks + 128,
  })
  await compareForks(node, whole.replica)
  t.diagnostic('all forks from Bedrock to Jovian: states, next base fees and traces are equal')
  const unruled = await start({ ...net.withoutRules(), horizon: blocks + 128 })
  const subscriber = started.adopt(await subscribe(unruled.gateway), (one) => one.close())
  await growTo(head() + 15)
  await compareUsers(node, whole.gateway, head())
  t.diagnostic('viem and ethers read the same fees and deposits, and blobs are rejected')
  await growTo(blocks - LATE_BLOCKS)
  const attachedAt = head()
  const late = await start({ replicaOptions: ['--block-history', 'all'] })
  await growTo(blocks)
  await compareChains(node, whole.replica, 0, head())
  t.diagnostic(`${head()} blocks with their receipts and logs are equal, and each state root is proven`)
  for (const url of [whole.replica, late.gateway, unruled.gateway])
    t.diagnostic(`${await compareStates(node, url, head(), head())} state values are equal`)
  await waitFor('the older blocks', WAIT_MS, () => result(late.replica, 'eth_getBlockReceipts', ['0x0']))
  await compareChains(node, late.replica, 0, LAST_FORK_BLOCK)
  await compareChains(node, late.replica, attachedAt, head())
  t.diagnostic(`the cluster that attached at block ${attachedAt} matches too`)
  await waitFor('the older blocks', WAIT_MS, () => result(unruled.replica, 'eth_getBlockReceipts', ['0x0']))
  await compareChains(node, unruled.replica, 0, head())
  await compareEvents(node, subscriber, head())
  t.diagnostic(
    `without rules, blocks and notifications are equal, and ${await compareDeltas(unruled.cluster, whole.cluster)}`,
  )
})

async function waitForSync(node: GethNode, clusters: readonly Cluster[]): Promise<void> {
  const hashAt = async (url: string) =>
    ((await result(url, 'eth_getHeaderByNumber', ['latest'])) as { hash: string }).hash
  const wanted = await hashAt(node.http)
  for (const { gateway, master, replicas } of clusters) {
    const logs = (): string => `${master.log}${replicas[0]?.process.log}`
    const isStopped = (): boolean =>
      /block-rejected|bad-frame|fork\/stopped/.test(logs()) || !master.isRunning
    await waitFor(
      wanted,
      WAIT_MS,
      async () => isStopped() || (await hashAt(gateway.url)) === wanted || undefined,
    )
    assert.ok(!isStopped(), logs())
  }
}

/** Checks that a subscriber has seen every block since the last fork, and is left with exactly its logs. */
async function compareEvents(node: GethNode, { events }: Subscriber, head: number): Promise<void> {
  const logs = await node.rpc('eth_getLogs', { fromBlock: toHex(LAST_FORK_BLOCK + 1) })
  const remaining = (): Json[] => {
    const byPosition = new Map<string, Json>()
    for (const one of events.logs as Json[]) {
      const key = `${one['blockHash']} ${one['logIndex']}`
      if (one['removed']) assert.ok(byPosition.delete(key))
      else byPosition.set(key, one)
    }
    return [...byPosition.values()]
  }
  assert.deepEqual(remaining(), logs)
  for (let number = LAST_FORK_BLOCK + 1; number <= head; number++) {
    const header = (await node.rpc('eth_getHeaderByNumber', toHex(number))) as Json
    assert.deepEqual(
      (events.newHeads as Json[]).find(({ hash }) => hash === header['hash']),
      { ...header, blockAccessListHash: null, slotNumber: null },
    )
  }
}

/** Checks that each frame without rules has the delta that execution gives, and returns a summary. */
async function compareDeltas(unruled: Cluster, executing: Cluster): Promise<string> {
  const [frames = [], executed = []] = await Promise.all(
    [unruled, executing].map(async (cluster) => {
      const feed = await cluster.openFeed()
      await using closing = new AsyncDisposableStack()
      closing.defer(() => feed.close())
      return await framesOf(feed, createZstd())
    }),
  )
  const deltaHashes = new Map(executed.map(({ block, deltaHash }) => [block.header.hash, deltaHash]))
  // Either master may have skipped a block that a reorg removed at once.
  const common = frames.filter(({ block }) => deltaHashes.has(block.header.hash))
  for (const { block, deltaHash, withoutRules } of common)
    assert.deepEqual([withoutRules, deltaHash], [true, deltaHashes.get(block.header.hash)], block.header.hash)
  assert.equal(common.at(-1)?.block.header.hash, executed.at(-1)?.block.header.hash)
  return `${common.length} deltas from ${[...new Set(common.map(({ source }) => source))].join(' and ')} equal those of execution`
}

async function compareForks(node: GethNode, url: string): Promise<void> {
  await compareStates(node, url, 0, LAST_FORK_BLOCK)
  for (let number = 1; number <= LAST_FORK_BLOCK; number++) {
    const at = `0x${number.toString(16)}`
    const calls: readonly [string, ...unknown[]][] = [
      ['eth_feeHistory', 1, at, [10, 90]],
      ['debug_getRawReceipts', at],
      ['debug_traceBlock', await node.rpc('debug_getRawBlock', at), { tracer: 'callTracer', timeout: '60s' }],
    ]
    for (const [method, ...params] of calls)
      assert.deepEqual([at, await result(url, method, params)], [at, await node.rpc(method, ...params)])
  }
}

async function compareUsers(node: GethNode, gateway: string, head: number): Promise<void> {
  for (const read of [readByViem, readByEthers])
    assert.deepEqual(await read(gateway, head), await read(node.http, head))
  const blob = await opUser.blobTransaction({ to: opUser.address })
  assert.match(JSON.stringify(await rpcCall(gateway, 'eth_sendRawTransaction', [blob])), /type not supported/)
}
