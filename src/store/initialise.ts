/**
 * Initialises a store from a genesis state, or at a start block. In the second case it is a *partial-state*
 * store, which does not receive that block's state. This file also *restarts* such a store: it discards the
 * store's state and begins again at a newer block, after which *backfill* fetches the older blocks.
 *
 * A genesis state may be too large for one transaction. A marker is therefore written first, and the store's
 * *identity*, the row that names its cluster, chain and feed, last. A store that still has the marker is
 * cleared and initialised again, and a store without an identity is never read.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { type Block, refOf } from '#ethereum/chain/block/frame.ts'
import type { Genesis } from '#ethereum/chain/fork/genesis.ts'
import { assert } from '#base/lib/assert.ts'
import { bigintTo, toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Compressor } from '#base/io/compress.ts'
import { type KeyValue, reading, TABLES, type WriteTx } from '#base/io/storage/key-value.ts'
import { REPAIR_KEY } from './base-state/repair-marker.ts'
import { removeRootCheckMarker } from './base-state/root-check-marker.ts'
import { VERIFIED_KEY } from './base-state/verified.ts'
import { emptyTables } from './base-state/empty-tables.ts'
import { transientAccountKey, transientSlotKey } from './base-state/hashed-keys.ts'
import { putBlock, putHash, putHeader, readHeader, sinkInto } from './rows/chain-rows.ts'
import type { FeedCursor, StoreStartBlock, StoreIdentity } from './identity.ts'
import {
  FORKS_KEY,
  INITIALISING_KEY,
  markInitialising,
  putHasPartialState,
  putIdentity,
  putMachine,
  putRestart,
  putStatus,
  readHasPartialState,
  readIdentity,
  readRestart,
  readStatus,
  removeRestart,
  type Status,
  mergedTo,
  NO_DIFF_LAYERS,
} from './meta.ts'
import { DiffLayerCache } from './diff-layers/diff-layers.ts'
import { removeValues } from './diff-layers/diff-layer.ts'
import { putParts, replaceParts } from './parts.ts'
import { PreimageWriter } from './preimages.ts'
import { CHAIN_TABLES, readRetained, retainBlocks, settleRetained } from './retained-blocks.ts'
import { encodeAccount, encodeSlot } from './rows/rows.ts'
import { stateRootOf } from './trie/block-trie.ts'
import { TrieBuilder } from './trie/build.ts'
import { NOT_WIDENED } from './history/segments.ts'
import { BASE_KEY } from './chunks/base-marker.ts'
import type { JoinPoint } from './base-state/join-point.ts'

/** Maximum rows per transaction, because LMDB's list of dirty pages is bounded. */
const ROWS_MAX = 30_000
/** Maximum contracts per transaction. It is lower, because each takes several rows. */
const CODES_MAX = 1_000
const HASH_BYTES = 32
/** The tables that hold the state and its history. */
export const STATE_TABLES = TABLES.filter((table) => ![...CHAIN_TABLES, 'meta', 'side'].includes(table))

/** Empties the store and writes its first block: a genesis with its state, or a start block without one. */
export function initialiseStore(
  kv: KeyValue,
  identity: StoreIdentity,
  start: Genesis | StoreStartBlock,
  options: { readonly compress: Compressor; readonly trie: boolean },
): void {
  emptyStore(kv)
  if ('accounts' in start) writeGenesis(kv, identity, start, options)
  else kv.write((tx) => initialiseAtStartBlock(tx, identity, start))
}

/**
 * Initialises a partial-state store at its start block. Full blocks are stored only from the next block on,
 * because the start block's body is not on the feed.
 */
export function initialiseAtStartBlock(tx: WriteTx, identity: StoreIdentity, start: StoreStartBlock): void {
  putFirstBlock(tx, start)
  putStatus(tx, statusAtStartBlock(start))
  if (start.joined !== undefined) putFeedCursor(tx, start.joined)
  putHasPartialState(tx)
  putIdentity(tx, identity)
  tx.remove('meta', INITIALISING_KEY)
}

/** Stores the feed position, fork-choice state, finality, forks and side-chain rows of a join point. */
export function putFeedCursor(tx: WriteTx, cursor: FeedCursor): void {
  const status = readStatus(tx)
  const { position, machine, finality, side, forks, verified = status.heads.verified } = cursor
  putStatus(tx, {
    ...status,
    position,
    heads: { ...status.heads, safe: finality.safe, finalized: finality.finalized, verified },
  })

  putMachine(tx, machine)
  if (forks !== undefined) replaceParts(tx, 'meta', FORKS_KEY, forks)
  for (const { key, value } of side) tx.put('side', key, value)
}

