/**
 * The rules of the master's cache for the node's results about finalized blocks (history-cache.ts). They say
 * which results are permanent, and which may be incomplete because the node has pruned a *resource*, a kind
 * of data such as blocks, receipts or state. The rules that gateways apply too are in
 * ethereum/rpc/methods/cache-rules.ts.
 *
 * Nodes report pruned blocks and state with an error, but reth silently omits the logs and receipts that it
 * has pruned. A result that comes from receipts, and any empty result, is therefore cached only if the node's
 * profile says that it has the data.
 */
import { blocksLasting } from '#ethereum/chain/block/window.ts'
import { classifyError } from '#ethereum/rpc/dialect/client-errors.ts'
import type { Need } from '#ethereum/rpc/methods/need.ts'
import { hasFailedItem, isImpermanent } from '#ethereum/rpc/methods/cache-rules.ts'
import type { Outcome } from '#ethereum/rpc/client/revealed-head.ts'
import { oldestAt } from '#master/profile/profile.ts'
import { hasTrait } from '#ethereum/rpc/methods/method-table.ts'
import type { TrackedStatus } from './status-tracker.ts'

export interface HistoryCall {
  readonly method: string
  readonly params: readonly unknown[]
}

type ClientData = Pick<TrackedStatus, 'profile' | 'clientNumber'>

const EMPTY = /^0x0*$/
/**
 * A margin on the node's head, because the node may prune for a new head before the master has seen that
 * head.
 */
const HEAD_LEAD_BLOCKS = blocksLasting(2_000)

/**
 * Returns true for the result of a lookup that has found nothing: null, or `0x` from a method that returns
 * raw RLP.
 */
export function isAbsent(method: string, result: unknown): boolean {
  return result === null || (result === '0x' && hasTrait(method, 'raw'))
}

/**
 * Returns true if a node that has just lost its finalized blocks might respond like this: it finds nothing,
 * reports an unknown block, or fails with an error that is not recognized.
 */
export function suggestsRewind(method: string, { result, error }: Outcome): boolean {
  return error === undefined
    ? isAbsent(method, result)
    : ['unknownBlock', 'other'].includes(classifyError(error))
}

/**
 * Returns true if this node may have pruned data that belongs in a result, so that another node may return
 * more.
 *
 * @param from the number of the first block that the call reads
 * @param isCanonical false if that block is known only by its hash, and so may be on a side chain
 */
export function mayBeIncomplete(
  { method, resource }: HistoryCall & Pick<Need, 'resource'>,
  result: unknown,
  {
    client,
    from,
    isCanonical,
  }: { readonly client: ClientData; readonly from: number; readonly isCanonical: boolean },
): boolean {
  // The result is missing, although this method has one for every block. That is suspect, except if the block
  // may be on a side chain and the node still keeps the data of its height. The node may then have deleted
  // that side block since it was looked up.
  const mayBeDeleted = !isCanonical && retains(client, resource, from)
  if (!mayBeDeleted && isAbsent(method, result) && hasTrait(method, 'everyBlock')) return true

  // The node has found nothing, but it has pruned the block.
  if (isAbsent(method, result) && !retains(client, 'blocks', from)) return true

  // The node may have omitted pruned receipts. Its profile shows how far back it keeps them only if it serves
  // a block's receipts at all (`offered`).
  const isMeasured = resource === 'receipts' && client.profile?.storedReceipts.kind === 'offered'
  return isMeasured && (result === null || Array.isArray(result)) && !retains(client, 'receipts', from)
}

/**
 * Returns the resources that the node must have for a result to be cached, or undefined if it is never
 * cached. Every result needs its blocks. An empty result, or one from receipts, also needs the call's own
 * resource, because the node may have silently omitted what it has pruned.
 */
export function resourcesBehind(
  call: HistoryCall & Pick<Need, 'resource'>,
  result: unknown,
): readonly Need['resource'][] | undefined {
  const { method, resource } = call
  if (isImpermanent(call) || isAbsent(method, result) || hasFailedItem(result)) return undefined

  const isEmpty = Array.isArray(result)
    ? result.length === 0
    : typeof result === 'string' && EMPTY.test(result)
  return isEmpty || resource === 'receipts' ? ['blocks', resource] : ['blocks']
}

/** Returns whether a node whose head is at `clientNumber` has a resource for the blocks from number `from` on. */
export function retains(
  { profile, clientNumber }: ClientData,
  resource: Need['resource'],
  from: number,
): boolean {
  if (profile === undefined) return false

  const retention = profile[resource === 'receipts' ? 'storedReceipts' : resource]
  // Treat block 0 like block 1. The profile names block 1 as the oldest if the node does not serve the
  // genesis, but the genesis has no transactions, so no result can lack anything from it.
  return oldestAt(retention, clientNumber + HEAD_LEAD_BLOCKS) <= Math.max(1, from)
}
