/**
 * drover_getStateChanges: returns the state changes of any block range in pages (docs/develop/state-changes.md).
 *
 * A cursor names the block whose state the caller has. If a reorg has removed that block, the page begins with one
 * event that returns to the common ancestor. It then has one event for each canonical block.
 *
 * Invariant: a caller that writes each event's values over its copy has the state of the block that the event names.
 */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { toHex } from '#base/lib/bytes.ts'
import type { Steps } from '#base/lib/steps.ts'
import { invalidArgument } from '#ethereum/rpc/decode/geth-hex.ts'
import {
  hexUint,
  LATEST,
  type NumberSelector,
  optional,
  readParams,
  required,
} from '#ethereum/rpc/decode/params.ts'
import { checkStateFilter, stateQuery } from '#ethereum/rpc/decode/state-filter.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import { CODE, failed } from '#ethereum/rpc/server/errors.ts'
import { retryFailure } from '#ethereum/rpc/server/retry-reasons.ts'
import {
  type Cursor,
  cursorAt,
  cursorText,
  generationDigit,
  isFinalizedPast,
  stateCursorParam,
} from '#ethereum/rpc/subscriptions/resume/cursor.ts'
import {
  matcherOf,
  narrow,
  type StateChange,
  type StateDelta,
  type StateMatcher,
  type StatePage,
} from '#ethereum/rpc/subscriptions/state-changes/change.ts'
import type { StoreView } from '#store/store-view.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'
import {
  ForwardRequired,
  headerAt,
  requireTrustedState,
  type RpcContext,
  tagNumber,
} from '#replica/rpc/view/rpc-context.ts'
import { sideBlock } from '#replica/rpc/view/side-chain.ts'
import { offloadLargeBlock } from './block.ts'
import { type ChangedAccount, type ChangedKey, selectKeys, valuesAt } from './block-delta.ts'
import { INLINE_BLOCKS_MAX, PAGE_LENGTH_MAX, pageBlocksMax } from './paged-logs.ts'
import { selectChanges } from './recent-changes.ts'

const EVENT_KEYS_MAX = replicaRpcLimits.deltaKeysMax.value
const PAGE_KEYS_MAX = replicaRpcLimits.statePageKeysMax.value
/** The most keys that one page compares with its filter. At this limit the page ends early. */
const SCANNED_KEYS_MAX = 500_000
const SHAPE = [
  required(stateQuery),
  optional<Cursor | undefined>(pageCursor, undefined),
  optional(hexUint, PAGE_LENGTH_MAX),
] as const

/**
 * Handles drover_getStateChanges.
 *
 * @throws RpcFailure; ForwardRequired if another replica may have what this one lacks
 */
export function* stateChanges(params: unknown, context: RpcContext): Steps<StatePage> {
  const [{ filter, from = LATEST, to = LATEST }, cursor, limit] = readParams(params, ...SHAPE)
  if (limit < 1 || limit > PAGE_LENGTH_MAX)
    throw invalidArgument(2, `limit must be between 1 and ${PAGE_LENGTH_MAX} events`)
  checkStateFilter(filter, context.settings.logQueryLimit)

  const { storeView, head } = context
  const first = cursor === undefined ? numberAt(context, from) : cursor.block.number + 1
  const end = Math.min(numberAt(context, to), head.head.number)
  if (cursor === undefined) checkFirstBlock(first, end, to)

  requireTrustedState(storeView)
  if (first < oldestStored(context)) throw unavailable(first, context)

  // Refuse a cursor of another generation, which may have been replaced because its state changes were wrong.
  const generation = generationDigit(storeView.identity().generation)
  if ((cursor?.generation ?? generation) !== generation)
    throw restart('old_state', 'the cursor is from another generation', nextExact(0, context))

  // Move a page of more than a few blocks to a compute thread, where this handler starts again.
  if (head.head.number - first >= INLINE_BLOCKS_MAX) context.offloadNow?.()

  // End the page well before the timeout, because a page that timed out would do so again on every retry.
  const endsMs = context.nowMs() + context.options.callTimeMaxMs / 4

  const matcher = matcherOf(filter)
  const changes: StateChange[] = []
  const isReorged = cursor !== undefined && hashAt(context, first - 1) !== cursor.block.hash
  if (isReorged) changes.push(yield* reorgEvent(cursor, matcher, context))

  // Add one event for each block until the page reaches a limit. The first event is always added, so that the
  // caller makes progress. `reached` is the block whose state the caller has after the events so far, which
  // after a reorg event is the common ancestor.
  let reached = Number(changes[0]?.number ?? first - 1)
  const blocksMax = Math.min(limit - changes.length, pageBlocksMax(context))
  const last = Math.min(end, reached + blocksMax)
  let matchedKeys = 0
  let scannedKeys = 0
  for (; reached < last && scannedKeys < SCANNED_KEYS_MAX; reached++) {
    const number = reached + 1
    const hasEvents = changes.length > 0
    if (hasEvents && context.nowMs() >= endsMs) break
    if (!isExact(storeView, number)) {
      if (hasEvents) break
      throw unavailable(number, context)
    }

    offloadLargeBlock(context, number)
    const changed = yield* selectChanges(number, matcher.hashed, context)
    scannedKeys += changed.examined
    matchedKeys += changed.keys.length

    if (hasEvents && matchedKeys > PAGE_KEYS_MAX) break
    checkSize(changed.keys.length, `block ${number}`)
    changes.push(narrow(eventAt(number, yield* valuesAt(number, changed, context), context), matcher))
  }

  const block = { number: reached, hash: hashAt(context, reached) as BlockHash }
  return {
    changes,
    cursor: cursorText(cursorAt({ position: head.position, head: block }, generation)),
    more: reached < end,
  }
}

