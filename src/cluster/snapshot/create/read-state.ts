/**
 * Reads the full state of a running store at one block, ordered by hashed key.
 *
 * That state is the store's own rows (its local layer), which blocks have written, on top of its base state.
 * The base state comes from a snapshot or from state sync, and a store that started at genesis has none. The
 * own rows are first copied to a scratch database, so that only that step needs the block's state history.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { compareBytes, concatBytes, fromHex, type Hex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { type KeyValue, reading, type Row } from '#base/io/storage/key-value.ts'
import type { Repository } from '#cluster/snapshot/repository/repository.ts'
import { type ProgressCallback, withProgress } from '#cluster/snapshot/repository/verify.ts'
import { readPacks, decodeRange } from '#store/base-state/synced-state.ts'
import { readSyncMarker } from '#store/base-state/sync-marker.ts'
import {
  afterAccount,
  END_KEY,
  FIRST_KEY,
  HASH_BYTES,
  isEnd,
  keyOf,
  fractionBelow,
  splitKey,
} from '#store/base-state/entries.ts'
import {
  clearedInOverlay,
  clearOverlay,
  FIRST_ROW,
  OVERLAY,
  putOverlay,
} from '#store/base-state/local-layer.ts'
import { codeKey, kindOf } from '#store/chunks/keys.ts'
import type { ChunkReader } from '#store/chunks/lookup.ts'
import { mergeLayers, rowsAfter, type SortedRows, withoutRemoved } from '#store/chunks/sorted-rows.ts'
import { getParts } from '#store/parts.ts'
import { withPreimage } from '#store/preimages.ts'
import { Tag } from '#store/rows/rows.ts'
import type { StoreView } from '#store/store-view.ts'
import { storeMoved, type PinnedBlock } from './pinned-block.ts'

/**
 * How much is read at a time: rows, packs (groups of entries that state sync has copied), codes, and pages of
 * a chunk.
 */
const ROWS_MAX = 4_096
const PACKS_MAX = 128
const CODES_MAX = 64
const PAGES_MAX = 4
/** The fraction of rows that are accounts, as on mainnet. Used only to estimate progress. */
const ACCOUNTS_SHARE = 0.25

type Reads = Pick<KeyValue, 'read'>

export interface StateDeps {
  /** The tables of the store. */
  readonly kv: Reads
  /** The database into which state sync has copied the state, if there is one. */
  readonly copy: Reads | undefined
  /** Holds the snapshot that the store is based on. */
  readonly base: Repository
  /** A temporary database that receives the store's own rows in its table `OVERLAY`, sorted by hashed key. */
  readonly scratch: KeyValue
  readonly step: ProgressCallback
  readonly rowsMax?: number
}

/** The state of a store at one block. Each method streams rows in order of hashed keys, and can be called repeatedly. */
export interface StoreState {
  /** The snapshot on which the store is based. */
  readonly baseId: string | undefined
  /**
   * A block number such that every key that has changed since that block is in `ownRows`. Infinity if there
   * is no such block. An unfinished snapshot can be continued only if it was begun at this block or later.
   */
  readonly unchangedSince: number
  /** Streams the full state, from above the key `after`. */
  rows(after?: Hex): SortedRows
  /** Streams the store's own rows and code. An empty value is a deletion. */
  ownRows(): SortedRows
  /**
   * Streams the changes from the store's base snapshot to this state.
   * The base is read only to look up code and the slots of cleared accounts, so a row may
   * repeat the value that the base already has.
   * @throws Fault snapshot/damaged if the replica lacks a chunk
   */
  changes(base: ChunkReader): Promise<SortedRows>
}

/**
 * Copies the store's own rows at block `number` into the scratch database, and returns the streams of the
 * state at that block. After that, the store may prune the block's history.
 *
 * @param read runs a function on a view of the store, and throws if the block is no longer valid
 * @throws Fault snapshot/*
 */
