/**
 * Store metadata. The *identity* names the store's cluster, chain and feed, and is stored as readable JSON.
 * The *status* has its heads, its feed position and the progress of its background work. It is one small row
 * that every commit rewrites, so opening a view takes a single read.
 *
 * A store *restarts* when it discards its state and begins again at a newer block. *Backfill* fetches the
 * blocks from before its start block.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { headerFromRlp } from '#ethereum/chain/header/header-rlp.ts'
import { assert } from '#base/lib/assert.ts'
import { equalBytes, fromHex, fromUtf8, type Hex, toHex, utf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { ReadTx, WriteTx } from '#base/io/storage/key-value.ts'
import { ByteReader, ByteWriter } from './codec/bytes.ts'
import type { Heads, StoreStartBlock, StoredFork, StoreIdentity } from './identity.ts'
import { getParts, partKey, removeParts, replaceParts } from './parts.ts'
import { NOT_WIDENED, type Widening } from './history/segments.ts'
import { configText } from '#ethereum/chain/fork/later-forks.ts'
import { traceFormatField } from '#ethereum/chain/trace-format.ts'

/** Schema version of the store's row layouts. */
export const SCHEMA = 3
/**
 * The previous schema version. It has the same layouts, but guarantees that no block has been pruned. Join
 * points have this version too.
 */
const UNPRUNED_SCHEMA = 2

export const IDENTITY_KEY = utf8('identity')
export const INITIALISING_KEY = utf8('initialising')
const STATUS_KEY = utf8('status')
const MACHINE_PREFIX = utf8('machine')
export const FORKS_KEY = utf8('forks')
const PARTIAL_STATE_KEY = utf8('partial-state')
const RESTART_KEY = utf8('restart')

/** Small values that change with every commit. */
export interface Status {
  /** The sequence number of the last commit. */
  sequence: number
  /** The next feed position to read. */
  position: number

  /** The oldest block whose state can be restored from the store's own history. */
  historyFrom: number
  /**
   * Set if that history has been pruned further than the window, because it is sealed: the start of the window. The
   * trie's history is not sealed, and is kept from here on.
   */
  windowFrom?: number | undefined
  sealed?: SealedStatus | undefined
  /** The first block that was stored in full, not counting backfill and pruning (see `olderBlocks`). */
  chainFrom: number
  /**
   * The number of blocks below `chainFrom` that backfill has stored and indexed. It becomes negative once
   * blocks from `chainFrom` on are pruned, so the oldest stored block is always `chainFrom - olderBlocks`.
   */
  olderBlocks: number
  hasPrunedBlocks: boolean
  /** The last block in the log index, which covers all blocks from `chainFrom` on. */
  indexed: number

  /**
   * Set while the state or the head is moving to this block or further, in several transactions. The store must not
   * be served during that time.
   */
  catchingUpTo: number | undefined
  /**
   * The progress of compacting old history from short ranges of blocks into wider ones, which take fewer
   * seeks.
   */
  widening: Widening
  heads: Heads
  diffLayers: DiffLayerStatus

  /**
   * True if the state trie has been kept up to date, so that its own status row (trie/trie-status.ts) is
   * valid. A restart at a newer block clears this, and so does any commit by an older release that does not
   * update the trie.
   */
  tracksTrie: boolean
  /**
   * The head's number when the state was last found to be wrong or to be right again, or 0. Older state is
   * not read, because a mismatch does not show which block caused it. The history of that state is still kept
   * for undo.
   */
  repairedAt: number
  /**
   * An upper bound on the blocks that have cleared an account's storage and so hide its slots in the base
   * state (cleared-storage.ts), or 0 if no block has.
   */
  lastClearedAt: number
  /** An upper bound on the blocks that lie in a gap, or 0 if there has been no such block. */
  healingTo: number
}

/**
 * Describes the diff layers (store/diff-layers/README.md). Each holds the state changes of one of the newest
 * blocks, until they are fully merged into the state tables.
 */
