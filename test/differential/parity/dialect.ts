/** Learns the traits of a node's `trace_*` and `eth_callMany`, as a master does. */
import { type Dialect, GETH_DIALECT, withTraits } from '#ethereum/chain/dialect.ts'
import type { RpcOutcome } from '#master/client/calls.ts'
import { probeTransactions } from '#master/profile/probe-dialect.ts'
import { probeCallMany, probeParityCalls } from '#master/profile/probe-parity.ts'
import type { Send } from './compare.ts'

export async function parityDialectOf(send: Send): Promise<Dialect> {
  const client = {
    request: async (method: string, params: readonly unknown[]) => (await send(method, params)) as RpcOutcome,
  }
  return withTraits(GETH_DIALECT, {
    ...(await probeTransactions(client, 'reth')),
    ...(await probeParityCalls(client)),
    ...(await probeCallMany(client)),
  })
}
