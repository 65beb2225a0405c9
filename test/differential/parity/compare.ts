/** Compares every `trace_*` method of Drover with a reference: reth, anvil, or a replica with the full state. */
import { firstDifference } from '#test/conformance/runner/compare.ts'
import { type JsonRpcResponse, rpcCall } from '#test/support/json-rpc.ts'
import type { Judged } from '#test/differential/extended/storage.ts'

export type Send = (method: string, params: readonly unknown[]) => Promise<JsonRpcResponse>
export type Call = readonly [method: string, ...params: unknown[]]
/** Removes a known deviation from the two results, and returns what remains to be compared. */
export type Adjust = (call: Call, theirs: never, ours: never) => readonly [theirs: unknown, ours: unknown]

export const ALL_TYPES = ['trace', 'stateDiff', 'vmTrace']
export const quantity = (value: number): string => `0x${value.toString(16)}`

export function overHttp(url: string): Send {
  return (method, params) => rpcCall(url, method, params)
}

/** Lists the calls that trace a block and each of its transactions. */
export async function callsOfBlock(send: Send, number: number): Promise<Call[]> {
  const at = quantity(number)
  const { result } = await send('eth_getBlockByNumber', [at, false])
  const { hash, transactions } = result as { readonly hash: string; readonly transactions: readonly string[] }
  return [
    ['trace_block', at],
    ['trace_replayBlockTransactions', hash, ALL_TYPES],
    ['trace_filter', { fromBlock: at, toBlock: at, after: 1, count: 5 }],
    ...transactions.flatMap((transaction, i): Call[] => [
      i % 4 === 3 ? ['trace_get', transaction, [quantity(i % 3)]] : ['trace_transaction', transaction],
      ['trace_replayTransaction', transaction, ALL_TYPES],
    ]),
  ]
}

/** Sends each call to both sides, which must both succeed. `errors` has the frame errors that occurred. */
export async function compareCalls(
  calls: readonly Call[],
  sides: { readonly theirs: Send; readonly ours: Send },
  adjust: Adjust = (_, theirs, ours) => [theirs, ours],
): Promise<Judged & { readonly errors: ReadonlySet<string> }> {
  const differences: string[] = []
  const errors = new Set<string>()
  for (const call of calls) {
    const [method, ...params] = call
    const [theirs, ours] = await Promise.all([sides.theirs(method, params), sides.ours(method, params)])
    for (const [, error = ''] of JSON.stringify(ours.result ?? null).matchAll(/"error":"([^"]*)"/g))
      errors.add(error)
    const what =
      (theirs.error && `the reference failed: ${theirs.error.message}`) ??
      ours.error?.message ??
      firstDifference(...adjust(call, theirs.result as never, ours.result as never), { words: 'count' })
    if (what !== undefined) differences.push(`${method} ${JSON.stringify(params).slice(0, 300)}: ${what}`)
  }
  return { requested: calls.length, differences, errors }
}