/** Stores the header of the start block, and the hashes of its ancestors. */
function putFirstBlock(tx: WriteTx, { header, hashesBelow, joined }: StoreStartBlock): void {
  const count = hashesBelow.length / HASH_BYTES
  assert(count <= header.number, 'the start block must not have more ancestor hashes than ancestors')

  // Do not overwrite the row of a block that was kept across a restart, because it also has the transaction
  // hashes.
  const retained = readRetained(tx)
  for (let i = 0; i < count; i++) {
    const number = header.number - count + i
    const isRetained = retained.some(({ from, to }) => from <= number && number <= to)
    if (!isRetained) putHash(tx, number, hashesBelow.subarray(HASH_BYTES * i, HASH_BYTES * (i + 1)))
  }

  // Note beside the header if the master had no trusted rules for the start block.
  const annex = joined?.isWithoutRules ? { withoutRules: true, hasUnknownParts: false } : undefined
  putHeader(sinkInto(tx), header, { annex })
}

function statusAtStartBlock({ header }: StoreStartBlock): Status {
  return { ...firstStatus(refOf(header)), chainFrom: header.number + 1 }
}

/**
 * Invalidates the store's contents within the caller's transaction, and resets `status` to that of a new
 * store at `start`. {@link finishRestart} completes the restart.
 *
 * @param blockHistory how many blocks backfill will store, from `start` down. If that reaches the blocks that
 * the store has now, they are kept, so that backfill need not fetch them again.
 */
export function restartAt(
  tx: WriteTx,
  status: Status,
  { start, blockHistory }: { readonly start: StoreStartBlock; readonly blockHistory: number },
): void {
  const oldestWanted = blockHistory > 0 ? start.header.number + 1 - blockHistory : Number.POSITIVE_INFINITY
  retainBlocks(tx, status, oldestWanted)

  forgetState(tx, status, { ...statusAtStartBlock(start), position: status.position })

  // Keep the store from being served until `finishRestart` has run.
  status.catchingUpTo = start.header.number
  putRestart(tx, start)
}

/** Deletes the state and its history but keeps the blocks, and makes the head the store's start block. */
export function dropState(tx: WriteTx, status: Status): void {
  const { heads, position, indexed, hasPrunedBlocks, healingTo } = status

  // Make the head the start block, and count the stored blocks up to it as if they had been backfilled. The
  // oldest stored block, which is `chainFrom - olderBlocks`, thus stays the same.
  const chainFrom = heads.head.number + 1
  const olderBlocks = status.olderBlocks + chainFrom - status.chainFrom
  const kept = { heads, position, indexed, hasPrunedBlocks, healingTo, chainFrom, olderBlocks }

  forgetState(tx, status, { ...firstStatus(heads.head), ...kept })
  for (const table of STATE_TABLES) tx.clear(table)
}

/** Replaces everything but the store's identity with a join point of the same feed. */
export function replaceWith(tx: WriteTx, status: Status, start: StoreStartBlock): void {
  const identity = readIdentity(tx)
  assert(identity !== undefined, 'only an initialised store is replaced')

  for (const table of TABLES) tx.clear(table)
  initialiseAtStartBlock(tx, identity, start)
  forgetState(tx, status, readStatus(tx))
}

/**
 * Removes what depends on the state tables: the recent blocks' unmerged changes (diff layers), and the rows
 * that name the base snapshot and record repairs and root checks. It then changes `status` to `next`, and increments the
 * count of undone blocks, which invalidates the caches of readers.
 */
function forgetState(tx: WriteTx, status: Status, next: Status): void {
  for (let block = status.heads.head.number; block > mergedTo(status); block--) removeValues(tx, block)
  const diffLayers = { ...NO_DIFF_LAYERS, undone: (status.diffLayers.undone + 1) >>> 0 }
  Object.assign(status, {
    ...next,
    sequence: status.sequence,
    diffLayers,
    windowFrom: undefined,
    sealed: undefined,
  })

  tx.remove('meta', BASE_KEY)
  tx.remove('meta', REPAIR_KEY)
  tx.remove('meta', VERIFIED_KEY)
  removeRootCheckMarker(tx)
}

/**
 * Clears a store that {@link restartAt} has invalidated, and writes its start block. Does nothing to any
 * other store.
 */
export function finishRestart(kv: KeyValue, compress: Compressor): void {
  const reader = kv.read()
  const start = readRestart(reader)
  reader.release()
  if (start === undefined) return

  settleRetained(kv, start, compress)

  // Empty all tables except `meta`. If blocks are kept across the restart, spare their tables too.
  emptyTables(kv, 'meta', reading(kv, readRetained).length > 0 ? CHAIN_TABLES : [])

  kv.write((tx) => {
    putFirstBlock(tx, start)
    const status = readStatus(tx)
    putStatus(tx, { ...status, sequence: status.sequence + 1, catchingUpTo: undefined })
    removeRestart(tx)
  })
}

/**
 * Moves a partial-state store to a later join point of its feed, after the feed has dropped records that the store
 * had not read. The store retains its blocks, as in {@link restartAt}. The feed position is written last, so an
 * interrupted attempt is repeated at the next start.
 *
 * @param deps.finish runs in the last transaction
 * @returns false, without a change, if the store has the full state, follows another feed, keeps another part
 * of the chain (`holds`), or is not behind `point`
 */
