/** Client side of the simulated feed host: the cluster's feed secrets, and a connector for each process. */
import { openRemoteRecordLog } from '#cluster/feed/client/remote-record-log.ts'
import type { Role } from '#cluster/net/handshake-machine.ts'
import type { TrimmableLog } from '#base/io/record-log/record-log.ts'
import type { Incarnation } from '#sim/world/incarnation.ts'
import { SECRET } from '#sim/cluster/addresses.ts'
import type { Network } from './network.ts'
import { createTransport } from './transport.ts'

export const FEED_SECRETS = {
  secret: SECRET,
  trimSecret: 'secret to trim it',
} as const

/**
 * Returns a function that opens a new connection to the feed on each call. Only the operator role may trim.
 */
export function createFeedConnector(
  address: string,
  role: Role,
  { incarnation, network }: { readonly incarnation: Incarnation; readonly network: Network },
): () => Promise<TrimmableLog> {
  const { secret, trimSecret } = FEED_SECRETS
  const mayTrim = role === 'operator'
  const credentials = { service: mayTrim ? 'trim' : 'feed', secret: mayTrim ? trimSecret : secret } as const
  const { clock, random, name } = incarnation
  const transport = createTransport(incarnation, network)
  return () => openRemoteRecordLog(address, { role, name, ...credentials }, { transport, clock, random })
}