export interface DiffLayerStatus {
  /** The number of diff layers. The newest belongs to the head. */
  readonly blocks: number
  /** The number of changes in all layers together. */
  readonly changes: number
  /**
   * The merge in progress, which goes in key order: for keys below `next`, the tables include the blocks up
   * to `to`.
   */
  readonly merge: { readonly to: number; readonly next: Uint8Array } | undefined
  /** Counts undone blocks. While it stays the same, a block's number identifies its changes. */
  readonly undone: number
}

export const NO_DIFF_LAYERS: DiffLayerStatus = { blocks: 0, changes: 0, merge: undefined, undone: 0 }

/** Returns the oldest stored block if older ones have been pruned, and otherwise 0. */
export function prunedBelow({ hasPrunedBlocks, chainFrom, olderBlocks }: Readonly<Status>): number {
  return hasPrunedBlocks ? chainFrom - olderBlocks : 0
}

/** What every view needs to know of the sealed segments that the store serves (sealed/sealed-marker.ts). */
export interface SealedStatus {
  /** The oldest block whose state may be served from the segments, and their last block. */
  readonly from: number
  readonly to: number
  /** Changes with the list of segments. */
  readonly version: number
}

/** Returns the block up to which the trie's history is pruned. */
export function trieHistoryFrom({ windowFrom, historyFrom }: Readonly<Status>): number {
  return windowFrom ?? historyFrom
}

/** Returns the last block that is fully merged into the state tables. */
export function mergedTo({ heads, diffLayers }: Readonly<Status>): number {
  return heads.head.number - diffLayers.blocks
}

/**
 * Reads the store's identity, or returns undefined if the store is not initialised.
 *
 * @throws Fault store/schema
 */
export function readIdentity(tx: Pick<ReadTx, 'get'>): StoreIdentity | undefined {
  const row = getParts(tx, 'meta', IDENTITY_KEY)
  return row && decodeIdentity(row)
}

/** Reports whether the store has an identity, without decoding it. */
export function isInitialised(tx: Pick<ReadTx, 'get'>): boolean {
  return tx.get('meta', partKey(IDENTITY_KEY, 0)) !== undefined
}

/**
 * Decodes an identity row.
 *
 * @throws Fault store/schema if this release cannot read the schema
 */
export function decodeIdentity(row: Uint8Array): StoreIdentity {
  const stored = JSON.parse(fromUtf8(row)) as Record<string, unknown>
  if (stored['version'] !== SCHEMA && stored['version'] !== UNPRUNED_SCHEMA)
    throw unsupportedSchema(stored['version'])

  const holds = stored['holds'] as StoreIdentity['holds']
  return {
    cluster: String(stored['cluster']),
    chainId: BigInt(String(stored['chainId'])),
    genesisHash: String(stored['genesisHash']) as BlockHash,
    generation: Number(stored['generation']),
    feed: String(stored['feed']),
    ...(holds && { holds }),
    ...traceFormatField(stored['traceFormat']),
    ...(stored['networkId'] !== undefined && { networkId: String(stored['networkId']) }),
    ...(stored['chainConfig'] !== undefined && { chainConfig: String(stored['chainConfig']) }),
  }
}

function unsupportedSchema(version: unknown): Fault {
  const remove = 'remove its directory and restart to resync from a snapshot or the feed'
  return new Fault(
    'store/schema',
    typeof version === 'number'
      ? `the store has schema ${version}, but this release reads schema ${SCHEMA}: run the release that wrote it, or ${remove}`
      : `the store was written by a development build with an unsupported layout: ${remove}`,
    { stored: version, read: SCHEMA },
  )
}

export function putIdentity(tx: WriteTx, identity: StoreIdentity): void {
  replaceParts(tx, 'meta', IDENTITY_KEY, encodeIdentity(identity, schemaOf(tx)))
}

/**
 * Replaces the identity with a row that marks the store as being initialised. That row keeps the schema
 * version, because a store that predates block pruning has another default for `--block-history`.
 */
export function markInitialising(tx: WriteTx): void {
  tx.put('meta', INITIALISING_KEY, Uint8Array.of(schemaOf(tx)))
  removeParts(tx, 'meta', IDENTITY_KEY)
}

