/** Counts, with a proxy on the node's socket, what reads of finalized blocks from before the feed cost the node. */
import assert from 'node:assert/strict'
import { toHex } from '#test/e2e/geth/devnet.ts'
import { post, result } from '#test/support/json-rpc.ts'
import type { SocketProxy } from './node-share.ts'
import type { AttachedRig } from './rig.ts'

type Call = readonly [method: string, ...params: unknown[]]
interface Block {
  readonly hash: string
  readonly transactions: readonly string[]
}

/** What the masters ask on their own, whatever callers do. */
const ROUTINE =
  /^(eth_(syncing|config|maxPriorityFeePerGas)|admin_|eth_getBlockByNumber \["(latest|safe|finalized)")/

/** The chain must be quiet, and the cluster must not have been asked about blocks 40 to 60. */
export async function assertHistoryCostsOnce(
  { twin, world }: AttachedRig,
  url: string,
  proxy: SocketProxy,
): Promise<void> {
  /** Sends each call from three callers at once, and returns what reached the node. */
  const reached = async (calls: readonly Call[]): Promise<string[]> => {
    const body = calls.map(([method, ...params], id) => ({ jsonrpc: '2.0', id, method, params }))
    const respond = async (at: string): Promise<unknown> => (await post(at, body)).json()
    const expected = await respond(twin)
    const endRecording = proxy.record()
    for (const responses of await Promise.all([url, url, url].map(respond)))
      assert.deepEqual(responses, expected)
    return [...endRecording().matchAll(/"method":"(\w+)","params":(\[[^\]]*)/g)]
      .map(([, method, params]) => `${method} ${params}`)
      .filter((call) => !ROUTINE.test(call))
  }
  const assertOnce = async (...calls: readonly Call[]): Promise<string[]> => {
    const first = await reached(calls)
    assert.deepEqual(
      first.map((call) => call.replace(/ .*/s, '')).sort(),
      calls.map(([method]) => method).sort(),
      first.join('\n'),
    )
    assert.deepEqual(await reached(calls), [])
    return first
  }
  const blockAt = (number: number) =>
    result(twin, 'eth_getBlockByNumber', [toHex(number), false]) as Promise<Block>
  const [byNumber, byHash, exported] = await Promise.all([blockAt(50), blockAt(51), blockAt(52)])
  const at = toHex(50)
  await assertOnce(['eth_getBlockByNumber', at, true])
  await assertOnce(
    ['eth_getBlockByNumber', 'earliest', true],
    ['eth_getBlockByHash', byHash.hash, true],
    ['eth_getBlockReceipts', at],
    ['eth_getLogs', { fromBlock: toHex(40), toBlock: toHex(60) }],
    ['eth_getLogs', { fromBlock: at, toBlock: at, address: `0x${'12'.repeat(20)}` }],
    ['eth_getTransactionByHash', byHash.transactions[0]],
    ['eth_getRawTransactionByHash', byNumber.transactions[0]],
    ['eth_getBlockTransactionCountByHash', byNumber.hash],
    ['eth_getBalance', world.token, at],
    ['eth_call', { to: `0x${'12'.repeat(20)}` }, { blockHash: byNumber.hash }],
    ['debug_getRawBlock', at],
    ['debug_traceBlockByNumber', at, { tracer: 'callTracer' }],
    ['debug_traceTransaction', byNumber.transactions[0], { tracer: 'callTracer' }],
  )
  // ethereum-etl exports receipts by transaction hash.
  await assertOnce(...exported.transactions.map((hash): Call => ['eth_getTransactionReceipt', hash]))

  const [older = ''] = await assertOnce(['eth_getLogs', { fromBlock: '0x1', address: world.token }])
  const finalized = (await result(twin, 'eth_getBlockByNumber', ['finalized', false])) as { number: string }
  assert.ok(Number(/"toBlock":"(\w+)"/.exec(older)?.[1]) <= Number(finalized.number), older)

  // A replica builds these traces from several calls of its own.
  await result(url, 'trace_block', [toHex(53)])
  const endRecording = proxy.record()
  await result(url, 'trace_block', [toHex(53)])
  assert.doesNotMatch(endRecording(), /trace|"0x35"|ByHash|Receipts/)
}