export async function readState(
  number: number,
  read: PinnedBlock['read'],
  deps: StateDeps,
): Promise<StoreState> {
  const { kv, copy, base, scratch } = deps
  const { mark, hasPartialState } = read((view) => ({
    mark: view.baseMarker(),
    hasPartialState: view.hasPartialState,
  }))
  const layers = mark && (await base.manifest(mark.id)).layers

  // Abort any read once the store has pruned the block's state, or has moved to another base. After such a
  // rebase, a background *sweep* deletes the own rows whose values the new snapshot also has. The remaining
  // rows and the base then give the right state only from block `sweptAt` on.
  const readKept: PinnedBlock['read'] = (use) =>
    read((view) => {
      if (view.historyFrom > number) throw storeMoved(`replica has pruned the state of block ${number}`)
      const now = view.baseMarker()
      if (now?.id !== mark?.id || (now?.sweptAt ?? 0) > number)
        throw storeMoved('replica has rebased onto another snapshot')
      return use(view)
    })

  await copyLocalLayer({ number, hasPartialState }, readKept, deps)
  if (!hasPartialState) await addPreimages(readKept, deps)

  // The state beneath the store's own rows comes from its base snapshot, or else from state sync. A store has
  // *partial state* if it started at a recent block. One that started at genesis has nothing beneath.
  const below = (after: Hex, from: Uint8Array): SortedRows[] => {
    if (layers !== undefined) return [base.state(layers, after)]
    return hasPartialState && copy ? [syncedRows(copy, from), codesIn(copy, from)] : []
  }

  return {
    baseId: mark?.id,
    // The own rows have every change since the latest of three blocks:
    // - `sweptAt`, because the sweep may have deleted the rows of older changes. Without a base snapshot, the
    // rows go back to the store's start block.
    // - `lastClearedAt`, the last block that may have cleared an account's storage, because the slots that
    // this deletes from the base state get no rows.
    // - `repairedAt`, the head when the state was last found to mismatch its root, or to match it again,
    // because any older state may be wrong.
    // A store that started at genesis has no such block, because it keeps no row for a deleted key.
    unchangedSince: readKept((view) =>
      hasPartialState
        ? Math.max(view.baseMarker()?.sweptAt ?? view.first().number, view.lastClearedAt, view.repairedAt)
        : Number.POSITIVE_INFINITY,
    ),
    rows(after = '0x') {
      const from = after === '0x' ? FIRST_KEY : fromHex(after).slice(0, HASH_BYTES)
      const baseRows = withoutCleared(mergeLayers(below(after, from)), scratch)
      return rowsAfter(
        after,
        withoutRemoved(mergeLayers([baseRows, sortedRows(scratch, from), codesIn(kv, from)])),
      )
    },
    ownRows: () => mergeLayers([sortedRows(scratch), codesIn(kv)]),
    async changes(chunks) {
      // List the code that the base lacks, because the store also keeps code that the base has.
      const keys: Uint8Array[] = []
      for await (const rows of withProgress('listing new code', codesIn(kv), deps.step)) {
        for (const { key } of rows) {
          const code = chunks(key) ?? failOnMissingChunk()
          if (code.length === 0) keys.push(key)
        }
      }

      return mergeLayers([clearedSlots(scratch, chunks), sortedRows(scratch), codesAt(kv, keys)])
    },
  }
}

/** Copies the store's own rows, with their values at block `number`, into the scratch database. */
async function copyLocalLayer(
  { number, hasPartialState }: { readonly number: number; readonly hasPartialState: boolean },
  read: PinnedBlock['read'],
  { scratch, step, rowsMax = ROWS_MAX }: StateDeps,
): Promise<void> {
  /** The later blocks whose changed keys have been copied. */
  const seen = new Set<BlockHash | undefined>()
  const nextRows = (view: StoreView, from: Uint8Array): ReturnType<StoreView['localRows']> => {
    // A store that started at genesis drops the row of a key that a block after `number` deletes. To find
    // such keys, first copy all keys that those blocks have changed, starting at the oldest block that has
    // not been seen yet.
    let later = view.heads.head.number + 1
    if (!hasPartialState) {
      while (later - 1 > number && !seen.has(view.hashAt(later - 1))) later--
    }
    let rows: Row[] = []
    for (; later <= view.heads.head.number; later++) {
      if (rows.length >= ROWS_MAX) return { rows, next: from }
      seen.add(view.hashAt(later))
      const { keys } = view.changedBy(later)
      rows = rows.concat(keys.map((key) => ({ key, value: view.valueAt(number, key) as Uint8Array })))
    }

    const local = view.localRows(number, { from, rowsMax })
    return { rows: rows.concat(local.rows), next: local.next }
  }

  clearOverlay(scratch)
  for (let next: Uint8Array | undefined = FIRST_ROW; next !== undefined;) {
    const from: Uint8Array = next
    await step("reading the replica's state", progressAt(from))

    const page = read((view) => nextRows(view, from))
    for (let at = 0; at < page.rows.length; at += ROWS_MAX)
      scratch.write((tx) => putOverlay(tx, page.rows.slice(at, at + ROWS_MAX)))
    next = page.next
  }
}

/**
 * Estimates the fraction of the store's rows that precede a key. The key's first byte is a tag for its kind:
 * the few markers of cleared storage come first, then accounts, then slots.
 */
function progressAt(key: Uint8Array): number {
  if (key[0] === Tag.cleared) return 0

  const share = fractionBelow(key.slice(1))
  return key[0] === Tag.slot ? ACCOUNTS_SHARE + (1 - ACCOUNTS_SHARE) * share : ACCOUNTS_SHARE * share
}

/**
 * Puts each slot's plain (unhashed) key in front of its value in the scratch database, where the store has
 * that key.
 */