/** Returns the schema version to write. A store keeps the older version until its first block is pruned. */
function schemaOf(tx: Pick<ReadTx, 'get'>): number {
  return predatesRetention(tx) ? UNPRUNED_SCHEMA : SCHEMA
}

/**
 * Reports whether the store was created by a release that never pruned blocks, and has had no block pruned
 * since.
 */
export function predatesRetention(tx: Pick<ReadTx, 'get'>): boolean {
  const row = getParts(tx, 'meta', IDENTITY_KEY)
  const version = row ? JSON.parse(fromUtf8(row)).version : tx.get('meta', INITIALISING_KEY)?.[0]
  return version === UNPRUNED_SCHEMA
}

/** Raises the store's schema, because an older release would report pruned blocks as absent. */
export function upgradeSchema(tx: WriteTx): void {
  replaceParts(tx, 'meta', IDENTITY_KEY, encodeIdentity(readIdentity(tx) as StoreIdentity, SCHEMA))
}

export function encodeIdentity(identity: StoreIdentity, version = UNPRUNED_SCHEMA): Uint8Array {
  return utf8(JSON.stringify({ version, ...identity, chainId: identity.chainId.toString() }))
}

export function readForks(tx: Pick<ReadTx, 'get'>): readonly StoredFork[] {
  const row = getParts(tx, 'meta', FORKS_KEY)
  const revive = (key: string, value: number) => (key === 'baseFeeUpdateFraction' ? BigInt(value) : value)
  return row === undefined ? [] : (JSON.parse(fromUtf8(row), revive) as StoredFork[])
}

export function putForks(tx: WriteTx, forks: readonly StoredFork[]): void {
  replaceParts(tx, 'meta', FORKS_KEY, utf8(configText(forks)))
}

export function readStatus(tx: Pick<ReadTx, 'get'>): Status {
  return decodeStatus(statusRow(tx))
}

/**
 * Creates a status reader that caches its last result, because most reads see the same commit as the previous
 * one.
 */
export function createStatusReader(): (tx: Pick<ReadTx, 'get'>) => Readonly<Status> {
  let read: { readonly row: Uint8Array; readonly status: Readonly<Status> } | undefined
  return (tx) => {
    const row = statusRow(tx)
    if (read === undefined || !equalBytes(read.row, row))
      read = { row: row.slice(), status: decodeStatus(row) }
    return read.status
  }
}

function statusRow(tx: Pick<ReadTx, 'get'>): Uint8Array {
  const row = tx.get('meta', STATUS_KEY)
  assert(row !== undefined, 'a store must be initialised before it is read')
  return row
}

function decodeStatus(row: Uint8Array): Status {
  const from = new ByteReader(row)
  const sequence = Number(from.u64())
  const position = Number(from.u64())
  const historyFrom = from.u32()
  const chainFrom = from.u32()
  const indexed = from.u32()
  const catchingUpTo = from.u8() === 0 ? undefined : from.u32()
  const widening = { moving: from.u8(), keyed: from.u32(), from: NOT_WIDENED.from.map(() => from.u32()) }

  const head = readRef(from)
  const safe = readRef(from)
  const finalized = readRef(from)
  const verified = readRef(from)

  // The remaining fields are read in the order of these properties. A row may end before `tracksTrie`,
  // `repairedAt`, `hasPrunedBlocks`, `healingTo` or `windowFrom`, which then have their defaults.
  return {
    sequence,
    position,
    historyFrom,
    chainFrom,
    olderBlocks: from.u32() | 0,
    lastClearedAt: from.u32(),
    diffLayers: readDiffLayerStatus(from),
    tracksTrie: !from.ended && from.u8() === 1,
    repairedAt: from.ended ? 0 : from.u32(),
    hasPrunedBlocks: !from.ended && from.u8() === 1,
    healingTo: from.ended ? 0 : from.u32(),
    ...(!from.ended && readSealing(from)),
    indexed,
    catchingUpTo,
    widening,
    heads: { head, safe, finalized, verified },
  }
}