export function rejoinAt(
  kv: KeyValue,
  point: JoinPoint,
  { compress, finish }: { readonly compress: Compressor; readonly finish?: (tx: WriteTx) => void },
): boolean {
  const { feed, holds } = reading(kv, readIdentity) ?? {}
  if (feed !== point.identity.feed || holds !== point.identity.holds) return false
  if (!reading(kv, readHasPartialState)) return false

  const status = reading(kv, readStatus)
  if (status.position >= point.joined.position || status.chainFrom > point.header.number + 1) return false

  kv.write((tx) => {
    // Keep all blocks, unless the store holds only the state.
    restartAt(tx, status, { start: point, blockHistory: holds === 'state' ? 0 : Number.POSITIVE_INFINITY })
    putStatus(tx, status)
  })
  finishRestart(kv, compress)
  kv.write((tx) => {
    putFeedCursor(tx, point.joined)
    finish?.(tx)
  })
  return true
}

/** Writes the state and the block of a genesis in several transactions, and the identity last. */
function writeGenesis(
  kv: KeyValue,
  identity: StoreIdentity,
  genesis: Genesis,
  { compress, trie }: { readonly compress: Compressor; readonly trie: boolean },
): void {
  inChunks(kv, genesis.accounts, (tx, { address, after }) => {
    if (after === undefined) return
    const row = encodeAccount(bigintTo(after.nonce, 8), bigintTo(after.balance, 32), after.codeHash)
    tx.put('accounts', transientAccountKey(address), row)
  })
  inChunks(kv, genesis.slots, (tx, { address, key, value }) => {
    const row = encodeSlot(value)
    if (row.length > 0) new PreimageWriter(tx).putSlot(transientSlotKey(address, key), row, key)
  })
  inChunks(kv, genesis.codes, (tx, { hash, code }) => putParts(tx, 'code', hash, code), CODES_MAX)

  kv.write((tx) => {
    putBlock(sinkInto(tx), genesisBlock(genesis), compress)
    putStatus(tx, firstStatus(refOf(genesis.header)))
  })
  if (trie) buildFullTrie(kv)

  kv.write((tx) => {
    putIdentity(tx, identity)
    tx.remove('meta', INITIALISING_KEY)
  })
}

/** Returns the status of a new store whose only block is `head`. */
export function firstStatus(head: BlockRef): Status {
  return {
    sequence: 1,
    position: 0,
    historyFrom: head.number,
    chainFrom: head.number,
    olderBlocks: 0,
    hasPrunedBlocks: false,
    indexed: head.number,
    catchingUpTo: undefined,
    widening: NOT_WIDENED,
    diffLayers: NO_DIFF_LAYERS,
    tracksTrie: false,
    repairedAt: 0,
    lastClearedAt: 0,
    healingTo: 0,
    heads: { head, safe: head, finalized: head, verified: head },
  }
}

/**
 * Builds the trie of a store with the full state, or completes its build, and checks its root against the head.
 *
 * @throws Fault store/state-root
 */
export function buildFullTrie(kv: KeyValue): void {
  const builder = new TrieBuilder(kv, { cache: new DiffLayerCache(), sources: {} })
  if (builder.status().kind === 'none') builder.restart()
  if (builder.run().kind !== 'mismatch') return

  const { number } = reading(kv, readStatus).heads.head
  const expected = toHex(reading(kv, (tx) => readHeader(tx, number)?.stateRoot as Uint8Array))
  const computed = toHex(reading(kv, stateRootOf))
  throw new Fault(
    'store/state-root',
    reading(kv, readIdentity) === undefined
      ? `genesis state root mismatch (header has ${expected}, computed ${computed}): use the genesis file of this chain`
      : `state root mismatch at block ${number} (header has ${expected}, computed ${computed}): remove the store's directory to resync`,
    { expected, computed },
  )
}

/** Writes the initialisation marker and removes everything else. */
export function emptyStore(kv: KeyValue): void {
  kv.write(markInitialising)
  emptyTables(kv, INITIALISING_KEY)
}

/** Calls `put` for each item, in transactions of at most `max` items. */
function inChunks<T>(kv: KeyValue, items: Iterable<T>, put: (tx: WriteTx, item: T) => void, max = ROWS_MAX) {
  let chunk: T[] = []
  const flush = (): void => kv.write((tx) => chunk.forEach((item) => put(tx, item)))
  for (const item of items) {
    chunk.push(item)
    if (chunk.length < max) continue
    flush()
    chunk = []
  }
  if (chunk.length > 0) flush()
}

/**
 * Returns the genesis block in the form of a frame. It has no transactions, and an empty list of withdrawals
 * if the header commits to one.
 */
function genesisBlock({ header }: Genesis): Parameters<typeof putBlock>[1] {
  const block: Block = { header, transactions: [], senders: [], ommers: [] }
  return {
    block: header.withdrawalsRoot === undefined ? block : { ...block, withdrawals: [] },
    receipts: [],
    senders: 'recovered',
    source: 'file',
    level: 'root',
    deltaHash: new Uint8Array(32),
  }
}
