/**
 * The staged state: a copy of the full state whose ranges came without proofs. Once verified, it becomes the
 * *synced state*, the copy that a replica serves. Both share a database, but the staged state is in tables
 * that no release reads state from, so it is never served, exported or sent to a peer. Its entries (accounts
 * and slots) are stored in *packs*, rows of many consecutive entries.
 *
 * It is built in short transactions, and resumes after any of them:
 * 1. Ranges are appended, each with the block at which it was read. A reorg removes those of the dropped blocks.
 * 2. The store's own rows at one block, which are the values that the feed has written, are copied to an
 *    *overlay* (local-layer.ts). They cover every key that differs between the blocks of the ranges and that
 *    block.
 * 3. Ranges and overlay are hashed together, and the result is compared with that block's state root.
 * 4. The state syncer moves the verified entries to the synced state, which reuses their disk pages.
 *
 * Invariant: the staged state is discarded whenever state sync starts over, so no range was read before the
 * block at which the current sync began (`StateSyncMarker.since`).
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { compareBytes, fromHex, fromUtf8, type Hex, toHex, utf8 } from '#base/lib/bytes.ts'
import {
  INLINE_VALUE_BYTES_MAX,
  type KeyValue,
  reading,
  type ReadTx,
  type Table,
  type WriteTx,
} from '#base/io/storage/key-value.ts'
import { getParts, replaceParts } from '#store/parts.ts'
import { type SavedStateRootBuilder, StateRootBuilder } from '#store/trie/compute-root.ts'
import { compareEntries, END_KEY, FIRST_KEY, isEnd, keyOf, type Range, splitKey } from './entries.ts'
import { applyOverlay, FIRST_ROW, type LocalRows, putOverlay } from './local-layer.ts'
import { pack, unpack } from './packs.ts'

/**
 * The table of the packs, each under the key of its last entry. Every database has the same fixed set of
 * tables, so the staged state reuses the names of unrelated ones, here and below.
 */
const PACKS = 'bodies'
/** The table with a `StagedRange` as JSON for each range, under the key at which the range starts. */
const RANGES = 'headers'
/**
 * The tables of the staged state's overlay. It cannot use the tables that local-layer.ts names, because state
 * sync may be keeping another replica's rows in those at the same time.
 */
const OVERLAY_TABLES = { changes: 'history', cleared: 'receipts' } as const
/** The table with the `StagedCheck` as JSON, split into parts (parts.ts). */
const CHECK = 'logs'
const CHECK_KEY = utf8('check')
/** The maximum numbers of packs (500 KB) and of overlay rows in one read. */
const PACKS_MAX = 256
const OVERLAY_ROWS_MAX = 16_384
/**
 * The number of reads in one step of hashing, and of packs in each read. The reads are small so that their
 * entries do not survive a garbage collection.
 */
const HASHING = { reads: 32, packs: 16 }
/** The number of peers that a range's row names. Their addresses must fit into that row. */
const PEERS_MAX = 5

interface StagedRange {
  readonly to: Hex
  /** The block at which this range and all before it were read, or a descendant of those blocks. */
  readonly readAt: BlockRef
  /** The replicas from which this range and those before it came, if any. */
  readonly peers?: readonly string[]
}

/**
 * The progress of comparing the staged state with the state root of a block. `next` is the key at which to
 * resume.
 */
export type StagedCheck = { readonly block: BlockRef; readonly root: Hex } & (
  | { readonly phase: 'overlay'; readonly next: Hex }
  | { readonly phase: 'hashing'; readonly next: Hex; readonly builder?: SavedStateRootBuilder }
  | { readonly phase: 'verified' }
)

export interface StagedMarker {
  /** All entries below this key are staged. */
  readonly next: Uint8Array
  /** The newest block at which a range was read. */
  readonly readAt: BlockRef | undefined
  /** The link addresses of the replicas that have supplied ranges. Empty in a copy of reth's database. */
  readonly peers: readonly string[]
  readonly check: StagedCheck | undefined
}

/** Reads how far the staged state has been built. */
export function readStagedMarker(tx: Pick<ReadTx, 'get' | 'seekBefore'>): StagedMarker {
  const last = parse<StagedRange>(tx.seekBefore(RANGES, END_KEY)?.value)
  const check = parse<StagedCheck>(getParts(tx, CHECK, CHECK_KEY))
  return { next: last ? fromHex(last.to) : FIRST_KEY, readAt: last?.readAt, peers: last?.peers ?? [], check }
}

/**
 * Appends the next range. `block` must be on the same chain as the marker's `readAt`.
 *
 * @param peer the replica that has supplied the range, if any
 */
export function stageRange(kv: KeyValue, { from, to, entries }: Range, block: BlockRef, peer?: string): void {
  kv.write((tx) => {
    const { readAt: before, peers: earlier } = readStagedMarker(tx)
    const peers =
      peer === undefined || earlier.includes(peer) ? earlier : [...earlier, peer].slice(-PEERS_MAX)
    const readAt = before !== undefined && before.number > block.number ? before : block

    pack(entries, (bytes, _, last) => tx.append(PACKS, keyOf(last), bytes))
    tx.append(RANGES, from, utf8(JSON.stringify({ to: toHex(to), readAt, peers } satisfies StagedRange)))
  })
}

/**
 * Removes the last range. Any check must have been cancelled. Like the other removals here, it passes
 * `reserve`, which allows a write while the disk is below `--min-free-disk`.
 */
