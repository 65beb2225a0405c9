/**
 * Subscription state machine: turns moves of the served head into events for consumers, as geth does
 * (docs/subscriptions.md).
 *
 * A move contains only block references. The machine requests a block's header or receipts when a consumer
 * needs them, and holds back later events of that kind until they arrive. Each consumer therefore receives
 * its events in order, without gaps or duplicates, and kinds do not wait for each other. A consumer receives
 * the events of every move after it was opened, even if older moves are still waiting for their blocks.
 */
import type { BlockHash, BlockRef } from '#chain/block/block-ref.ts'
import { createHeaders } from './heads.ts'
import { KeptParts } from './kept-parts.ts'
import { type BlockEvent, Lane, type Part, type Told } from './lane.ts'
import { createLogs, type LogCriteria } from './logs.ts'
import { createReceipts, type ReceiptCriteria } from './receipts.ts'
import { type ServedMove, toldOf } from './served-move.ts'

/** Size limit of the headers and receipts that are cached for later events about the same block. */
export const KEPT_CHARACTERS_MAX = 16 * 1024 * 1024
/** Maximum number of events of one kind that may wait for their blocks. */
export const WAITING_BLOCKS_MAX = 4_096

export type Interest =
  /** The header of each new head. */
  | { readonly kind: 'headers' }
  | ({ readonly kind: 'logs' } & LogCriteria)
  | ({ readonly kind: 'receipts' } & ReceiptCriteria)

export type SubscriptionInput =
  | { readonly kind: 'opened'; readonly id: string; readonly interest: Interest }
  | { readonly kind: 'closed'; readonly id: string }
  | ({ readonly kind: 'moved' } & ServedMove)
  /** The served head has moved, and the blocks in between are unknown. */
  | { readonly kind: 'jumped' }
  /** The result of a `read` effect, as JSON text. */
  | { readonly kind: 'read'; readonly block: BlockHash; readonly part: Part; readonly json: string }
  /** A `read` effect failed: no member has this block any more. */
  | { readonly kind: 'unreadable'; readonly block: BlockHash; readonly part: Part }

export type SubscriptionEffect =
  /** Requests block data. The driver must respond exactly once, with `read` or `unreadable`. */
  | { readonly kind: 'read'; readonly block: BlockRef; readonly part: Part }
  | ({ readonly kind: 'notify'; readonly event: BlockEvent } & Told)
  /** These consumers would miss an event and have already been closed. */
  | { readonly kind: 'lose'; readonly ids: readonly string[]; readonly why: Loss }

/**
 * Why a consumer was closed: the path to the new head is unknown (`jumped`), a block cannot be read
 * (`unreadable`), or too many events are queued (`behind`).
 */
export type Loss = 'jumped' | 'unreadable' | 'behind'

export interface Subscriptions {
  readonly lanes: { readonly [Kind in Interest['kind']]: Lane<Extract<Interest, { kind: Kind }>> }
  readonly kept: KeptParts
  /** Keys of the reads in flight. */
  readonly asked: Set<string>
  /** Sequence number of the last move. */
  move: number
}

export function createSubscriptions(keptCharactersMax = KEPT_CHARACTERS_MAX): Subscriptions {
  return {
    lanes: {
      headers: new Lane(createHeaders(), 'header'),
      logs: new Lane(createLogs(), 'receipts'),
      receipts: new Lane(createReceipts(), 'receipts'),
    },
    kept: new KeptParts(keptCharactersMax),
    asked: new Set(),
    move: 0,
  }
}

export function step(view: Subscriptions, input: SubscriptionInput): SubscriptionEffect[] {
  const effects: SubscriptionEffect[] = []
  const lanes: readonly Lane<never>[] = Object.values(view.lanes)
  switch (input.kind) {
    case 'opened':
      view.lanes[input.interest.kind].open(input.id, input.interest as never, view.move)
      return effects
    case 'closed':
      for (const lane of lanes) lane.close(input.id)
      break
    case 'moved':
      queueMove(view, input)
      for (const lane of lanes)
        if (lane.waiting() > WAITING_BLOCKS_MAX) lose(lane.closeAll(), 'behind', effects)
      break
    case 'jumped':
      view.move++
      for (const lane of lanes) lose(lane.closeAll(), 'jumped', effects)
      break
    case 'read':
      view.asked.delete(keyOf(input.part, input.block))
      view.kept.keep(keyOf(input.part, input.block), input.json)
      break
    case 'unreadable':
      view.asked.delete(keyOf(input.part, input.block))
      for (const lane of lanes)
        if (lane.part === input.part && lane.next()?.block.hash === input.block)
          lose(lane.closeDue(), 'unreadable', effects)
      break
  }
  for (const lane of lanes) advance(view, lane, effects)
  return effects
}

function queueMove(view: Subscriptions, moved: ServedMove): void {
  const { blocks, heads } = toldOf(moved)
  if (blocks.length === 0) return
  const common = { move: ++view.move, from: moved.from, to: moved.to }
  const { headers, logs, receipts } = view.lanes
  for (const block of blocks) logs.queue({ ...common, ...block })
  for (const block of heads)
    for (const lane of [headers, receipts]) lane.queue({ ...common, block, isRemoved: false })
}

/** Returns true if any event is waiting for its block. */
export function isWaiting({ lanes }: Subscriptions): boolean {
  return Object.values(lanes).some((lane) => lane.waiting() > 0)
}

/** Emits every event whose block is cached, and requests the block of the first event that must wait. */
function advance({ kept, asked }: Subscriptions, lane: Lane<never>, effects: SubscriptionEffect[]): void {
  const { part } = lane
  for (let event = lane.next(); event !== undefined; event = lane.next()) {
    const { block } = event
    const json = kept.get(keyOf(part, block.hash))
    if (json !== undefined) {
      for (const told of lane.tell(json)) effects.push({ kind: 'notify', event, ...told })
      continue
    }
    const key = keyOf(part, block.hash)
    if (!asked.has(key)) effects.push({ kind: 'read', block, part })
    asked.add(key)
    return
  }
}

function lose(ids: readonly string[], why: Loss, effects: SubscriptionEffect[]): void {
  if (ids.length > 0) effects.push({ kind: 'lose', ids, why })
}

function keyOf(part: Part, block: BlockHash): string {
  return `${part} ${block}`
}