export function putStatus(tx: WriteTx, status: Status): void {
  const out = new ByteWriter()
  out.u64(BigInt(status.sequence))
  out.u64(BigInt(status.position))
  out.u32(status.historyFrom)
  out.u32(status.chainFrom)
  out.u32(status.indexed)

  out.u8(status.catchingUpTo === undefined ? 0 : 1)
  if (status.catchingUpTo !== undefined) out.u32(status.catchingUpTo)

  out.u8(status.widening.moving)
  out.u32(status.widening.keyed)
  for (const from of status.widening.from) out.u32(from)

  const { head, safe, finalized, verified } = status.heads
  for (const ref of [head, safe, finalized, verified]) {
    out.u32(ref.number)
    out.raw(fromHex(ref.hash))
  }

  out.u32(status.olderBlocks >>> 0)
  out.u32(status.lastClearedAt)

  const { blocks, changes, undone, merge } = status.diffLayers
  for (const count of [blocks, changes, undone]) out.u32(count)
  out.u8(merge === undefined ? 0 : 1)
  if (merge !== undefined) {
    out.u32(merge.to)
    out.sized(merge.next)
  }

  // The remaining fields are optional when the row is read.
  out.u8(Number(status.tracksTrie))
  out.u32(status.repairedAt)
  out.u8(Number(status.hasPrunedBlocks))
  const { windowFrom, sealed } = status
  const hasSealed = windowFrom !== undefined || sealed !== undefined
  if (status.healingTo > 0 || hasSealed) out.u32(status.healingTo)
  if (hasSealed) out.u32(windowFrom ?? status.historyFrom)
  if (sealed) for (const number of [sealed.from, sealed.to, sealed.version]) out.u32(number)

  tx.put('meta', STATUS_KEY, out.done())
}

/** Reads the encoded state of the fork-choice machine, or returns undefined if none is stored. */
export function readMachine(tx: Pick<ReadTx, 'get'>): Uint8Array | undefined {
  return getParts(tx, 'meta', MACHINE_PREFIX)
}

export function putMachine(tx: WriteTx, state: Uint8Array): void {
  replaceParts(tx, 'meta', MACHINE_PREFIX, state)
}

/**
 * Reports whether the store has partial state because it started without one. The value of a key without a
 * row is then unknown, and a key that is known not to exist has an empty row. This is fixed when the store is
 * created.
 */
export function readHasPartialState(tx: Pick<ReadTx, 'get'>): boolean {
  return tx.get('meta', PARTIAL_STATE_KEY) !== undefined
}

export function putHasPartialState(tx: WriteTx): void {
  tx.put('meta', PARTIAL_STATE_KEY, utf8('a key without a row is missing'))
}

/** Reads the start block of an unfinished restart, if there is one. */
export function readRestart(tx: Pick<ReadTx, 'get'>): StoreStartBlock | undefined {
  const row = getParts(tx, 'meta', RESTART_KEY)
  if (row === undefined) return undefined
  const { header, hashesBelow } = JSON.parse(fromUtf8(row)) as Record<'header' | 'hashesBelow', Hex>
  return { header: headerFromRlp(fromHex(header)), hashesBelow: fromHex(hashesBelow) }
}

export function putRestart(tx: WriteTx, { header, hashesBelow }: StoreStartBlock): void {
  const text = JSON.stringify({ header: toHex(header.rlp), hashesBelow: toHex(hashesBelow) })
  replaceParts(tx, 'meta', RESTART_KEY, utf8(text))
}

export function removeRestart(tx: WriteTx): void {
  removeParts(tx, 'meta', RESTART_KEY)
}

function readSealing(from: ByteReader): Pick<Status, 'windowFrom' | 'sealed'> {
  const windowFrom = from.u32()
  return {
    windowFrom,
    sealed: from.ended ? undefined : { from: from.u32(), to: from.u32(), version: from.u32() },
  }
}

function readDiffLayerStatus(from: ByteReader): DiffLayerStatus {
  const counts = { blocks: from.u32(), changes: from.u32(), undone: from.u32() }
  return { ...counts, merge: from.u8() === 0 ? undefined : { to: from.u32(), next: from.sized().slice() } }
}

function readRef(from: ByteReader): BlockRef {
  return { number: from.u32(), hash: toHex(from.raw(32)) as BlockHash }
}
