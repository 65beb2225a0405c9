/** A cluster that attaches to a node without rules, and the comparison of its `eth_call`s with the node's. */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import type { KnownChain } from '#ethereum/chain/fork/known-chains.ts'
import type { Hex } from '#base/lib/bytes.ts'
import { FULL_SPEED } from '#test/bench/workload/deployment.ts'
import { SYNC_PROGRESS_METRIC } from '#test/e2e/geth/attached/pool.ts'
import { DEVNET_CHAIN_ID } from '#test/e2e/geth/devnet.ts'
import { startCluster, UNCACHED } from '#test/support/cluster.ts'
import { listDevnet } from '#test/support/known-chain.ts'
import { type JsonRpcResponse, result, rpcCall } from '#test/support/json-rpc.ts'
import { postRaw } from '#test/support/post-text.ts'
import { untilLinked } from '#test/support/wait-for-links.ts'
import { waitFor } from '#test/support/wait.ts'
import type { Call } from './bed.ts'

const WAIT_MS = 120_000

/** The URLs of a gateway and of its node. */
export interface Endpoints {
  readonly gateway: string
  readonly node: string
}

/**
 * Starts a cluster, and waits until its replica has the full state.
 *
 * @param options.rules `hidden` tells the master that a chain has no rules although Drover knows them
 * @param options.entry the parts of the devnet's entry in the table of known chains that differ from the default
 */
export async function attach(
  options: {
    readonly client: string
    readonly http: string
    readonly genesisFile: string
    readonly rules: 'hidden' | 'unknown'
    readonly entry?: Partial<KnownChain>
  },
  stack: AsyncDisposableStack,
): Promise<Endpoints> {
  const { client, genesisFile } = options
  const chainFile = join(dirname(genesisFile), 'no-rules.json')
  writeFileSync(chainFile, JSON.stringify({ chainId: DEVNET_CHAIN_ID, noRules: 'the test withholds them' }))
  await listDevnet(options, options.entry)
  const cluster = await startCluster({
    client,
    genesisFile,
    replicas: 1,
    masterOptions: () => (options.rules === 'hidden' ? ['--chain', chainFile] : []),
    replicaOptions: ['--state=sync', ...FULL_SPEED],
    ...UNCACHED,
  })
  stack.defer(() => cluster.stop())
  await waitFor('the full state', WAIT_MS, async () => {
    const metrics = await (await fetch(`${cluster.replicas[0]?.url}/metrics`)).text()
    return metrics.includes(`\n${SYNC_PROGRESS_METRIC} 1\n`) || undefined
  })
  await untilLinked(cluster.gateway.url)
  const endpoints = { gateway: cluster.gateway.url, node: options.http }
  await untilServed(endpoints)
  return endpoints
}

/** Waits until the gateway serves the block that is now the node's head, and returns its number. */
export async function untilServed({ gateway, node }: Endpoints): Promise<number> {
  const head = Number(await result(node, 'eth_blockNumber'))
  await waitFor(
    `block ${head}`,
    WAIT_MS,
    async () => Number(await result(gateway, 'eth_blockNumber')) >= head || undefined,
  )
  return head
}

/**
 * Sends calls to the gateway one after the other, and returns the share of them that stayed off the node.
 *
 * @throws if a response differs from the node's
 */
export async function localShare(endpoints: Endpoints, calls: readonly Call[], block?: Hex): Promise<number> {
  let local = 0
  for (const call of calls) if (await isLocal(endpoints, call, block)) local++
  return local / calls.length
}

/**
 * Sends a call or a batch to the gateway, and returns whether all of it stayed off the node.
 *
 * @param block by default `latest`, which the gateway binds to its head
 * @throws if a response differs from the node's at the same block
 */
export async function isLocal(
  { gateway, node }: Endpoints,
  request: Call | Call[],
  block?: Hex,
): Promise<boolean> {
  const calls = [request].flat()
  const batch = calls.map((call, id) => ({
    jsonrpc: '2.0',
    id,
    method: 'eth_call',
    params: [call, block ?? 'latest'],
  }))
  const { headers, body } = await postRaw(
    gateway,
    JSON.stringify(Array.isArray(request) ? batch : batch[0]),
    {
      headers: { 'x-drover-explain': '1' },
    },
  )
  const responses: JsonRpcResponse[] = [JSON.parse(body.toString())].flat()
  const isForwarded = 'x-drover-forwarded' in headers
  const at = block ?? headers['x-block-hash']
  // A response that came entirely from the node does not name its block.
  if (isForwarded && at === undefined) return false
  const explanation = String(headers['x-drover-explain'])
  for (const [id, call] of calls.entries()) {
    const actual = responses.find((one) => one.id === id)
    const expected = await rpcCall(node, 'eth_call', [call, at])
    const context = JSON.stringify({ call, at, explanation, actual, expected })
    assert.equal(outcomeOf(actual ?? assert.fail(context)), outcomeOf(expected), context)
  }
  if (!isForwarded) assert.match(explanation, /portable call/, body.toString())
  return !isForwarded
}

/** Reduces a response to its result or revert data, because clients word their errors differently. */
function outcomeOf({ result: output, error }: JsonRpcResponse): string {
  if (error === undefined) return String(output)
  return error.message.startsWith('execution reverted') ? `revert ${error.data ?? '0x'}` : 'error'
}
