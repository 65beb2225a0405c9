/**
 * Queries about pending transactions: the next nonce of an account, and the status of a transaction. Both
 * combine the pools of all masters' nodes with the *tracker*, the gateway's list of the transactions that it
 * has accepted and rebroadcasts until a block includes them. A transaction is *public* if it was sent to the
 * nodes, and *private* if it was sent to private relays.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { Hex } from '#base/lib/bytes.ts'
import type { ForwardResponse } from '#gateway/forward/master-request.ts'
import type { Forwarder } from '#gateway/forward/forward.ts'
import { atServedHead, isAbsent, type SearchedRange } from '#gateway/forward/transaction-lookup.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import type { CallLimits } from '#gateway/routing/route-loop.ts'
import { isUnmined, type ReceiptPollDeps } from './receipt-polls.ts'
import { resendOne } from './rebroadcast.ts'
import type { Submit } from './submit.ts'
import type { PendingEntry, Tracking, TransactionTracker, Visibility } from './tracker.ts'
import type { MasterSelector } from '#gateway/forward/master-selector.ts'

/** How often polls for the status of a transaction check that a pool still has it. */
const STATUS_CHECK_MS = 12_000

interface Deps extends Tracking, ReceiptPollDeps {
  readonly forward: Forwarder
  readonly masters: MasterSelector
  /** Submits a transaction to the nodes (`public`) or to the relays (`private`). */
  readonly lanes: Readonly<Record<Visibility, Submit>>
}

/**
 * Returns the highest `pending` nonce of all nodes at the head, advanced past any consecutive
 * transactions in the tracker that the nodes have not dropped.
 */
export async function pendingNonce(
  address: string,
  limits: CallLimits,
  deps: Deps,
): Promise<ForwardResponse | undefined> {
  const { forward, tracker, sync } = deps

  // If the gateway has several workers, first bring this one's copy of the tracker up to date.
  if (sync !== undefined) await sync()

  // Request the nodes' heads too (`reportHeadFrom`), because a nonce may reveal a block that is not served
  // yet. The gateway delays the response until it serves the block in `clientHead`.
  const responses = await forward.requestAll(
    { method: 'eth_getTransactionCount', params: [address, 'pending'], reportHeadFrom: 0 },
    limits,
  )
  const nonces = responses.flatMap(({ kind, json }) => (kind === 'result' ? Number(JSON.parse(json)) : []))
  const nonce = Math.max(...nonces)
  if (!Number.isSafeInteger(nonce)) return responses[0]

  // If the tracker has a transaction with that nonce, no node has counted it. Check whether they have dropped it.
  const unused = { from: address.toLowerCase() as Hex, nonce }
  const uncounted = tracker.pendingAt(unused)
  if (uncounted !== undefined) await checkDropped(uncounted, limits, deps)

  const next = tracker.nextNonce(unused, limits.caller.callerKey)
  const source = responses.find(({ kind, json }) => kind === 'result' && Number(JSON.parse(json)) === nonce)
  return { ...result(quantityText(next)), clientHead: source?.clientHead }
}

/**
 * Stops tracking a public transaction that the nodes have had, and that none of them has any more. One whose
 * last broadcast they had rejected is not checked.
 */
async function checkDropped(entry: PendingEntry, limits: CallLimits, deps: Deps): Promise<void> {
  if (entry.lane !== 'public' || entry.rejection !== undefined) return
  entry.checkedMs = deps.clock.nowMs()

  // Rebroadcast it first, because a node that has just restarted lacks the transaction without having dropped it.
  await resendOne(entry, entry, deps)

  const nodeCount = Math.max(1, deps.masters.atHead().length)
  const responses = await deps.forward.requestAll(
    { method: 'eth_getTransactionByHash', params: [entry.hash] },
    limits,
  )

  const isGone =
    responses.length >= nodeCount && responses.every((reply) => reply.kind === 'result' && isAbsent(reply))
  const isUnchanged =
    entry.rejection === undefined && deps.tracker.find(entry.hash, entry.callerKey) === entry
  if (isGone && isUnchanged) await deps.commit({ kind: 'end', hash: entry.hash, status: 'dropped' })
}

