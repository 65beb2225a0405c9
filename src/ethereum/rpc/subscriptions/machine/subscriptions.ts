/**
 * The state machine that turns *moves*, the changes of the served head, into events for *consumers*, the open
 * subscriptions, as geth does (docs/develop/subscriptions.md). It does no I/O, but returns *effects* for its
 * driver to perform.
 *
 * A move contains only the numbers and hashes of blocks. The machine requests a block's header or receipts
 * when a consumer needs them, and holds back later events of that kind (headers, logs or receipts) until they
 * arrive. Each consumer therefore receives its events in order, without gaps or duplicates, and kinds do not
 * wait for each other. A consumer receives the events of every move after it was opened, even if older moves
 * are still waiting for their blocks.
 *
 * One step does at most a time slice of work for each kind. If more remains, the kind *pauses* until the driver continues it.
 */
import { blocksLasting } from '#ethereum/chain/block/window.ts'
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { BlockData } from './block-data.ts'
import { type BlockEvent, EventQueue, type BlockPart, type Delivery, type Matcher } from './event-queue.ts'
import { type LogCriteria, LogMatcher } from './logs.ts'
import { type ReceiptCriteria, ReceiptMatcher } from './receipts.ts'
import { type ServedMove, reportedBlocks } from './served-move.ts'
import { SLICE_UNITS } from './work.ts'

/** Size limit of the headers and receipts that are cached for later events about the same block. */
export const CACHE_BYTES_MAX = 32 * 1024 * 1024
/**
 * The most entries in that cache. Headers are so small that the size limit alone would keep them for days.
 */
export const CACHE_ENTRIES_MAX = 512
/** Maximum number of events of one kind that may wait for their blocks. */
export const QUEUED_BLOCKS_MAX = blocksLasting(30 * 60_000)

export type SubscriptionFilter =
  /** The header of each new head. */
  | { readonly kind: 'headers' }
  | ({ readonly kind: 'logs' } & LogCriteria)
  | ({ readonly kind: 'receipts' } & ReceiptCriteria)

export type SubscriptionInput =
  | { readonly kind: 'opened'; readonly id: string; readonly filter: SubscriptionFilter }
  | { readonly kind: 'closed'; readonly id: string }
  | ({ readonly kind: 'moved' } & ServedMove)
  /** The served head has moved, and the blocks in between are unknown. */
  | { readonly kind: 'jumped' }
  /** The result of a `read` effect. */
  | { readonly kind: 'read'; readonly block: BlockHash; readonly part: BlockPart; readonly data: BlockData }
  /** A `read` effect failed: no member has this block any more. */
  | { readonly kind: 'unreadable'; readonly block: BlockHash; readonly part: BlockPart }
  /** The response to a `pause` effect. */
  | { readonly kind: 'continued' }

export type SubscriptionEffect =
  /** Requests block data. The driver must respond exactly once, with `read` or `unreadable`. */
  | { readonly kind: 'read'; readonly block: BlockRef; readonly part: BlockPart }
  /** Work remains. The driver may let other tasks run, and must then respond exactly once, with `continued`. */
  | { readonly kind: 'pause' }
  | ({ readonly kind: 'notify'; readonly event: BlockEvent } & Delivery)
  /** These consumers would miss an event and have already been closed. */
  | { readonly kind: 'lose'; readonly ids: readonly string[]; readonly reason: LossReason }

/**
 * Why a consumer was closed: the path to the new head is unknown (`jumped`), a block cannot be read
 * (`unreadable`), too many events wait for their blocks (`behind`), or its reader does not keep up (`slow`).
 */
export type LossReason = 'jumped' | 'unreadable' | 'behind' | 'slow'

export interface Subscriptions {
  readonly queues: {
    readonly [Kind in SubscriptionFilter['kind']]: EventQueue<Extract<SubscriptionFilter, { kind: Kind }>>
  }
  readonly cache: BlockPartCache
  /** Keys of the reads in flight. */
  readonly pendingReads: Set<string>
  /** The queues that have used up their time slice. */
  readonly paused: Set<EventQueue<never>>
  /** Sequence number of the last move. */
  move: number
}

export function createSubscriptions(cacheBytesMax = CACHE_BYTES_MAX): Subscriptions {
  return {
    queues: {
      headers: new EventQueue(createHeaderMatcher(), 'header'),
      logs: new EventQueue(new LogMatcher(), 'receipts'),
      receipts: new EventQueue(new ReceiptMatcher(), 'receipts'),
    },
    cache: new BlockPartCache(cacheBytesMax),
    pendingReads: new Set(),
    paused: new Set(),
    move: 0,
  }
}

