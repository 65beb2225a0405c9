/**
 * Loads a *dump*, an export of a node's state in three tables, into a separate *staging* database, and
 * computes its state root. That database has the format in which state sync stores its download. No replica
 * reads it until the root has been matched to a header (import-source.ts).
 *
 * The bytecode is stored first. Accounts and slots (*entries*) are then merged in key order and appended in
 * ranges. After each write, the position in each table is recorded, so a killed import repeats at most one
 * range.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { decodeRlp, encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { rlpList, rlpNumber, rlpOf } from '#ethereum/chain/codec/rlp-fields.ts'
import { toHex, utf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { type KeyValue, reading } from '#base/io/storage/key-value.ts'
import { computeStateRoot, type StateRoot } from '#store/trie/compute-root.ts'
import {
  compareEntries,
  END_KEY,
  type Entry,
  FIRST_KEY,
  fractionBelow,
  isEnd,
  keyOf,
  type Range,
  splitKey,
} from '#store/base-state/entries.ts'
import { applyOverlay, clearOverlay } from '#store/base-state/local-layer.ts'
import { readSyncMarker, type StateSyncMarker } from '#store/base-state/sync-marker.ts'
import { addCodes, addRange, hasCode, readRange, resetSyncedState } from '#store/base-state/synced-state.ts'
import { malformed } from './dump-file.ts'
import {
  decodeAccountRow,
  decodeCodeRow,
  decodeSlotRow,
  type Dump,
  DUMP_TABLES,
  type DumpTable,
  TableReader,
} from './dump-tables.ts'

/** Accounts and slots in one transaction. */
const RANGE_ENTRIES = 16_384
/**
 * The packs (database rows of consecutive entries) that are read at once while the state root is computed.
 */
const PACKS_AT_ONCE = 256
const POSITIONS_KEY = utf8('dump positions')
const ROOT_KEY = utf8('dump root')
/**
 * Until the dump's block is known, the database's progress row (the sync marker) names this block, which is
 * on no chain.
 */
const NO_BLOCK = { number: 0, hash: toHex(FIRST_KEY) as BlockHash }

export interface StagingDeps {
  readonly staging: KeyValue
  /** Called before each write and during verification, with the share of that phase that is done. It may throw. */
  readonly onProgress: (phase: 'reading' | 'verifying', share: number) => void
  /** Smaller steps than the default, for tests. */
  readonly steps?: { readonly pieceBytes: number; readonly rangeEntries: number }
}

/** Empties the staging database for a new dump. */
export function resetStaging(staging: KeyValue): void {
  resetSyncedState(staging, NO_BLOCK)
}

/**
 * Stages a dump, or the rest of it if `staging` holds its beginning, and returns its state root.
 *
 * @throws Fault state-import/malformed; state-import/mismatch if a code is wrong or missing, or a slot has no
 *   account
 */
export async function stageDump(dump: Dump, deps: StagingDeps): Promise<StateRoot> {
  const { staging } = deps
  const marker = reading(staging, readSyncMarker) ?? resetSyncedState(staging, NO_BLOCK)
  if (!isEnd(marker.next)) await copyTables(dump, marker, deps)

  // Drop the corrections of an earlier run (match-dump.ts), because the root is that of the dump alone.
  clearOverlay(staging)

  // Reuse the root if an earlier run has computed it.
  const known = reading(staging, (tx) => tx.get('meta', ROOT_KEY)?.slice())
  if (known !== undefined) {
    const [root, accounts, slots] = rlpList(decodeRlp(known), 'the root of a dump')
    return {
      kind: 'root',
      root: root as Uint8Array,
      accounts: rlpNumber(accounts, 'accounts'),
      slots: rlpNumber(slots, 'slots'),
    }
  }

  const result = computeStateRoot(stagedEntries(deps), (hash) => reading(staging, (tx) => hasCode(tx, hash)))
  if (result.kind === 'differs')
    throw new Fault(
      'state-import/mismatch',
      `the dump is incomplete: it lacks ${result.what} (${result.expected}). Write all three tables again from one copy of the database, with a --len that exceeds their number of rows`,
    )

  const { root, accounts, slots } = result
  staging.write((tx) => tx.put('meta', ROOT_KEY, encodeRlp([root, rlpOf(accounts), rlpOf(slots)])))
  return result
}

