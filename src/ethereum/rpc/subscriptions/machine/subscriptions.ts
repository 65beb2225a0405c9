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
 */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { type BlockEvent, EventQueue, type BlockPart, type Delivery, type Matcher } from './event-queue.ts'
import { createLogMatcher, type LogCriteria } from './logs.ts'
import { type ServedMove, reportedBlocks } from './served-move.ts'

/** Size limit of the headers and receipts that are cached for later events about the same block. */
export const CACHE_CHARACTERS_MAX = 16 * 1024 * 1024
/**
 * The most entries in that cache. Headers are so small that the size limit alone would keep them for days.
 */
export const CACHE_ENTRIES_MAX = 512
/** Maximum number of events of one kind that may wait for their blocks. */
export const QUEUED_BLOCKS_MAX = 4_096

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
  /** The result of a `read` effect, as JSON text. */
  | { readonly kind: 'read'; readonly block: BlockHash; readonly part: BlockPart; readonly json: string }
  /** A `read` effect failed: no member has this block any more. */
  | { readonly kind: 'unreadable'; readonly block: BlockHash; readonly part: BlockPart }

export type SubscriptionEffect =
  /** Requests block data. The driver must respond exactly once, with `read` or `unreadable`. */
  | { readonly kind: 'read'; readonly block: BlockRef; readonly part: BlockPart }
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
  /** Sequence number of the last move. */
  move: number
}

export function createSubscriptions(cacheCharactersMax = CACHE_CHARACTERS_MAX): Subscriptions {
  return {
    queues: {
      headers: new EventQueue(createHeaderMatcher(), 'header'),
      logs: new EventQueue(createLogMatcher(), 'receipts'),
      receipts: new EventQueue(createReceiptMatcher(), 'receipts'),
    },
    cache: new BlockPartCache(cacheCharactersMax),
    pendingReads: new Set(),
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
      state.cache.set(keyOf(input.part, input.block), input.json)
      break
    case 'unreadable':
      state.pendingReads.delete(keyOf(input.part, input.block))
      for (const queue of queues)
        if (queue.part === input.part && queue.next()?.block.hash === input.block)
          lose(queue.closeDue(), 'unreadable', effects)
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

/** Emits every event whose block is cached, and requests the block of the first event that must wait. */
function advance(
  { cache, pendingReads }: Subscriptions,
  queue: EventQueue<never>,
  effects: SubscriptionEffect[],
): void {
  const { part } = queue
  for (let event = queue.next(); event !== undefined; event = queue.next()) {
    const { block } = event
    const json = cache.get(keyOf(part, block.hash))
    if (json !== undefined) {
      for (const delivery of queue.dequeue(json)) effects.push({ kind: 'notify', event, ...delivery })
      continue
    }

    const key = keyOf(part, block.hash)
    if (!pendingReads.has(key)) effects.push({ kind: 'read', block, part })
    pendingReads.add(key)
    return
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
    match: (_event, json, isDue) => [{ ids: [...all].filter(isDue), results: [{ json }] }],
  }
}

interface ReceiptCriteria {
  /** Hashes in lower case; an empty list means all transactions. */
  readonly transactions: readonly string[]
}

/**
 * Matcher for `transactionReceipts` subscriptions. A consumer receives one result per new head, with all its
 * receipts or those of selected transactions.
 */
function createReceiptMatcher(): Matcher<ReceiptCriteria> {
  const all = new Set<string>()
  const filtered = new Map<string, ReadonlySet<string>>()
  return {
    add(id, { transactions }) {
      if (transactions.length === 0) all.add(id)
      else filtered.set(id, new Set(transactions))
    },
    delete(id) {
      all.delete(id)
      filtered.delete(id)
    },
    match(_, json, isDue) {
      if (json === '[]') return []
      const deliveries: Delivery[] = [{ ids: [...all].filter(isDue), results: [{ json }] }]
      if (filtered.size === 0) return deliveries

      const receipts = JSON.parse(json) as readonly { readonly transactionHash: string }[]
      for (const [id, wanted] of filtered) {
        const chosen = receipts.filter(({ transactionHash }) => wanted.has(transactionHash))
        if (chosen.length > 0 && isDue(id))
          deliveries.push({ ids: [id], results: [{ json: JSON.stringify(chosen) }] })
      }
      return deliveries
    },
  }
}

/**
 * Size-limited cache of the most recently read headers and receipts, as JSON text. A reorg needs most of them
 * again.
 */
class BlockPartCache {
  readonly #charactersMax: number
  readonly #texts = new Map<string, string>()
  #characters = 0

  constructor(charactersMax: number) {
    this.#charactersMax = charactersMax
  }

  get(key: string): string | undefined {
    return this.#texts.get(key)
  }

  /**
   * Inserts a text and evicts the oldest ones. The new text stays even if it exceeds the limit, because an
   * event is waiting for it.
   */
  set(key: string, text: string): void {
    this.#drop(key)
    this.#texts.set(key, text)
    this.#characters += text.length

    for (const oldest of this.#texts.keys()) {
      const fits = this.#characters <= this.#charactersMax && this.#texts.size <= CACHE_ENTRIES_MAX
      if (fits || oldest === key) break
      this.#drop(oldest)
    }
  }

  #drop(key: string): void {
    this.#characters -= this.#texts.get(key)?.length ?? 0
    this.#texts.delete(key)
  }
}
