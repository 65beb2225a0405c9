/**
 * Compares two clusters with the real op-geth that they follow: one runs from genesis with a state trie, and
 * one attaches late.
 */
import assert from 'node:assert/strict'
import { compareChains, compareStates } from '#test/e2e/geth/compare.ts'
import { createMixedChain } from '#test/e2e/geth/mixed-chain.ts'
import type { GethNode } from '#test/e2e/geth/node.ts'
import { type Cluster, startCluster } from '#test/support/cluster.ts'
import { rpcCall, result } from '#test/support/json-rpc.ts'
import { waitFor } from '#test/support/wait.ts'
import { LAST_FORK_BLOCK, OpDevnet } from './op-devnet.ts'
import { readByEthers, readByViem } from './op-libraries.ts'
import { opUser } from './op-traffic.ts'

const WAIT_MS = 240_000
const REORG_EVERY = 25
/** Maximum number of blocks that the attached cluster follows. */
const LATE_BLOCKS = 100

/**
 * Runs the comparison.
 *
 * @param blocks at least 70
 * @throws AssertionError at the first difference
 */
export async function runOpStack(
  { blocks, seed }: { blocks: number; seed: string },
  log: (line: string) => void,
): Promise<void> {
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
    return { gateway: cluster.gateway.url, replica: cluster.replicas[0]?.url ?? '' }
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
  const whole = await start({ replicaOptions: ['--trie', '--verify', 'strict'], horizon: blocks + 128 })
  await compareForks(node, whole.replica)
  log('all forks from Bedrock to Jovian: states, next base fees and traces are equal')
  await growTo(head() + 15)
  await compareUsers(node, whole.gateway, head())
  log('viem and ethers read the same fees and deposits, and blobs are rejected')
  await growTo(blocks - LATE_BLOCKS)
  const attachedAt = head()
  const late = await start({ isAttached: true, replicaOptions: ['--block-history', 'all'] })
  await growTo(blocks)
  await compareChains(node, whole.replica, 0, head())
  log(`${head()} blocks with their receipts and logs are equal, and each state root is proven`)
  for (const url of [whole.replica, late.gateway])
    log(`${await compareStates(node, url, head(), head())} state values are equal`)
  await waitFor('the older blocks', WAIT_MS, () => result(late.replica, 'eth_getBlockReceipts', ['0x0']))
  await compareChains(node, late.replica, 0, LAST_FORK_BLOCK)
  await compareChains(node, late.replica, attachedAt, head())
  log(`the cluster that attached at block ${attachedAt} matches too`)
}

async function waitForSync(node: GethNode, clusters: readonly Cluster[]): Promise<void> {
  const hashAt = async (url: string) =>
    ((await result(url, 'eth_getHeaderByNumber', ['latest'])) as { hash: string }).hash
  const wanted = await hashAt(node.http)
  for (const { gateway, master, replicas } of clusters) {
    const logs = (): string => `${master.log}${replicas[0]?.process.log}`
    const isStopped = (): boolean => /block-rejected|bad-frame/.test(logs()) || !master.isRunning
    await waitFor(
      wanted,
      WAIT_MS,
      async () => isStopped() || (await hashAt(gateway.url)) === wanted || undefined,
    )
    assert.ok(!isStopped(), logs())
  }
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