/** Copies the three tables into the staging database, from the positions that an interrupted run has recorded. */
async function copyTables(
  dump: Dump,
  { next }: StateSyncMarker,
  { staging, onProgress, steps }: StagingDeps,
): Promise<void> {
  const stored = reading(staging, (tx) => tx.get('meta', POSITIONS_KEY)?.slice())
  const positions =
    stored && rlpList(decodeRlp(stored), 'positions').map((one) => rlpNumber(one, 'a position'))
  const start = (table: DumpTable) => ({
    position: positions?.[DUMP_TABLES.indexOf(table)] ?? 0,
    pieceBytes: steps?.pieceBytes,
  })
  const readers = {
    HashedAccounts: new TableReader(dump.HashedAccounts, decodeAccountRow, start('HashedAccounts')),
    HashedStorages: new TableReader(dump.HashedStorages, decodeSlotRow, start('HashedStorages')),
    Bytecodes: new TableReader(dump.Bytecodes, decodeCodeRow, start('Bytecodes')),
  }
  const { HashedAccounts: accounts, HashedStorages: slots, Bytecodes: codes } = readers

  const size = DUMP_TABLES.flatMap((table) => dump[table]).reduce((sum, file) => sum + file.size, 0)
  const commit = (write: () => void): void => {
    onProgress('reading', (accounts.position + slots.position + codes.position) / Math.max(1, size))
    write()
    const reached = DUMP_TABLES.map((table) => rlpOf(readers[table].position))
    staging.write((tx) => tx.put('meta', POSITIONS_KEY, encodeRlp(reached)))
  }

  while ((await codes.refill()) !== undefined) commit(() => addCodes(staging, codes.rows))

  // Merge accounts and slots in key order, and append them in ranges.
  const resumeAt = splitKey(next)
  let from = next
  let entries: Entry[] = []
  const append = (to: Uint8Array): void => {
    commit(() => addRange(staging, { from, to, entries }, { readAt: NO_BLOCK, secondsLeft: 0 }))
    from = to
    entries = []
  }

  for (let last: Entry | undefined; ;) {
    const account = accounts.rows.at(-1) ?? (await accounts.refill())
    const slot = slots.rows.at(-1) ?? (await slots.refill())
    const isSlotFirst = slot !== undefined && (account === undefined || compareEntries(slot, account) < 0)
    const entry = (isSlotFirst ? slots : accounts).rows.pop()
    if (entry === undefined) return append(END_KEY)

    if (last !== undefined && compareEntries(last, entry) >= 0)
      throw malformed(
        { name: isSlotFirst ? 'HashedStorages' : 'HashedAccounts' },
        `its keys are not in ascending order at ${toHex(keyOf(entry))}`,
      )
    last = entry

    // Skip zero slots, and the entries that an interrupted run has already appended.
    if (entry.value.length === 0 || compareEntries(entry, resumeAt) < 0) continue
    if (entries.length >= (steps?.rangeEntries ?? RANGE_ENTRIES)) append(keyOf(entry))
    entries.push(entry)
  }
}

/** Yields all staged entries in key order, and reports the progress of verification. */
export function* stagedEntries({ staging, onProgress }: StagingDeps): Generator<Entry> {
  for (let from = FIRST_KEY; !isEnd(from);) {
    onProgress('verifying', fractionBelow(from))
    const range = readDumpRange(staging, { from, packsMax: PACKS_AT_ONCE })
    yield* range.entries
    from = range.to
  }
}

/** Reads a range of a staged dump, with any corrections (match-dump.ts). */
export function readDumpRange(
  staging: Pick<KeyValue, 'read'>,
  wanted: Parameters<typeof readRange>[1],
): Range {
  const range = readRange(staging, wanted)
  return reading(staging, (tx) => applyOverlay(tx, range, RANGE_ENTRIES))
}
