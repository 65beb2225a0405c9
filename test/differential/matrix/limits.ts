/** Requests whose responses depend on the node's limits, which random requests are too small to reach. */
import { Fields } from '#test/differential/json-text.ts'
import type { Request } from '#test/differential/requests.ts'

/** GAS PUSH0 MSTORE PUSH1 32 PUSH0 RETURN: returns the gas that is left. */
const RETURNS_GAS = new Fields([['data', '0x5a5f5260205ff3']])
/** Above geth's default limits on the calls of a batch and the addresses of a filter, and below a provider's. */
const MANY = 1_500

const addresses = (count: number): string[] =>
  Array.from({ length: count }, (_, i) => `0x${(i + 1).toString(16).padStart(40, '0')}`)

/** Lists single requests and batches, at the head, at `pending` and at a recent block from before the feed. */
export function limitRequests(beforeFeed: number): readonly (Request | readonly Request[])[] {
  const old = `0x${beforeFeed.toString(16)}`
  const chainId: Request = { method: 'eth_chainId', params: [] }
  return [
    ...['latest', 'pending', old].map((at) => ({ method: 'eth_call', params: [RETURNS_GAS, at] })),
    ...['latest', old].flatMap((at) => [
      { method: 'debug_traceCall', params: [RETURNS_GAS, at, new Fields([['tracer', 'callTracer']])] },
      ...[MANY, 4 * MANY].map((count) => ({
        method: 'eth_getLogs',
        params: [new Fields([['fromBlock', at], ['address', addresses(count)]])], // biome-ignore format: one row
      })),
    ]),
    { method: 'eth_getLogs', params: [new Fields([['fromBlock', '0x0']])] },
    ...['eth_gasPrice', 'eth_maxPriorityFeePerGas'].map((method) => ({ method, params: [] })),
    Array<Request>(MANY).fill(chainId),
    Array<Request>(4 * MANY).fill(chainId),
  ]
}
