/**
 * `eth_capabilities` of the cluster, which states the oldest available block for each kind of data, such as
 * logs or state. A replica reports the blocks that it serves itself. The gateway forwards older ones, so it
 * extends each range to the oldest block that a reachable node has.
 */
import { RESOURCES } from '#cluster/link/codec/master-status.ts'
import type { Link } from '#cluster/link/client.ts'
import { clientOf } from '#gateway/routing/members.ts'
import { type ForwardResponse, gatewayResult } from './master-request.ts'

/**
 * Merges a replica's capabilities with those of the masters' nodes.
 *
 * @param result the replica's result for `eth_capabilities`
 */
export function clusterCapabilities(
  result: Readonly<Record<string, { number?: string; oldestBlock?: string }>>,
  masters: readonly Link[],
): ForwardResponse {
  const head = Number(result['head']?.number)
  const clients = masters.flatMap((link) => {
    const client = clientOf(link)
    return client?.state === 'connected' ? (client.profile ?? []) : []
  })

  const ranges = RESOURCES.map((resource) => {
    const oldest = Math.min(
      Number(result[resource]?.oldestBlock ?? Number.POSITIVE_INFINITY),
      // Cap each node's oldest block at the served head, because the node may be ahead of it.
      ...clients.flatMap((client) => client.oldest[resource] ?? []).map((number) => Math.min(number, head)),
    )
    const range = Number.isFinite(oldest)
      ? { disabled: false, oldestBlock: `0x${oldest.toString(16)}` }
      : { disabled: true }
    return [resource, range]
  })

  return gatewayResult({ ...result, ...Object.fromEntries(ranges) })
}
