/**
 * The position of a notification among all events, as text for a client. Any gateway of the cluster can
 * resume after it: the events between two served heads follow from their blocks alone, in a fixed order.
 */
import type { BlockHash, BlockRef } from '#chain/block/block-ref.ts'
import type { BlockChange, ServedPlace } from '#rpc/subscriptions/machine/served-move.ts'
import { invalid } from '#rpc/decode/geth-hex.ts'
import { quantityText } from '#rpc/encode/encode.ts'
import { failed, type RpcFailure } from '#rpc/errors.ts'

export interface Cursor extends BlockChange {
  /** The served heads between which the event lies. */
  readonly from: ServedPlace
  readonly to: ServedPlace
  /** 0 for an event of a whole block. */
  readonly logIndex: number
}

/** The cursor after all events up to this head. */
export function cursorAt(place: ServedPlace): Cursor {
  return { from: place, to: place, block: place.head, isRemoved: false, logIndex: BEHIND_ALL_LOGS }
}
export const BEHIND_ALL_LOGS = 999_999_999

/** The result of a notification that only brings a cursor. */
export const NO_EVENT = new Uint8Array(0)

export function cursorText({ from, to, block, isRemoved, logIndex }: Cursor): string {
  const blocks = [from.head, to.head, block].map(({ number, hash }) => `${number}${hash}`)
  return [from.position, to.position, isRemoved ? 0 : 1, logIndex, ...blocks].join('-')
}

const BLOCK = '(\\d{1,15})(0x[0-9a-f]{64})'
const TEXT = new RegExp(`^(\\d{1,16})-(\\d{1,16})-([01])-(\\d{1,9})-${BLOCK}-${BLOCK}-${BLOCK}$`)

/** Undefined for any other text. */
export function cursorIn(text: string): Cursor | undefined {
  const [, from, to, added, logIndex, ...blocks] = TEXT.exec(text) ?? []
  if (blocks.length === 0) return undefined
  const block = (at: number): BlockRef => ({
    number: Number(blocks[2 * at]),
    hash: blocks[2 * at + 1] as BlockHash,
  })
  return {
    from: { position: Number(from), head: block(0) },
    to: { position: Number(to), head: block(1) },
    ...{ block: block(2), isRemoved: added === '0', logIndex: Number(logIndex) },
  }
}

/** Of two events between the same heads. Removed blocks come first, and both kinds come oldest first. */
export function isAfter(event: Cursor, other: Cursor): boolean {
  if (event.isRemoved !== other.isRemoved) return other.isRemoved
  if (event.block.number !== other.block.number) return event.block.number > other.block.number
  return event.logIndex > other.logIndex
}

/** @param index of the parameter @throws RpcFailure for any other text */
export function cursorParam(text: string, index: number): Cursor {
  const cursor = cursorIn(text)
  if (cursor === undefined) throw invalid(index, 'this is no cursor of a notification or of a page')
  return cursor
}

/** The refusal of a cursor. Logs up to the finalized block never change, so a client can start again there. */
export function unknownCursor({ number, hash }: BlockRef): RpcFailure {
  const message = `this cursor is not known any more: ask for the logs by range up to the finalized block ${number}, and start from there`
  return failed('server', message, { finalized: { number: quantityText(number), hash } })
}