/**
 * Rejects a first page that starts too late. `end` is the lower of `toBlock` and the head.
 *
 * A range may start at `end + 1`, as it does for a caller that is up to date, unless `toBlock` is a number below
 * `fromBlock`. A later start is invalid, because the cursor of a page without events names the block before
 * `first`, and that block must not be beyond `end`.
 */
function checkFirstBlock(first: number, end: number, toBlock: NumberSelector): void {
  const firstMax = Math.min(end + 1, toBlock.kind === 'number' ? toBlock.number : Infinity)
  if (first > firstMax)
    throw invalidArgument(0, `fromBlock is after toBlock or the head: it may be at most ${firstMax}`)
}

function pageCursor(value: unknown, index: number): Cursor {
  if (typeof value !== 'string')
    throw invalidArgument(index, 'pass null for the first page, and then its cursor')
  return stateCursorParam(value, index)
}

/**
 * Resolves an end of the range without requiring its block to be stored, because a store that starts at a
 * snapshot or after a gap has only its head's state.
 */
function numberAt(context: RpcContext, selector: NumberSelector): number {
  if (selector.kind === 'number') return selector.number
  return selector.tag === 'earliest' ? 0 : tagNumber(context, selector.tag)
}

/** Builds the event that takes a caller from a removed block back to its newest canonical ancestor. */
function* reorgEvent(cursor: Cursor, matcher: StateMatcher, context: RpcContext): Steps<StateChange> {
  const { head } = context
  const { block, to } = cursor

  // Reject a cursor that was issued at a later head (`to`) than this replica serves, so that the request is
  // retried. A higher feed position proves nothing if the cursor's blocks are finalized, because it may be
  // from another feed.
  if (to.position > head.position && !isFinalizedPast(cursor, head.finalized))
    throw retryFailure('cursor_ahead')

  const keys = new Map<string, ChangedKey>()
  const invalidated = new Map<string, ChangedAccount>()
  /**
   * The value of each key before the oldest removed block that changed it. It is used if the store lacks the
   * key.
   */
  const before = new Map<string, Uint8Array | undefined>()

  // Walk back over the removed blocks, and collect the keys that they changed.
  let { number, hash } = block
  for (; hash !== hashAt(context, number); number--) {
    if (block.number - number === INLINE_BLOCKS_MAX) context.offloadNow?.()

    // Read the removed block, from the store's own chain if it is still there, and otherwise from the frames
    // that the store keeps of other branches. `sideBlock` finds no block above the head that it is given, and
    // the reorg may have moved the real head below the cursor, so give it the cursor's block as the head.
    const isOnStoredChain = number < block.number && context.storeView.hashAt(number) === hash
    const storeView = isOnStoredChain ? context.storeView : sideBlock({ number, hash }, block, context)
    if (storeView === undefined) throw unknownBlock(block, context)
    if (number < oldestStored(context) || !isExact(storeView, number)) throw unavailable(number, context)

    const changed = yield* selectKeys(storeView.changedBy(number), matcher.hashed, context)
    for (const key of changed.keys) {
      if (context.isSliceOver?.()) yield
      context.pace()
      addKey(keys, toHex(key.tagged), key)
      before.set(toHex(key.tagged), storeView.valueAt(number - 1, key.tagged))
    }
    for (const account of changed.cleared) addKey(invalidated, account.account, account)

    checkSize(keys.size, `the reorg of block ${block.number}`)
    hash = headerAt({ storeView }, number).parentHash
  }

  if (context.storeView.header(number) === undefined) throw unavailable(number, context)

  // Read the values of those keys at the common ancestor, which is now block `number`. Leave out the slots of
  // accounts whose storage a removed block has cleared. The event lists those accounts as invalidated
  // instead.
  const valueAt: StoreView['valueAt'] = (at, key) =>
    context.storeView.valueAt(at, key) ?? before.get(toHex(key))
  const restored = [...keys.values()].filter(
    ({ account, slot }) => slot === undefined || !invalidated.has(account),
  )
  const changed = { keys: restored, cleared: [...invalidated.values()] }
  const { clearedStorage, hashedClearedStorage, ...values } = yield* valuesAt(number, changed, {
    ...context,
    storeView: { ...context.storeView, valueAt },
  })

  const delta = {
    ...values,
    invalidatedStorage: clearedStorage,
    hashedInvalidatedStorage: hashedClearedStorage,
  }

  return narrow({ ...eventAt(number, delta, context), reorg: true }, matcher)
}

