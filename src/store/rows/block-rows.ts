/**
 * Precomputes the store rows of a finalized block for *bulk apply*, in which a store that is far behind
 * writes many blocks at once. This needs no access to the store, so another thread can prepare the rows and
 * the single writer only has to write them. The rows are *packed* into a few byte arrays, which can be
 * transferred between threads.
 */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { type Frame, type Level, refOf, type Source } from '#ethereum/chain/block/frame.ts'
import { row } from '#ethereum/chain/delta/delta-builder.ts'
import type { Compressor } from '#base/io/compress.ts'
import { putBlock } from './chain-rows.ts'
import { accountRow, fillAccountKey, fillSlotKey, slotRow } from './delta-columns.ts'
import { RowPacker, ValuePacker } from './packed-rows.ts'
import { insertParts } from '#store/parts.ts'
import { withPreimage } from '#store/preimages.ts'

/** Everything that bulk apply writes for one block. */
export interface BlockRows {
  readonly block: BlockRef
  readonly parent: BlockHash
  readonly timestamp: number
  readonly level: Level
  readonly source: Source
  /** The state root in the block's header. */
  readonly stateRoot: Uint8Array
  /** The packed rows of the block, its receipts and its new bytecodes, and the number of those rows. */
  readonly chain: Uint8Array
  readonly chainCount: number
  /**
   * The packed new values. Keys are hashed, and a non-zero slot's value starts with its unhashed key if that
   * is known.
   */
  readonly accounts: Uint8Array
  readonly slots: Uint8Array
  /** The concatenated 32-byte hashes of the accounts whose previous slots are deleted. */
  readonly cleared: Uint8Array
}

/** The key lengths in `accounts` and `slots`, in bytes. */
export const ACCOUNT_KEY = 32
export const SLOT_KEY = 64

/**
 * The packers are reused for every block, because new arrays per block would create as much garbage as there
 * are rows.
 */
const chain = new RowPacker()
const values = new ValuePacker()

/** Encodes a frame as packed chain rows and latest state values. */
export function blockRows(frame: Frame, compress: Compressor): BlockRows {
  const { header } = frame.block

  // Clear the packer before use, because it still has the rows of an earlier frame, even of one that threw.
  chain.clear()
  putBlock(chain, frame, compress)
  for (const { hash, code } of frame.delta.codes) insertParts(chain, 'code', hash, code)

  return {
    block: refOf(header),
    parent: header.parentHash,
    timestamp: header.timestamp,
    level: frame.level,
    source: frame.source,
    stateRoot: header.stateRoot.slice(),
    chain: chain.done(),
    chainCount: chain.count(),
    accounts: packAccounts(frame),
    slots: packSlots(frame),
    cleared: frame.delta.cleared.slice(),
  }
}

/** Returns the approximate size of a block's rows in bytes. */
export function bytesOfRows({ chain, accounts, slots, cleared }: BlockRows): number {
  return chain.length + accounts.length + slots.length + cleared.length
}

/**
 * Lists the buffers to transfer when the rows are sent to another thread. Each buffer backs exactly one
 * array.
 */
export function buffersOfRows({ chain, accounts, slots, cleared }: BlockRows): ArrayBuffer[] {
  return [chain, accounts, slots, cleared].map(({ buffer }) => buffer as ArrayBuffer)
}

function packAccounts({ delta: { accounts } }: Frame): Uint8Array {
  values.clear()
  const key = new Uint8Array(ACCOUNT_KEY)
  for (let i = 0; i < accounts.count; i++) {
    fillAccountKey(key, accounts, i)
    values.add(key, accountRow(accounts, i))
  }
  return values.done()
}

function packSlots({ delta: { slots, preimages } }: Frame): Uint8Array {
  values.clear()
  const key = new Uint8Array(SLOT_KEY)
  for (let i = 0; i < slots.count; i++) {
    fillSlotKey(key, slots, i)
    values.add(key, withPreimage(slotRow(slots, i), preimages && row(preimages.slotKeys, i, 32)))
  }
  return values.done()
}