export function unstageRange(kv: KeyValue): void {
  kv.write((tx) => {
    const from = tx.seekBefore(RANGES, END_KEY)?.key.slice()
    if (from === undefined) return

    tx.remove(RANGES, from)
    removePacks(tx, { from, to: END_KEY, countMax: Number.POSITIVE_INFINITY })
  }, 'reserve')
}

/** Starts to check the complete staged state against the state root of a block. */
export function startCheck(kv: KeyValue, block: BlockRef, root: Uint8Array): void {
  for (const table of Object.values(OVERLAY_TABLES)) kv.clear(table)
  kv.write((tx) => putCheck(tx, { block, root: toHex(root), phase: 'overlay', next: toHex(FIRST_ROW) }))
}

/** Removes the check, and keeps the ranges. */
export function cancelCheck(kv: KeyValue): void {
  kv.clear(CHECK)
}

/** Adds the next page of the store's rows at the check's block to the overlay. */
export function stageRows(kv: KeyValue, { block, root }: StagedCheck, { rows, next }: LocalRows): void {
  kv.write((tx) => {
    putOverlay({ put: (table, key, value) => tx.put(overlayTable(table), key, value) }, rows)
    putCheck(tx, { block, root, phase: next ? 'overlay' : 'hashing', next: toHex(next ?? FIRST_KEY) })
  })
}

/**
 * Hashes the next part of the staged state. After the last, the check is `verified` if the root matches.
 *
 * @returns false if the staged state is not that of the check's block
 */
export function hashStagedRange(kv: KeyValue, check: StagedCheck & { readonly phase: 'hashing' }): boolean {
  const { block, root } = check
  const builder = new StateRootBuilder(check.builder)
  let next = fromHex(check.next)

  for (let reads = 0; reads < HASHING.reads && !isEnd(next); reads++) {
    const { entries, to } = readStagedRange(kv, next, HASHING.packs)
    if (!entries.every((entry) => builder.add(entry))) return false
    next = to
  }

  if (!isEnd(next)) {
    kv.write((tx) => putCheck(tx, { ...check, next: toHex(next), builder: builder.save() }))
    return true
  }

  if (toHex(builder.root()) !== root) return false
  kv.write((tx) => putCheck(tx, { block, root, phase: 'verified' }))
  return true
}

/** Reads entries from the key `from` on, with their values at the check's block. The overlay must be complete. */
export function readStagedRange(kv: KeyValue, from: Uint8Array, packsMax = PACKS_MAX): Range {
  return reading(kv, (tx) => {
    // Copy the packs into one array. The range ends at the first entry of the pack that follows them.
    const packs = new Uint8Array(packsMax * INLINE_VALUE_BYTES_MAX)
    let end = 0
    let row = tx.seek(PACKS, from)
    for (let count = 0; row !== undefined && count < packsMax; count++, row = tx.next(PACKS)) {
      packs.set(row.value, end)
      end += row.value.length
    }
    const following = row && unpack(row.value)[0]
    const to = following ? keyOf(following) : END_KEY

    // Drop the entries before `from`, because the first pack may begin earlier.
    const entries = unpack(packs.subarray(0, end))
    const start = splitKey(from)
    const firstWanted = entries.findIndex((entry) => compareEntries(entry, start) >= 0)
    entries.splice(0, firstWanted)

    const overlay: Parameters<typeof applyOverlay>[0] = {
      get: (table, key) => tx.get(overlayTable(table), key),
      seek: (table, key) => tx.seek(overlayTable(table), key),
      next: (table) => tx.next(overlayTable(table)),
    }
    return applyOverlay(overlay, { from, to, entries }, OVERLAY_ROWS_MAX)
  })
}

/**
 * Removes packs whose entries are all below `key`, once they have been moved to the synced state. One call
 * removes at most 16 times `PACKS_MAX`.
 */
export function releaseStagedBelow(kv: KeyValue, key: Uint8Array): void {
  kv.write((tx) => removePacks(tx, { from: FIRST_KEY, to: key, countMax: 16 * PACKS_MAX }), 'reserve')
}

/** Removes the staged state. It writes nothing if there is none. */
export function discardStagedState(kv: KeyValue): void {
  if (reading(kv, readStagedMarker).readAt === undefined) return

  kv.write((tx) => {
    for (const table of [CHECK, RANGES, PACKS, ...Object.values(OVERLAY_TABLES)] as const) tx.clear(table)
  }, 'reserve')
}

/** Returns the disk space of the staged state that the synced state will reuse. */
export function stagedBytes(kv: KeyValue): number {
  return kv.bytes(PACKS)
}

/** Removes up to `countMax` packs whose last keys are from `from` (inclusive) to `to` (exclusive). */
function removePacks(
  tx: WriteTx,
  { from, to, countMax }: Pick<Range, 'from' | 'to'> & { readonly countMax: number },
): void {
  const keys: Uint8Array[] = []
  let row = tx.seek(PACKS, from)
  for (; row !== undefined && keys.length < countMax && compareBytes(row.key, to) < 0; row = tx.next(PACKS))
    keys.push(row.key.slice())

  for (const key of keys) tx.remove(PACKS, key)
}

/** Maps a table of the overlay to the table that replaces it in the staged state. */
function overlayTable(table: Table): Table {
  return table === 'cleared' ? OVERLAY_TABLES.cleared : OVERLAY_TABLES.changes
}

function putCheck(tx: WriteTx, check: StagedCheck): void {
  replaceParts(tx, CHECK, CHECK_KEY, utf8(JSON.stringify(check)))
}

function parse<T>(row: Uint8Array | undefined): T | undefined {
  return row && (JSON.parse(fromUtf8(row)) as T)
}
