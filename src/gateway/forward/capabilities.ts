/**
 * `eth_capabilities` of the cluster. A replica reports the blocks that it serves itself. The gateway forwards
 * older ones, so it extends each range to the oldest block that a reachable execution client has.
 */
import { RESOURCES } from '#link/codec/master-status.ts'
import type { Link } from '#link/client.ts'
import type { ForwardResponse } from './master-request.ts'
import { masterStatus } from './master-selector.ts'

/**
 * Merges a replica's capabilities with those of the masters' execution clients.
 *
 * @param own the replica's JSON-RPC response
 */
export function clusterCapabilities(own: string, masters: readonly Link[]): ForwardResponse {
  const { result } = JSON.parse(own) as { result: Record<string, { number?: string; oldestBlock?: string }> }
  const head = Number(result['head']?.number)
  const clients = masters.flatMap((link) => {
    const client = masterStatus(link.lastStatus()?.status)?.client
    return client?.state === 'connected' ? (client.profile ?? []) : []
  })
  const ranges = RESOURCES.map((resource) => {
    const oldest = Math.min(
      Number(result[resource]?.oldestBlock ?? Number.POSITIVE_INFINITY),
      // A client may be ahead of the served head.
      ...clients.flatMap((client) => client.oldest[resource] ?? []).map((number) => Math.min(number, head)),
    )
    const range = Number.isFinite(oldest)
      ? { disabled: false, oldestBlock: `0x${oldest.toString(16)}` }
      : { disabled: true }
    return [resource, range]
  })
  return { kind: 'result', json: JSON.stringify({ ...result, ...Object.fromEntries(ranges) }), isOwn: true }
}
