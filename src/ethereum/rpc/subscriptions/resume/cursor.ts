/**
 * Subscription cursors: the position of a notification among all events, encoded as a string for the caller.
 * Any gateway of the cluster can resume after a cursor, because the events between two served heads follow
 * from their blocks alone, in a fixed order.
 */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { BlockChange, ServedPosition } from '#ethereum/rpc/subscriptions/machine/served-move.ts'
import { invalidArgument } from '#ethereum/rpc/decode/geth-hex.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import { failed, type RpcFailure } from '#ethereum/rpc/server/errors.ts'
import { isNodeHead } from '#ethereum/chain/block/decided-head.ts'

export interface Cursor extends BlockChange {
  /** The served heads between which the event lies. */
  readonly from: ServedPosition
  readonly to: ServedPosition
  /** 0 for an event that concerns a whole block. */
  readonly logIndex: number
  /**
   * In a cursor of state changes, the result of {@link generationDigit} for the store that has supplied them. It is
   * absent if there were none yet, and in the cursors of release 0.4.0.
   */
  readonly generation?: number | undefined
}

/**
 * The text has no field for a generation, because every release must parse it. So a generation is the sixteenth
 * digit of each position, which no feed reaches.
 */
const GENERATION_UNIT = 1e15

/** Maps a generation to a digit from 1 to 8, with which a position remains a safe integer. */
export function generationDigit(generation: number): number {
  return 1 + (generation % 8)
}

/** Returns the cursor that follows all events up to and including this head. */
export function cursorAt(served: ServedPosition, generation?: number): Cursor {
  const cursor = { from: served, to: served, block: served.head, isRemoved: false, logIndex: AFTER_ALL_LOGS }
  return generation === undefined ? cursor : { ...cursor, generation }
}

/** A log index that is greater than that of any real log. */
export const AFTER_ALL_LOGS = 999_999_999

/** Returns the lowest block number in a cursor, from which resuming it may read. */
export function oldestBlockOf({ from, to, block }: Cursor): number {
  return Math.min(from.head.number, to.head.number, block.number)
}

/**
 * Returns true if a cursor is from a later head than the served one, by feed position and then by block
 * number. If a node head is served, only the numbers are compared, because the position stands still while
 * gateways follow the node.
 */
export function isAheadOf(served: ServedPosition, { to }: Cursor): boolean {
  const byPosition = isNodeHead(served) ? 0 : to.position - served.position
  return (byPosition || to.head.number - served.head.number) > 0
}

/**
 * Returns true if the finalized block is at least as high as both heads of a cursor. Such a cursor is not
 * ahead of the served head even if its position is higher, because that position may come from another feed,
 * or from a gateway that has switched feeds more often.
 */
export function isFinalizedPast({ from, to }: Cursor, finalized: BlockRef): boolean {
  return Math.max(from.head.number, to.head.number) <= finalized.number
}

/** The result of a notification that carries only a cursor. */
export const NO_EVENT = new Uint8Array(0)

/** Encodes a cursor as the string that callers receive. {@link parseCursor} is the inverse. */
export function cursorText({ from, to, block, isRemoved, logIndex, generation = 0 }: Cursor): string {
  const positions = [from, to].map(({ position }) => generation * GENERATION_UNIT + position)
  const blocks = [from.head, to.head, block].map(({ number, hash }) => `${number}${hash}`)
  return [...positions, isRemoved ? 0 : 1, logIndex, ...blocks].join('-')
}

const BLOCK = '(\\d{1,15})(0x[0-9a-f]{64})'
const TEXT = new RegExp(`^(\\d{1,16})-(\\d{1,16})-([01])-(\\d{1,9})-${BLOCK}-${BLOCK}-${BLOCK}$`)

/** Parses the output of {@link cursorText}. Returns undefined for any other string. */
export function parseCursor(text: string): Cursor | undefined {
  const [, from, to, added, logIndex, ...blocks] = TEXT.exec(text) ?? []
  if (blocks.length === 0) return undefined

  const block = (at: number): BlockRef => ({
    number: Number(blocks[2 * at]),
    hash: blocks[2 * at + 1] as BlockHash,
  })
  const generation = Math.floor(Number(to) / GENERATION_UNIT)
  return {
    from: { position: Number(from) % GENERATION_UNIT, head: block(0) },
    to: { position: Number(to) % GENERATION_UNIT, head: block(1) },
    block: block(2),
    isRemoved: added === '0',
    logIndex: Number(logIndex),
    ...(generation > 0 && { generation }),
  }
}

/**
 * Compares two events between the same heads. Removed blocks precede added ones, and each group is ordered
 * oldest first.
 */
export function isAfter(event: Cursor, other: Cursor): boolean {
  if (event.isRemoved !== other.isRemoved) return other.isRemoved
  if (event.block.number !== other.block.number) return event.block.number > other.block.number
  return event.logIndex > other.logIndex
}

/**
 * Decodes parameter `index` as a cursor.
 *
 * @throws RpcFailure if it is not a valid cursor
 */
export function cursorParam(text: string, index: number): Cursor {
  const cursor = parseCursor(text)
  if (cursor === undefined) throw invalidArgument(index, 'not a valid subscription or page cursor')
  return cursor
}

/**
 * Decodes parameter `index` as a cursor of state changes, which always follows a whole block.
 *
 * @throws RpcFailure if it is not such a cursor
 */
export function stateCursorParam(text: string, index: number): Cursor {
  const cursor = cursorParam(text, index)
  if (cursorText(cursorAt(cursor.to, cursor.generation)) !== text)
    throw invalidArgument(
      index,
      'not a cursor of state changes: pass one from their subscription or their pages',
    )
  return cursor
}

/**
 * Creates the error for a cursor that can no longer be resumed. It includes the finalized block, because logs
 * up to that block never change and the caller can restart there. The message also tells the caller to
 * discard its unfinalized logs, because they may be from a block that a reorg has removed since.
 */
export function unknownCursor({ number, hash }: BlockRef): RpcFailure {
  const message = `unknown or expired cursor: discard the logs above the last block that you knew to be finalized, fetch them again by range up to the finalized block ${number}, then resume from there`
  return failed('server', message, { finalized: { number: quantityText(number), hash } })
}
