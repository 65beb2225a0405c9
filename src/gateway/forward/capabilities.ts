/**
 * `eth_capabilities` and `drover_status` of the cluster, which state the oldest available block for each kind of data,
 * such as logs or state. A replica reports the blocks that it serves itself. The gateway sends older ones elsewhere, so it
 * extends each range to that of the other replicas and, in `eth_capabilities`, of the reachable nodes.
 */
import { RESOURCES } from '#cluster/link/codec/master-status.ts'
import type { Link } from '#cluster/link/client.ts'
import { stateRangeOf } from '#cluster/link/history-range.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import { clientOf, hasFullState } from '#gateway/routing/members.ts'
import { type ForwardResponse, gatewayResult } from './master-request.ts'

/**
 * Merges a replica's capabilities with those of the other replicas and of the masters' nodes.
 *
 * @param result the replica's result for `eth_capabilities`
 */
export function clusterCapabilities(
  result: Readonly<Record<string, { number?: string; oldestBlock?: string }>>,
  { replicas, masters }: { readonly replicas: readonly Link[]; readonly masters: readonly Link[] },
): ForwardResponse {
  const all = rangesOf(replicas)
  const blocks = Math.min(...all.flatMap(({ blocksFrom }) => blocksFrom ?? []))
  const state =
    stateRangeOf(withState(all).filter(({ isComplete }) => isComplete))?.from ?? Number.POSITIVE_INFINITY
  const ofReplicas: Record<string, number> = { state, tx: blocks, logs: blocks, receipts: blocks, blocks }

  const head = Number(result['head']?.number)
  const clients = masters.flatMap((link) => {
    const client = clientOf(link)
    return client?.state === 'connected' ? (client.profile ?? []) : []
  })

  const ranges = RESOURCES.map((resource) => {
    const oldest = Math.min(
      Number(result[resource]?.oldestBlock ?? Number.POSITIVE_INFINITY),
      ofReplicas[resource] ?? Number.POSITIVE_INFINITY,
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

/** Replaces the range in a replica's result for `drover_status` with the cluster's, and lists that of each replica. */
export function clusterStatus(
  result: Readonly<Record<string, unknown>>,
  replicas: readonly Link[],
): ForwardResponse {
  const all = rangesOf(replicas)
  const range = stateRangeOf(withState(all))
  const text = (number: number | undefined) => (number === undefined ? null : quantityText(number))

  return gatewayResult({
    ...result,
    ...(range && { stateFrom: quantityText(range.from), stateCopies: range.copies }),
    replicas: all.map(({ stateFrom, blocksFrom }) => ({
      stateFrom: text(stateFrom),
      blocksFrom: text(blocksFrom),
    })),
  })
}

/** Lists the ranges of the ready replicas, each once and in an order that every gateway has. */
function rangesOf(replicas: readonly Link[]) {
  const ranges = [...new Map(replicas.map((link) => [link.group, link])).values()].flatMap((link) => {
    const status = link.lastStatus()?.status
    if (status?.kind !== 'status' || status.phase !== 'ready') return []

    const { holds } = link.member
    const stateFrom = holds === 'index' ? undefined : status.historyFrom
    const blocksFrom = holds === 'state' ? undefined : (status.backfilledFrom ?? status.chainFrom)
    return [{ stateFrom, blocksFrom, isComplete: hasFullState(link) }]
  })
  return ranges.sort(
    (a, b) => (a.stateFrom ?? -1) - (b.stateFrom ?? -1) || (a.blocksFrom ?? -1) - (b.blocksFrom ?? -1),
  )
}

function withState(ranges: ReturnType<typeof rangesOf>) {
  return ranges.flatMap(({ stateFrom, isComplete }) =>
    stateFrom === undefined ? [] : [{ stateFrom, isComplete }],
  )
}