/**
 * Adds a key to the map, unless its entry already has a plain address. Some blocks record only the hashes of
 * their keys, so the event then shows the plain key if any of the removed blocks had it.
 */
function addKey<Key extends ChangedAccount>(keys: Map<string, Key>, name: string, key: Key): void {
  if (keys.get(name)?.address === undefined) keys.set(name, key)
}

function eventAt(number: number, delta: StateDelta, context: RpcContext): StateChange {
  const { hash, parentHash } = headerAt(context, number)
  return { number: quantityText(number), hash, parentHash, reorg: false, ...delta }
}

/**
 * Returns the hash of a served block. A store that began at a snapshot has the hash of the snapshot's block
 * only as the parent hash of the next block.
 */
function hashAt({ storeView, head }: RpcContext, number: number): BlockHash | undefined {
  if (number >= head.head.number) return number === head.head.number ? head.head.hash : undefined
  return storeView.hashAt(number) ?? storeView.header(number + 1)?.parentHash
}

/**
 * Returns true if a block's stored changes are exactly its own. That is not so in or just after a gap,
 * because the frames that heal a gap carry the changes of other blocks.
 */
function isExact(storeView: StoreView, number: number): boolean {
  return !storeView.isInGap(number) && !storeView.isInGap(number - 1)
}

/**
 * Returns the oldest block whose changes are stored, which may be the one after the head. That takes the
 * state of the block's parent, which is kept from `historyFrom` on, and the block itself, kept from
 * `chainFrom` on.
 */
function oldestStored({ storeView }: RpcContext): number {
  return Math.max(storeView.historyFrom + 1, storeView.chainFrom)
}

function checkSize(keys: number, subject: string): void {
  if (keys > EVENT_KEYS_MAX)
    throw failed(
      'server',
      `${subject} changed more than ${EVENT_KEYS_MAX} keys that match the filter: name fewer addresses or slots`,
    )
}

/** Returns the error for a cursor whose block is unknown. If that block is above the head, the request is retried. */
function unknownBlock(block: BlockRef, context: RpcContext): Error {
  if (block.number > context.head.head.number) return retryFailure('cursor_ahead')
  const problem = `the cursor's block ${block.number} is not on this chain, nor among the blocks that a reorg has removed`
  return restart('unknown_block', problem, nextExact(0, context))
}

function unavailable(number: number, context: RpcContext): Error {
  const problem = `the state changes of block ${number} are not available`
  return restart('old_state', problem, nextExact(number, context))
}

/** Returns the first block at or after `from` whose changes can be served. */
function nextExact(from: number, context: RpcContext): number {
  let number = Math.max(from, oldestStored(context))
  for (; number <= context.head.head.number && !isExact(context.storeView, number); number++) context.pace()
  return number
}

/**
 * Returns a request to forward the call, so that the gateway tries the other replicas. If none can serve it,
 * the caller gets an error that asks it to start again without a cursor.
 */
function restart(reason: 'old_state' | 'unknown_block', problem: string, oldest: number): Error {
  const message = `${problem}, and the oldest available block is ${oldest}: start again without a cursor, and read the current values`
  const error = { code: CODE.server, message, data: { oldestBlock: quantityText(oldest) } }
  return new ForwardRequired({ reason, error })
}
