/**
 * The rules of the history cache: which results about finalized blocks are permanent, and which may be incomplete.
 * Those that gateways apply too are in ethereum/rpc/methods/cache-rules.ts.
 *
 * Nodes report pruned blocks and state with an error, but reth leaves out the logs and receipts that it has pruned.
 * So a result from receipts, and any empty one, counts only if the node's profile says that it has the data.
 */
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
/** The node may prune for a new head before the master has seen it. */
const HEAD_LEAD_BLOCKS = 2

/** Returns true for the result of a lookup that has found nothing. */
export function isAbsent(method: string, result: unknown): boolean {
  return result === null || (result === '0x' && hasTrait(method, 'raw'))
}

/** Returns true if a node that has just lost its finalized blocks might respond like this. */
export function suggestsRewind(method: string, { result, error }: Outcome): boolean {
  return error === undefined
    ? isAbsent(method, result)
    : ['unknownBlock', 'other'].includes(classifyError(error))
}

/** Returns true if another node may have more than this result shows, for blocks from number `from` on. */
export function mayBeIncomplete(
  { method, resource }: HistoryCall & Pick<Need, 'resource'>,
  result: unknown,
  {
    client,
    from,
    isCanonical,
  }: { readonly client: ClientData; readonly from: number; readonly isCanonical: boolean },
): boolean {
  // The node deletes side chains, and may have done so since the block was looked up.
  const mayBeDeleted = !isCanonical && retains(client, resource, from)
  if (!mayBeDeleted && isAbsent(method, result) && hasTrait(method, 'everyBlock')) return true
  if (isAbsent(method, result) && !retains(client, 'blocks', from)) return true
  // Nothing is known of a node that does not serve a block's receipts.
  const isMeasured = resource === 'receipts' && client.profile?.storedReceipts.kind === 'offered'
  return isMeasured && (result === null || Array.isArray(result)) && !retains(client, 'receipts', from)
}

/** Returns the resources that the node must have for a result to be cached, or undefined if it never is. */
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
  // A probe reports block 1 if the node does not serve the genesis, which has no transactions.
  return oldestAt(retention, clientNumber + HEAD_LEAD_BLOCKS) <= Math.max(1, from)
}