/**
 * Returns the result of `drover_transactionStatus` for a transaction that no replica has in a block, or
 * undefined if the status cannot be determined.
 *
 * @param searched the range of blocks that a replica has searched for it
 */
export async function transactionStatus(
  hash: string,
  { searched, ...limits }: CallLimits & { readonly searched: SearchedRange },
  deps: Deps,
): Promise<ForwardResponse | undefined> {
  const { forward, tracker, sync } = deps
  if (sync !== undefined) await sync()

  const find = () => tracker.find(hash.toLowerCase(), limits.caller.callerKey)
  const tracked = find()
  const isCheckDue =
    tracked?.status === 'pending' &&
    deps.clock.nowMs() - (tracked.checkedMs ?? tracked.sinceMs) >= STATUS_CHECK_MS
  if (isCheckDue) await checkDropped(tracked, limits, deps)

  // If the tracker has the transaction as pending or knows its replacement, the nodes could add only that a
  // block below the searched range includes it. So skip them if a master proves that none does, and the
  // tracker still has such a status afterwards.
  const isKnownToTracker = (own = find()): boolean =>
    own?.status === 'pending' || own?.replacedBy !== undefined
  const skipsNodes =
    isKnownToTracker() && (await isUnmined([hash], { ...limits, searched }, deps)) && isKnownToTracker()
  const lookup = { method: 'eth_getTransactionByHash', params: [hash], head: searched.head }
  const responses = skipsNodes ? [] : await forward.requestAll(lookup, limits)

  const own = find()
  const status = statusFrom(responses, { searched, own })

  // A node's rejection of a rebroadcast, or a replacement that was inferred from one, may reveal a block that
  // is not served yet. Add the nodes' head in that case, so that the gateway delays the response until it
  // serves that block.
  const mayReveal = own?.status === 'pending' ? own.rejection !== undefined : own?.status === 'replaced'
  if (status === undefined || !mayReveal) return status
  return { ...status, clientHead: await requestClientHead(forward, limits) }
}

/**
 * Combines the nodes' responses to a lookup with the tracker's entry (`own`) into the status of a
 * transaction. The first of these applies: a node has it in a block, the tracker has it as pending, a pool
 * has it and no replacement is known, or the tracker knows how it ended.
 */
function statusFrom(
  responses: readonly ForwardResponse[],
  {
    searched,
    own,
  }: { readonly searched: SearchedRange; readonly own: ReturnType<TransactionTracker['find']> },
): ForwardResponse | undefined {
  const method = 'eth_getTransactionByHash'
  const results = responses.filter(({ kind }) => kind === 'result')
  const found = results.flatMap((response) => JSON.parse(atServedHead(method, response, searched).json) ?? [])

  // A node may have found the transaction in a block that is older than the replicas' blocks.
  const older = found.find(({ blockHash }) => blockHash != null)
  if (older !== undefined) {
    const { blockNumber, blockHash } = older
    const finalized = Number(blockNumber) <= searched.head.finalized.number
    return result({ status: 'included', blockNumber, blockHash, finalized })
  }

  if (own?.status === 'pending') return result({ status: own.status, lane: own.lane, refusal: own.rejection })
  if (found.length > 0 && own?.replacedBy === undefined) return result({ status: 'pending', lane: 'public' })
  if (own !== undefined) return result({ status: own.status, lane: own.lane, replacedBy: own.replacedBy })
  return results.length > 0 ? UNKNOWN : responses[0]
}

/**
 * Asks the nodes for their heads, and returns the highest. The masters' statuses would not be recent enough.
 */
export async function requestClientHead(
  forward: Forwarder,
  limits: CallLimits,
): Promise<BlockRef | undefined> {
  const call = { method: 'eth_getBlockTransactionCountByNumber', params: ['latest'], reportHeadFrom: 0 }
  const heads = (await forward.requestAll(call, limits)).flatMap(({ clientHead }) => clientHead ?? [])
  return heads.sort((a, b) => b.number - a.number)[0]
}

/** The status of a transaction that neither the nodes nor the tracker know. */
export const UNKNOWN = result({ status: 'unknown' })

function result(value: unknown): ForwardResponse {
  return { kind: 'result', json: JSON.stringify(value) }
}
