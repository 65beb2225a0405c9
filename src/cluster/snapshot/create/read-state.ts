/**
 * Reads the full state of a running store at one block, ordered by hashed key. The store's own rows are
 * first copied to a scratch database, so that only that step needs the block's state history.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { concatBytes } from '#base/lib/bytes.ts'
import { type KeyValue, reading, type Row } from '#base/io/storage/key-value.ts'
import type { Repository } from '#cluster/snapshot/repository/repository.ts'
import type { ProgressCallback } from '#cluster/snapshot/repository/verify.ts'
import { readPacks, decodeRange } from '#store/base-state/synced-state.ts'
import { readSyncMarker } from '#store/base-state/sync-marker.ts'
import {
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
import { mergeLayers, type SortedRows, withoutRemoved } from '#store/chunks/sorted-rows.ts'
import { getParts } from '#store/parts.ts'
import { withPreimage } from '#store/preimages.ts'
import { Tag } from '#store/rows/rows.ts'
import type { StoreView } from '#store/store-view.ts'
import { storeMoved, type PinnedBlock } from './pinned-block.ts'

/** Rows read per transaction of the replica's store. */
const ROWS_MAX = 4_096
const [PACKS_MAX, CODES_MAX] = [128, 64]
/** The fraction of rows that are accounts, as on mainnet. Used only to estimate progress. */
const ACCOUNTS_SHARE = 0.25

type Reads = Pick<KeyValue, 'read'>

export interface StateDeps {
  /** The tables of the store. */
  readonly kv: Reads
  readonly copy: Reads | undefined
  /** Holds the snapshot that the store is based on. */
  readonly base: Repository
  readonly scratch: KeyValue
  readonly step: ProgressCallback
  readonly rowsMax?: number
}

/**
 * Copies the store's own rows at block `number` into the scratch database. After that, the store may prune the
 * block's history.
 *
 * @returns a function that streams the full state in order of hashed keys, and can be called repeatedly
 * @throws Fault snapshot/*
 */
export async function readState(
  number: number,
  read: PinnedBlock['read'],
  deps: StateDeps,
): Promise<() => SortedRows> {
  const { kv, copy, base, scratch } = deps
  const { mark, hasPartialState } = read((view) => ({
    mark: view.baseMarker(),
    hasPartialState: view.hasPartialState,
  }))
  const layers = mark && (await base.manifest(mark.id)).layers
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
  const below = (): SortedRows[] => {
    if (layers !== undefined) return layers.map((run) => base.rows(run))
    return hasPartialState && copy ? [syncedRows(copy), codesIn(copy)] : []
  }
  return () => {
    const baseRows = withoutCleared(mergeLayers(below()), scratch)
    return withoutRemoved(mergeLayers([baseRows, sortedRows(scratch), codesIn(kv)]))
  }
}

async function copyLocalLayer(
  { number, hasPartialState }: { readonly number: number; readonly hasPartialState: boolean },
  read: PinnedBlock['read'],
  { scratch, step, rowsMax = ROWS_MAX }: StateDeps,
): Promise<void> {
  const seen = new Set<BlockHash | undefined>()
  // A full-state store drops the row of a key that a later block deletes. That block's change list still has
  // the key.
  const nextRows = (view: StoreView, from: Uint8Array): ReturnType<StoreView['localRows']> => {
    let later = view.heads.head.number + 1
    while (!hasPartialState && later - 1 > number && !seen.has(view.hashAt(later - 1))) later--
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
  for (let next: Uint8Array | undefined = FIRST_ROW; next !== undefined; ) {
    const from: Uint8Array = next
    const share = from[0] === Tag.cleared ? 0 : fractionBelow(from.slice(1))
    await step(
      "reading the replica's state",
      from[0] === Tag.slot ? ACCOUNTS_SHARE + (1 - ACCOUNTS_SHARE) * share : ACCOUNTS_SHARE * share,
    )
    const page = read((view) => nextRows(view, from))
    for (let at = 0; at < page.rows.length; at += ROWS_MAX)
      scratch.write((tx) => putOverlay(tx, page.rows.slice(at, at + ROWS_MAX)))
    next = page.next
  }
}

/** Puts the plain key in front of each slot's value, where the store has it. */
async function addPreimages(
  read: PinnedBlock['read'],
  { scratch, step, rowsMax = ROWS_MAX }: StateDeps,
): Promise<void> {
  for (let next: Uint8Array | undefined = FIRST_KEY; next !== undefined; ) {
    const from: Uint8Array = next
    await step('reading the keys of slots', fractionBelow(from))
    const slots = read((view) => view.plainSlots({ from, to: END_KEY, count: rowsMax + 1 }))
    ;[next] = slots.splice(rowsMax)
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

function* sortedRows(scratch: Reads): SortedRows {
  for (let from: Uint8Array | undefined = FIRST_KEY; from !== undefined; )
    yield reading(scratch, (tx) => {
      const rows: Row[] = []
      let row = tx.seek(OVERLAY, from as Uint8Array)
      for (; row && rows.length < ROWS_MAX; row = tx.next(OVERLAY))
        rows.push({ key: row.key.slice(), value: row.value.slice() })
      from = row?.key.slice()
      return rows
    })
}

function* syncedRows(copy: Reads): SortedRows {
  for (let from = FIRST_KEY; !isEnd(from); ) {
    const packed = reading(copy, (tx) => {
      const mark = readSyncMarker(tx)
      if (mark === undefined || !isEnd(mark.next)) throw storeMoved('replica has restarted state sync')
      return readPacks(tx, mark, { from, packsMax: PACKS_MAX })
    })
    yield decodeRange(packed, from).entries.map((entry) => ({ key: keyOf(entry), value: entry.value }))
    from = packed.to
  }
}

/** Streams all bytecode. Code is never deleted, so this includes that of later blocks. */
function* codesIn(kv: Reads): SortedRows {
  for (let from: Uint8Array | undefined = FIRST_KEY; from !== undefined; )
    yield reading(kv, (tx) => {
      const rows: Row[] = []
      while (from !== undefined && rows.length < CODES_MAX) {
        const hash: Uint8Array | undefined = tx.seek('code', from)?.key.slice(0, HASH_BYTES)
        if (hash) rows.push({ key: codeKey(hash), value: getParts(tx, 'code', hash) as Uint8Array })
        from = hash && concatBytes(hash, Uint8Array.of(0xff))
      }
      return rows
    })
}
