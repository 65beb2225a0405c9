/**
 * The rules of the history cache: which results about finalized blocks are permanent, which may be incomplete, and
 * which requests are the same.
 *
 * Nodes report pruned blocks and state with an error, but reth leaves out the logs and receipts that it has pruned.
 * So a result from receipts, and any empty one, counts only if the node's profile says that it has the data.
 */
import { textKey } from '#ethereum/chain/codec/map-key.ts'
import { isPlainObject } from '#ethereum/rpc/decode/go-struct.ts'
import { classifyError } from '#ethereum/rpc/dialect/client-errors.ts'
import type { Need } from '#ethereum/rpc/methods/need.ts'
import { CLIENT_TRACERS, PASS_THROUGH } from '#ethereum/rpc/pass-through/table.ts'
import { clientTracersOf } from '#ethereum/rpc/pass-through/tracers.ts'
import type { Outcome } from '#ethereum/rpc/client/revealed-head.ts'
import { oldestAt } from '#master/profile/profile.ts'
import { hasTrait, methodOf } from '#ethereum/rpc/methods/method-table.ts'
import type { TrackedStatus } from './status-tracker.ts'

export interface HistoryCall {
  readonly method: string
  readonly params: readonly unknown[]
}

type ClientData = Pick<TrackedStatus, 'profile' | 'clientNumber'>

const EMPTY = /^0x0*$/
const INTERRUPTED = /timeout|timed out|abort|cancel|interrupt/i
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
  if (hasTrait(method, 'impermanent') || isAbsent(method, result) || hasFailedItem(result)) return undefined
  // A script may read the clock.
  if (
    clientTracersOf(call).some((name) => !CLIENT_TRACERS.has(name) || CLIENT_TRACERS.get(name)?.isJavaScript)
  )
    return undefined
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

/** A trace of several transactions reports a timeout or missing state in the item of the one that it concerns. */
function hasFailedItem(result: unknown, isItem = false): boolean {
  if (Array.isArray(result)) return result.some((item) => hasFailedItem(item, true))
  if (!isPlainObject(result)) return false
  const { error, action } = result as Readonly<Record<string, unknown>>
  // The error of a call frame is usually the EVM's.
  return error != null && ((isItem && action === undefined) || INTERRUPTED.test(JSON.stringify(error)))
}

/**
 * Returns a key that is the same for the usual spellings of a request.
 *
 * @param number the canonical block that the call names by its hash, which then has the key of the call by number
 */
export function keyOf({ method, params }: HistoryCall, number?: number): string {
  const given = params.slice(0, params.findLastIndex((value) => value !== null) + 1)
  const [only] = methodOf(method)?.blocks ?? []
  // No replica has validated the parameters of a pass-through method.
  const isRenamed =
    number !== undefined && only?.by === 'block' && only.field === undefined && !PASS_THROUGH.has(method)
  if (isRenamed) given[only.index] = `0x${number.toString(16)}`
  const key = `${isRenamed ? method.replace('Hash', 'Number') : method} ${JSON.stringify(given, normalize)}`
  return textKey(key)
}

function normalize(_: string, value: unknown): unknown {
  if (typeof value === 'string') return /^0x[\da-fA-F]*$/.test(value) ? value.toLowerCase() : value
  if (!isPlainObject(value)) return value
  const entries = Object.entries(value)
  // Go takes the last of the keys that differ only in case, so their order matters.
  const names = new Set(entries.map(([name]) => name.toLowerCase().toUpperCase()))
  return names.size < entries.length
    ? value
    : Object.fromEntries(entries.sort(([a], [b]) => (a < b ? -1 : 1)))
}