async function addPreimages(
  read: PinnedBlock['read'],
  { scratch, step, rowsMax = ROWS_MAX }: StateDeps,
): Promise<void> {
  for (let next: Uint8Array | undefined = FIRST_KEY; next !== undefined;) {
    const from: Uint8Array = next
    await step('reading the keys of slots', fractionBelow(from))

    // Read one slot more than a batch, which is where the next batch starts.
    const slots = read((view) => view.plainSlots({ from, to: END_KEY, count: rowsMax + 1 }))
    next = slots.splice(rowsMax)[0]

    scratch.write((tx) => {
      for (const { account, slot } of slots.map(splitKey)) {
        const key = concatBytes(account, keccak256(slot))
        const value = tx.get(OVERLAY, key)
        if (value?.length) tx.put(OVERLAY, key, withPreimage(value, slot))
      }
    })
  }
}

/** Drops the slots of the accounts whose storage the local layer has cleared. */
async function* withoutCleared(stream: SortedRows, scratch: Reads): SortedRows {
  for await (const rows of stream)
    yield reading(scratch, (tx) => {
      const isCleared = clearedInOverlay(tx)
      return rows.filter(({ key }) => kindOf(key) !== 'slot' || !isCleared(key))
    })
}

/**
 * For each account whose storage has been cleared, streams a deletion of every slot that it has in the base
 * snapshot.
 */
function* clearedSlots(scratch: Reads, base: ChunkReader): SortedRows {
  const clearedFrom = (key: Uint8Array) => reading(scratch, (tx) => tx.seek('cleared', key)?.key.slice())
  for (let account = clearedFrom(FIRST_KEY); account; account = clearedFrom(afterAccount(account))) {
    const end = afterAccount(account)
    for (let from: Uint8Array | undefined = account; from && compareBytes(from, end) < 0;) {
      const { rows, to }: NonNullable<ReturnType<ChunkReader['range']>> =
        base.range(from, PAGES_MAX) ?? failOnMissingChunk()
      const slots = rows.filter(({ key }) => kindOf(key) === 'slot' && compareBytes(key, end) < 0)
      yield slots.map(({ key }) => ({ key, value: new Uint8Array(0) }))
      from = to
    }
  }
}

/** Streams the code with the given keys. */
function* codesAt(kv: Reads, keys: readonly Uint8Array[]): SortedRows {
  for (const key of keys)
    yield reading(kv, (tx) => [
      { key, value: getParts(tx, 'code', key.subarray(0, HASH_BYTES)) as Uint8Array },
    ])
}

function failOnMissingChunk(): never {
  throw new Fault('snapshot/damaged', "a chunk of the replica's snapshot is missing or damaged")
}

/** Streams the rows of the scratch database, from the key `first` on. */
function* sortedRows(scratch: Reads, first = FIRST_KEY): SortedRows {
  for (let from: Uint8Array | undefined = first; from !== undefined;)
    yield reading(scratch, (tx) => {
      const rows: Row[] = []
      let row = tx.seek(OVERLAY, from as Uint8Array)
      for (; row && rows.length < ROWS_MAX; row = tx.next(OVERLAY))
        rows.push({ key: row.key.slice(), value: row.value.slice() })
      from = row?.key.slice()
      return rows
    })
}

/** Streams the rows that state sync has copied, from the key `first` on. */
function* syncedRows(copy: Reads, first: Uint8Array): SortedRows {
  for (let from = first; !isEnd(from);) {
    const packed = reading(copy, (tx) => {
      // The marker's `next` is the key at which state sync continues, so the copy is complete only if that is
      // the end.
      const mark = readSyncMarker(tx)
      if (mark === undefined || !isEnd(mark.next)) throw storeMoved('replica has restarted state sync')
      return readPacks(tx, mark, { from, packsMax: PACKS_MAX })
    })
    yield decodeRange(packed, from).entries.map((entry) => ({ key: keyOf(entry), value: entry.value }))
    from = packed.to
  }
}

/** Streams all bytecode. Code is never deleted, so this includes that of later blocks. */
function* codesIn(kv: Reads, first = FIRST_KEY): SortedRows {
  for (let from: Uint8Array | undefined = first; from !== undefined;)
    yield reading(kv, (tx) => {
      const rows: Row[] = []
      while (from !== undefined && rows.length < CODES_MAX) {
        const hash: Uint8Array | undefined = tx.seek('code', from)?.key.slice(0, HASH_BYTES)
        if (hash) rows.push({ key: codeKey(hash), value: getParts(tx, 'code', hash) as Uint8Array })
        // Continue above all rows of this code. Long code is stored in several parts, whose keys begin with
        // its hash.
        from = hash && concatBytes(hash, Uint8Array.of(0xff))
      }
      return rows
    })
}