/** Applies an input to the state, and returns the effects that the driver must perform. */
export function step(state: Subscriptions, input: SubscriptionInput): SubscriptionEffect[] {
  const effects: SubscriptionEffect[] = []
  const queues: readonly EventQueue<never>[] = Object.values(state.queues)

  switch (input.kind) {
    case 'opened':
      state.queues[input.filter.kind].open(input.id, input.filter as never, state.move)
      return effects
    case 'closed':
      for (const queue of queues) queue.close(input.id)
      break
    case 'moved':
      queueMove(state, input)
      for (const queue of queues)
        if (queue.size() > QUEUED_BLOCKS_MAX) lose(queue.closeAll(), 'behind', effects)
      break
    case 'jumped':
      state.move++
      for (const queue of queues) lose(queue.closeAll(), 'jumped', effects)
      break
    case 'read':
      state.pendingReads.delete(keyOf(input.part, input.block))
      state.cache.set(keyOf(input.part, input.block), input.data)
      break
    case 'unreadable':
      state.pendingReads.delete(keyOf(input.part, input.block))
      for (const queue of queues)
        if (queue.part === input.part && queue.next()?.block.hash === input.block && !queue.isMatching())
          lose(queue.closeDue(), 'unreadable', effects)
      break
    case 'continued':
      state.paused.clear()
      break
  }

  for (const queue of queues) advance(state, queue, effects)
  return effects
}

function queueMove(state: Subscriptions, moved: ServedMove): void {
  const { blocks, heads } = reportedBlocks(moved)
  if (blocks.length === 0) return

  const common = { move: ++state.move, from: moved.from, to: moved.to }
  const { headers, logs, receipts } = state.queues
  for (const block of blocks) logs.enqueue({ ...common, ...block })
  for (const block of heads)
    for (const queue of [headers, receipts]) queue.enqueue({ ...common, block, isRemoved: false })
}

/** Returns true if any event is waiting for its block. */
export function isWaiting({ queues }: Subscriptions): boolean {
  return Object.values(queues).some((queue) => queue.size() > 0)
}

/** Emits the events whose blocks are cached, for one time slice, and requests the block of the first event that must wait. */
function advance(
  { cache, pendingReads, paused }: Subscriptions,
  queue: EventQueue<never>,
  effects: SubscriptionEffect[],
): void {
  const { part } = queue
  let unitsLeft = SLICE_UNITS

  for (let event = queue.next(); event !== undefined; event = queue.next()) {
    if (paused.has(queue)) return

    if (!queue.isMatching()) {
      const key = keyOf(part, event.block.hash)
      const data = cache.get(key)
      if (data === undefined) {
        if (!pendingReads.has(key)) effects.push({ kind: 'read', block: event.block, part })
        pendingReads.add(key)
        return
      }
      queue.begin(data)
    }

    const { deliveries, units } = queue.match(unitsLeft)
    for (const delivery of deliveries) effects.push({ kind: 'notify', event, ...delivery })

    unitsLeft -= units
    if (unitsLeft > 0) continue
    if (paused.size === 0) effects.push({ kind: 'pause' })
    paused.add(queue)
  }
}

function lose(ids: readonly string[], reason: LossReason, effects: SubscriptionEffect[]): void {
  if (ids.length > 0) effects.push({ kind: 'lose', ids, reason })
}

function keyOf(part: BlockPart, block: BlockHash): string {
  return `${part} ${block}`
}

/** Matcher for `newHeads` subscriptions: every consumer receives every header. */
function createHeaderMatcher(): Matcher<unknown> {
  const all = new Set<string>()
  return {
    add: (id) => void all.add(id),
    delete: (id) => void all.delete(id),
    *match(_event, { json }, recipients) {
      yield recipients.deliver([...all], [{ json }])
    },
  }
}

/**
 * Size-limited cache of the most recently read headers and receipts. A reorg needs most of them
 * again.
 */
class BlockPartCache {
  readonly #bytesMax: number
  readonly #entries = new Map<string, BlockData>()
  #bytes = 0

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax
  }

  get(key: string): BlockData | undefined {
    return this.#entries.get(key)
  }

  /**
   * Inserts an entry and evicts the oldest ones. The new entry stays even if it exceeds the limit, because an
   * event is waiting for it.
   */
  set(key: string, data: BlockData): void {
    this.#drop(key)
    this.#entries.set(key, data)
    this.#bytes += data.heldBytes

    for (const oldest of this.#entries.keys()) {
      const fits = this.#bytes <= this.#bytesMax && this.#entries.size <= CACHE_ENTRIES_MAX
      if (fits || oldest === key) break
      this.#drop(oldest)
    }
  }

  #drop(key: string): void {
    this.#bytes -= this.#entries.get(key)?.heldBytes ?? 0
    this.#entries.delete(key)
  }
}
