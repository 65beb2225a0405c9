/**
 * Estimates the disk space that blocks take in a store, without writing them. The store's own encoders
 * produce the rows, so only the way in which LMDB fills its pages is modelled here.
 */
import type { BlockFrame, Frame } from '#ethereum/chain/block/frame.ts'
import { toHex } from '#base/lib/bytes.ts'
import type { Compressor } from '#base/io/compress.ts'
import type { Table } from '#base/io/storage/key-value.ts'
import { ChangesWriter } from './history/history.ts'
import { indexReceipts } from './log-index/log-postings.ts'
import { appendParts } from './parts.ts'
import { pack } from './rows/body-rows.ts'
import { putBlock } from './rows/chain-rows.ts'
import { accountRow, fillAccountKey, fillSlotKey, slotRow } from './rows/delta-columns.ts'
import { WITHOUT_DELTA } from './rows/older-rows.ts'
import { ACCOUNT_KEY_BYTES, SLOT_KEY_BYTES, Tag } from './rows/rows.ts'

/** LMDB's page, the part of it that holds rows, and what it adds to each row. */
const PAGE_BYTES = 4_096
const PAGE_ROOM_BYTES = 4_064
const ROW_HEAD_BYTES = 10
/** The mean fill of pages under random inserts: a B-tree's ln 2, less the branch pages and each page's rest. */
const RANDOM_FILL = 0.64
/** The share of their pages that the entries of sorted runs take, beside their rows' keys and each run's last page. */
const RUN_FILL = 0.8
/** What an entry of the state history has besides its key and value: a block number and a length. */
const HISTORY_ENTRY_BYTES = 5
/** A block's rows are repeated until they fill this many pages, so that its last page does not count whole. */
const MODELLED_PAGES_MIN = 32

/** What one block's state changes add to a store, in bytes. */
export interface ChangeBytes {
  /** Its list of changes and their previous values, which are pruned with the state history. */
  readonly stateHistory: number
  /** Its code, and a row for each key that the store has no row for yet. */
  readonly state: number
  /** The number of accounts and slots that it creates, less those that it deletes. */
  readonly leaves: number
}

/** Returns the bytes that a block, its receipts, its logs and their indexes take in a store. */
export function estimateBlockBytes(frame: BlockFrame, compress: Compressor): number {
  const pages = new PageCounter()
  putBlock(pages, { ...frame, ...WITHOUT_DELTA }, compress)

  let postingBytes = 0
  const postings = { put: (_: Table, __: Uint8Array, value: Uint8Array) => (postingBytes += value.length) }
  indexReceipts(postings, frame.block.header.number, frame.receipts)

  return pages.bytes() + postingBytes / RANDOM_FILL
}

/**
 * Returns what the state changes of each frame add to a store that started at a recent block.
 *
 * Such a store gains a row when a key first changes. A key counts as new to it if no other frame has changed
 * that key (the Good–Turing estimate), so `state` is an upper bound that falls as frames are added.
 */
export function estimateChangeBytes(frames: readonly Frame[], compress: Compressor): ChangeBytes[] {
  const changes = frames.map(listChanges)
  const byKey = Map.groupBy(changes.flat(), ({ key }) => toHex(key))
  const codes = frames.flatMap(({ delta }) => delta.codes)
  const byCodeHash = Map.groupBy(codes, ({ hash }) => toHex(hash))

  return frames.map(({ delta, accessList }, i) => {
    const history = new PageCounter()
    const list = new ChangesWriter(history, 0)
    const state = new PageCounter()
    let entryBytes = 0
    let leaves = 0

    for (const { key, before, after } of changes[i] as Change[]) {
      list.list(key)
      entryBytes += key.length + HISTORY_ENTRY_BYTES + before.length
      if (byKey.get(toHex(key))?.length === 1) state.put('storage', key.subarray(1), after)
      leaves += Number(after.length > 0) - Number(before.length > 0)
    }
    if (delta.preimages) list.listPreimages(delta.preimages)
    list.end()
    for (const { hash, code } of delta.codes)
      if (byCodeHash.get(toHex(hash))?.length === 1) appendParts(state, 'code', hash, code)

    const accessListBytes = accessList ? pack(accessList, compress).length : 0
    const stateHistory = history.bytes() + (entryBytes + accessListBytes) / RUN_FILL
    return { stateHistory, state: state.bytes(), leaves }
  })
}

/** A changed account or slot: its tagged key, and its stored values. */
interface Change {
  readonly key: Uint8Array
  readonly before: Uint8Array
  readonly after: Uint8Array
}

/** Lists a frame's changes. The new value stands in for the previous one if the frame lacks that. */
function listChanges({ delta: { accounts, slots }, before }: Frame): Change[] {
  const changes: Change[] = []

  for (let i = 0; i < accounts.count; i++) {
    const key = new Uint8Array(ACCOUNT_KEY_BYTES).fill(Tag.account)
    fillAccountKey(key.subarray(1), accounts, i)
    changes.push({ key, before: accountRow(before ?? accounts, i), after: accountRow(accounts, i) })
  }

  const slotsBefore = { values: before?.slotValues ?? slots.values }
  for (let i = 0; i < slots.count; i++) {
    const key = new Uint8Array(SLOT_KEY_BYTES).fill(Tag.slot)
    fillSlotKey(key.subarray(1), slots, i)
    changes.push({ key, before: slotRow(slotsBefore, i), after: slotRow(slots, i) })
  }
  return changes
}

/** Takes the place of a transaction, and counts the pages that the rows would fill. */
class PageCounter {
  /** The sizes of the rows that are appended to each table, in order. */
  readonly #appended = new Map<Table, number[]>()
  /** The bytes of the rows that are inserted at random positions. */
  #insertedBytes = 0

  append(table: Table, key: Uint8Array, value: Uint8Array): void {
    const sizes = this.#appended.get(table) ?? []
    sizes.push(rowBytes(key, value))
    this.#appended.set(table, sizes)
  }

  put(_: Table, key: Uint8Array, value: Uint8Array): void {
    this.#insertedBytes += rowBytes(key, value)
  }

  location(prefix: Uint8Array, location: Uint8Array): void {
    this.put('transactions', prefix, location)
  }

  bytes(): number {
    const appendedPages = [...this.#appended.values()].reduce((sum, sizes) => sum + pagesOf(sizes), 0)
    return PAGE_BYTES * (appendedPages + this.#insertedBytes / RANDOM_FILL / PAGE_ROOM_BYTES)
  }
}

function rowBytes(key: Uint8Array, value: Uint8Array): number {
  return ROW_HEAD_BYTES + key.length + value.length
}

/** Returns the pages that rows of these sizes fill on average, if they are appended again and again. */
function pagesOf(sizes: readonly number[]): number {
  let fullPages = 0
  let usedBytes = 0
  let rounds = 0

  for (; fullPages < MODELLED_PAGES_MIN; rounds++) {
    for (const size of sizes) {
      if (usedBytes + size > PAGE_ROOM_BYTES) {
        fullPages++
        usedBytes = 0
      }
      usedBytes += size
    }
  }
  return (fullPages + usedBytes / PAGE_ROOM_BYTES) / rounds
}
