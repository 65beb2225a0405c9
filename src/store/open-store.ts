/**
 * Implements `Store` on top of any `KeyValue`. Each commit is one transaction that also increments a stored
 * sequence number, so every view identifies the commit that it shows.
 *
 * A *partial-state* store started at a recent block without that block's state, and reads the keys that it
 * lacks from its base state. *Diff layers* hold the newest blocks' changes until they are merged into the
 * state tables. *Backfill* fetches the blocks from before the start block.
 */
import type { Part } from '#ethereum/chain/part.ts'
import type { BlockHash, BlockRef, Hash32 } from '#ethereum/chain/block/block-ref.ts'
import type { Genesis } from '#ethereum/chain/fork/genesis.ts'
import type { TrieReader } from '#ethereum/chain/trie/rows.ts'
import { assert, assertStored } from '#base/lib/assert.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Pace } from '#base/lib/pace.ts'
import type { Compressor } from '#base/io/compress.ts'
import { type KeyValue, reading, type ReadTx } from '#base/io/storage/key-value.ts'
import { alwaysWarm, type PageCache } from '#base/io/storage/page-cache.ts'
import {
  BlockHashes,
  findTransaction,
  hashText,
  isWithoutRules,
  readBlockAnnex,
  readBlockHash,
  readHeader,
  readNumber,
  readReceiptList,
  readTimestamp,
  readJoinedHashes,
} from './rows/chain-rows.ts'
import { isInGap, readGroup, readGroups, readProvenance } from './rows/body-rows.ts'
import { BaseLayers, type BaseSources } from './base-state/base-layers.ts'
import { readRepairMarker } from './base-state/repair-marker.ts'
import { isVerified } from './base-state/verified.ts'
import { readRootCheckMarker } from './base-state/root-check-marker.ts'
import { readStateRange } from './state-range.ts'
import { readJoinPoint } from './base-state/join-point.ts'
import { readLocalRows } from './base-state/local-layer.ts'
import { BulkRun, dropAboveHead } from './bulk/bulk-apply.ts'
import { clearedAt } from './cleared-storage.ts'
import { visitTransactions } from './codec/body.ts'
import { decodeGasUsed } from './codec/receipt.ts'
import { countSegments } from './history/segments.ts'
import {
  flatState,
  hasHashOnlySlots,
  knownSlots,
  readValue,
  type StatePosition,
  statePosition,
} from './flat-state.ts'
import { shouldPrune } from './history/pruning.ts'
import { runsToJoin } from './log-index/log-postings.ts'
import { changedKeys, readChanges } from './history/history.ts'
import type { StoreStartBlock, StoreIdentity } from './identity.ts'
import { readAccessList } from './history/access-lists.ts'
import { buildFullTrie, finishRestart, initialiseStore, rejoinAt, STATE_TABLES } from './initialise.ts'
import { LogRow, visitLogs, visitSomeLogs } from './log-index/log-rows.ts'
import {
  createStatusReader,
  isInitialised,
  predatesRetention,
  prunedBelow,
  putStatus,
  readForks,
  readIdentity,
  readHasPartialState,
  readMachine,
  readRestart,
  readStatus,
  type Status,
  trieHistoryFrom,
} from './meta.ts'
import { getParts } from './parts.ts'
import type { OpenChain, SealedHistory } from './sealed/sealed-history.ts'
import { readSealedChain, sealedRange } from './sealed/sealed-marker.ts'
import type { MaintenanceTask, LogContext, StoreView } from './store-view.ts'
import { CACHED_SLOTS_MAX, type CachedView, type CacheSettings } from './state-cache.ts'
import { stateRevision } from './state-revision.ts'
import { StoreState } from './store-state.ts'
import type { Store } from './store.ts'
import {
  readBlockFrame,
  readBlockSummary,
  readRawBlock,
  readStoredBlock,
  readStoredReceipt,
  readStoredReceipts,
} from './stored-block.ts'
import { CHAIN_TABLES, readRetained } from './retained-blocks.ts'
import { TrieBuilder } from './trie/build.ts'
import { proofsOf, trieAt } from './trie/proofs.ts'
import { describeTrie, newBuild, readTrie, type StoredTrie, type TrieStatus } from './trie/trie-status.ts'
import { sidePrefix, storeWriter, wideningOf, type WriteContext } from './writer.ts'
import { MERGE_POLICY, type MergePolicy } from './diff-layers/limits.ts'
import { shouldMerge, flushDiffLayers } from './diff-layers/merge.ts'
import { type DiffLayers, DiffLayerCache } from './diff-layers/diff-layers.ts'
import { readBaseMarker } from './chunks/base-marker.ts'
import { readSyncMarker } from './base-state/sync-marker.ts'

export interface StoreOptions extends BaseSources {
  readonly compress: Compressor
  /** Keep a state trie, and build one if there is none. A store that has one keeps it without this option. */
  readonly trie?: boolean
  /**
   * The part of the chain (the state, the transactions and receipts, or all) that a new store will hold, and
   * that an existing store must hold. Readers omit it.
   */
  readonly holds?: Part
  /**
   * The number of blocks that backfill stores. If the store starts over at a newer block, it keeps its old
   * blocks only if backfill will reach them. Default: 0.
   */
  readonly blockHistory?: number
  readonly policy?: MergePolicy
  /** The number of slots in this thread's state cache (state-cache.ts). */
  readonly cachedSlotsMax?: number | undefined
  /** Opens the store's sealed segments. Without it, views show only the store's own history. */
  readonly openChain?: OpenChain | undefined
}

const HISTORY_TABLES = ['history', 'changes', 'trieHistory', 'trieChanges'] as const

/**
 * Opens the store in `kv`. An empty store must be initialised before it is read.
 *
 * @throws Fault store/schema if `kv` holds a store with an unsupported schema
 * @throws Fault store/part if the store holds a different part of the chain than `holds`
 */
export function openStore(
  kv: KeyValue,
  {
    compress,
    trie = false,
    holds,
    blockHistory = 0,
    policy = MERGE_POLICY,
    cachedSlotsMax = CACHED_SLOTS_MAX,
    openChain,
    ...sources
  }: StoreOptions,
): Store {
  const layers = { ...sources, verifiedCodes: new Set<string>() }
  const identity = (): StoreIdentity | undefined => reading(kv, readIdentity)
  const statusOf = createStatusReader()

  /**
   * Whether the store has partial state. This and `part` are cached, because they are fixed when the store is
   * created and never read before that.
   */
  let isPartial: boolean | undefined
  const hasPartialState = (tx: Pick<ReadTx, 'get'>): boolean => (isPartial ??= readHasPartialState(tx))
  let part: Part | undefined
  const partIn = (tx: Pick<ReadTx, 'get'>): Part => (part ??= readIdentity(tx)?.holds ?? 'all')

  const cache = new DiffLayerCache()
  const shared = {
    layers,
    pageCache: kv.pageCache ?? alwaysWarm(),
    stateCache: { cachedSlotsMax },
    openedViews: 0,
    sealedAt: openChain && sealedOpener(openChain),
  }

  // `copy` is the database into which state sync downloads the state. `syncedAt` returns the newest block at
  // which it has read a part of that state.
  const syncedAt = () => sources.copy && reading(sources.copy, readSyncMarker)?.readAt.number
  const writeContext = (tx: Pick<ReadTx, 'get'>): WriteContext => ({
    compress,
    policy,
    pageCache: kv.pageCache,
    blockHistory,
    syncedAt,
    cache,
    hasPartialState: hasPartialState(tx),
    holds: partIn(tx),
  })

  const builder = new TrieBuilder(kv, { cache, sources: layers })
  /**
   * Starts a build of the trie if the `trie` option is set and there is none. Returns whether the store has a
   * trie.
   */
  const enableTrie = (): boolean => {
    if (trie && builder.status().kind === 'none') builder.restart()
    return builder.status().kind !== 'none'
  }
  const trieStatus = (): TrieStatus => {
    const status = reading(kv, isInitialised) ? builder.status() : ({ kind: 'none' } as const)
    return trie && status.kind === 'none' ? describeTrie(newBuild()) : status
  }

  verifyPart(identity(), holds)

  return {
    identity,
    forks: () => reading(kv, readForks),
    initialise(given, start) {
      const wanted = holds === undefined || holds === 'all' ? given : { ...given, holds }
      const stored = identity()
      if (stored === undefined) initialiseStore(kv, wanted, checked(wanted, start), { compress, trie })
      else verifyIdentity(stored, wanted)

      // Move an existing store to the given join point, if that is ahead of it.
      if (stored && 'joined' in start && start.joined)
        rejoinAt(kv, { ...start, joined: start.joined, identity: wanted }, { compress })

      if (enableTrie() && !reading(kv, hasPartialState)) buildFullTrie(kv)

      // Make the start block durable now. A copy of the state depends on it, and after a power cut the next start
      // might pick a later one.
      kv.sync()
    },
    sync: () => kv.sync(),
    keepsTrie: () => trieStatus().kind === 'verified',
    trieStatus,
    buildTrie: (leavesMax) => (enableTrie() ? builder.step(leavesMax) : { kind: 'none' }),
    rebuildTrie: (range) => builder.restart(range),
    dropTrie: () => builder.drop(),
    importTrie: (rows) => builder.import(rows),
    finishTrieImport: () => builder.finishImport(),
    hasPartialState: () => reading(kv, hasPartialState),
    finishRestart: () => finishRestart(kv, compress),
    view() {
      const tx = kv.read()
      return bindView(tx, statusOf(tx), writeContext(tx), shared)
    },
    commit(change, space) {
      try {
        return kv.write((tx) => {
          const status = readStatus(tx)
          status.sequence += 1
          change(storeWriter(tx, status, writeContext(tx)))
          putStatus(tx, status)
          return status.sequence
        }, space)
      } catch (error) {
        // The cache may hold diff layers of the failed transaction, which were never stored.
        cache.clear()
        throw error
      }
    },
    flushDiffLayers: () => flushDiffLayers(kv, reading(kv, writeContext)),
    historyBytes: () => HISTORY_TABLES.reduce((sum, table) => sum + kv.bytes(table), 0),
    stateBytes: () => STATE_TABLES.reduce((sum, table) => sum + kv.bytes(table), 0),
    blockBytes: () => CHAIN_TABLES.reduce((sum, table) => sum + kv.bytes(table), 0),
    predatesRetention: () => reading(kv, predatesRetention),
    dropAboveHead: () => dropAboveHead(kv, compress),
    bulk(bytesMax = Number.POSITIVE_INFINITY) {
      // `catchingUpTo` is set while a head change that spans several transactions is unfinished.
      const { heads, catchingUpTo } = reading(kv, readStatus)
      const parts = reading(kv, (tx) => ({ kv, ...writeContext(tx) }))
      return new BulkRun(parts, { head: heads.head, isHalfWay: catchingUpTo !== undefined, bytesMax })
    },
  }
}

/** Returns `start`, after asserting that a genesis matches the identity. */
function checked(identity: StoreIdentity, start: Genesis | StoreStartBlock): Genesis | StoreStartBlock {
  assert(
    !('accounts' in start) || identity.genesisHash === start.header.hash,
    'the genesis hash in the identity must match the genesis block',
  )
  return start
}

function verifyIdentity(stored: StoreIdentity, wanted: StoreIdentity): void {
  for (const field of ['cluster', 'chainId', 'genesisHash', 'generation', 'feed'] as const) {
    if (stored[field] === wanted[field]) continue
    throw new Fault(
      'store/foreign',
      `the store belongs to ${field} ${stored[field]}, not to ${wanted[field]}: use another directory, or remove this one to resync`,
      { field, stored: String(stored[field]), wanted: String(wanted[field]) },
    )
  }
}

function verifyPart(identity: StoreIdentity | undefined, wanted: Part | undefined): void {
  const stored = identity && (identity.holds ?? 'all')
  if (stored === undefined || wanted === undefined || stored === wanted) return
  throw new Fault(
    'store/part',
    `the store was created with --serve ${stored}, but ${wanted} is required: use a matching store, or remove this one to resync`,
    { stored, wanted },
  )
}

/** What all views of one open store share. */
interface SharedByViews {
  readonly layers: BaseSources
  readonly pageCache: PageCache
  readonly stateCache: CacheSettings
  openedViews: number
  readonly sealedAt: ReturnType<typeof sealedOpener> | undefined
}

/** Creates the function that opens the sealed history of a commit. It caches the last version. */
function sealedOpener(openChain: OpenChain): (tx: ReadTx, version: number) => SealedHistory {
  let open: { readonly version: number; readonly history: SealedHistory } | undefined
  return (tx, version) => {
    if (open?.version !== version) open = { version, history: openChain(readSealedChain(tx)) }
    return open.history
  }
}

/** Creates the view of one commit. It owns `tx`, and opens its diff layers, base state and trie on first use. */
function bindView(
  tx: ReadTx,
  status: Readonly<Status>,
  { hasPartialState, holds, compress, cache, policy }: WriteContext,
  shared: SharedByViews,
): StoreView {
  const { layers, pageCache, stateCache, sealedAt } = shared
  const order = ++shared.openedViews
  const { head } = status.heads

  // Read no state from before `repairedAt`, the head at which the state was last found to be wrong, or to be
  // right again. A mismatch with the state root does not show which block caused it, so any older state may
  // be wrong.
  const ownFrom = Math.max(status.historyFrom, status.repairedAt)

  // `status.chainFrom` is the first full block that the store began with. `olderBlocks` is the number of
  // blocks that backfill has added below it, or negative after pruning. So `chainFrom` is the oldest stored
  // block.
  const chainFrom = status.chainFrom - status.olderBlocks
  const hasBlock = (number: number): boolean => number >= chainFrom && number <= head.number

  /**
   * The number of the start block. A partial-state store has only its header, so full blocks begin one later.
   */
  const headersFrom = hasPartialState ? status.chainFrom - 1 : status.chainFrom
  const hasHeader = (number: number): boolean =>
    number >= Math.min(headersFrom, chainFrom) && number <= head.number

  const oldestHeader = status.olderBlocks === 0 ? headersFrom : chainFrom
  const sealed = sealedRange(status, oldestHeader)
  const historyFrom = Math.min(ownFrom, sealed && sealedAt ? sealed.from : ownFrom)
  const history = once(() => sealed && sealedAt?.(tx, sealed.version))
  /** Returns the sealed history if the state after a block must be read from there. */
  const historyAt = (number: number): SealedHistory | undefined =>
    number < ownFrom && number >= historyFrom ? history() : undefined

  const logRow = new LogRow()
  // Cache the start block (`first`) and the record of the snapshot in use (`baseMarker`), because every call
  // on a partial-state store needs them.
  const first = once((): BlockRef => ({ number: headersFrom, hash: firstHash(tx, headersFrom) }))
  const baseMarker = once(() => readBaseMarker(tx))
  const hashAt = (number: number): BlockHash | undefined => {
    const hash = hasHeader(number) ? readBlockHash(tx, number) : undefined
    if (hash !== undefined) return hashText(hash)

    // After backfill or pruning, the oldest block's header still has the hash of its parent.
    const isParent = number >= 0 && number === chainFrom - 1 && status.olderBlocks !== 0
    return isParent ? readHeader(tx, chainFrom)?.parentHash : undefined
  }

  let blocks: DiffLayers | undefined
  // Open the diff layers and the base state with reads that wait for the disk, even during a trial. Their
  // pages are new or read by every view, so they are nearly always in memory.
  const diffLayers = (): DiffLayers => (blocks ??= pageCache.run(undefined, () => cache.at(tx, status)))

  let below: BaseLayers | undefined
  const baseLayers = (): BaseLayers => (below ??= pageCache.run(undefined, openBaseLayers))
  const openBaseLayers = (): BaseLayers =>
    new BaseLayers(
      layers,
      { first, hashAt, isInGap: (number) => isInGap(tx, status, number), prunedBelow: prunedBelow(status) },
      { tx, snapshot: baseMarker() },
    )

  let storedTrie: StoredTrie | undefined
  const trie = (): StoredTrie => (storedTrie ??= readTrie(tx, status))

  // Returns the oldest block whose trie can be read, or undefined unless the store has a verified trie.
  const trieFrom = (): number | undefined => {
    const found = trie()
    return found.kind === 'verified'
      ? Math.max(found.from, trieHistoryFrom(status), status.repairedAt)
      : undefined
  }
  const trieRows = (number = head.number, pace?: Pace): TrieReader | undefined => {
    const hasTrie = number >= (trieFrom() ?? Number.POSITIVE_INFINITY)
    return hasTrie ? trieAt(tx, { number, head: head.number, widening: status.widening }, pace) : undefined
  }

  // Describe the view to the state cache, unless the store is catching up, when its tables may mix the states
  // of several blocks. These reads wait for the disk too, because they happen between two steps of the EVM,
  // where a trial cannot handle a cold page.
  let mayCache = stateCache.cachedSlotsMax > 0 && status.catchingUpTo === undefined
  let described: CachedView | undefined
  const describe = (): CachedView => ({
    store: stateCache,
    order,
    revision: stateRevision(tx, status, hasPartialState ? baseLayers() : undefined),
    head,
    layers: diffLayers(),
    lastClearedAt: status.lastClearedAt,
    hashAt: (number) => (number === head.number ? head.hash : pageCache.run(undefined, () => hashAt(number))),
  })
  const cachedView = () => (mayCache ? (described ??= pageCache.run(undefined, describe)) : undefined)

  const positionOf = (number: number): StatePosition => {
    const older = historyAt(number)
    if (older !== undefined) return { ...positionOf(older.top), sealed: { history: older, number } }

    assert(
      number >= status.historyFrom && number <= head.number,
      'state must be read within the state history window',
    )
    return statePosition(number, status, { diffLayers: diffLayers(), hasPartialState })
  }

  return {
    sequence: status.sequence,
    heads: status.heads,
    position: status.position,
    historyFrom,
    sealed: sealed && { from: sealed.from, to: sealed.to },
    sealedChain: () => (sealed ? readSealedChain(tx) : []),
    windowFrom: Math.min(trieHistoryFrom(status), sealed?.from ?? Number.POSITIVE_INFINITY),
    prunedTo: status.historyFrom,
    repairedAt: status.repairedAt,
    nextMaintenanceTask: () => selectMaintenanceTask(tx, status, policy),
    chainFrom,
    prunedBelow: prunedBelow(status),
    headersFrom,
    retainedTo: () => readRetained(tx)[0]?.to,
    hasPartialState,
    holds,
    machine: () => readMachine(tx),
    stateAt: (number) =>
      new StoreState(flatState(tx, positionOf(number), baseLayers), { number, pageCache, cachedView }),
    isInGap: (number) => isInGap(tx, status, number) || historyAt(number)?.isInGap(number) === true,
    provenance: (number) => readProvenance(tx, number),
    seeksAt(number) {
      const older = historyAt(number)
      const own = countSegments({
        number: older?.top ?? number,
        head: head.number,
        widening: status.widening,
      })
      return own + (older?.segmentsAfter(number) ?? 0)
    },
    changedBy(number) {
      const older = historyAt(number - 1)
      if (older !== undefined) return older.changedBy(number)

      assert(
        number > status.historyFrom && number <= head.number,
        'changes must be read within the state history window',
      )
      return changedKeys(readChanges(tx, number))
    },
    valueAt: (number, tagged) => readValue(tx, positionOf(number), { tagged, below: baseLayers }),
    lastClearedAt: status.lastClearedAt,
    isCleared: (account) => clearedAt(tx, status, account) !== undefined,
    plainSlots: (range) => knownSlots(tx, range, { diffLayers: diffLayers(), history: history() }),
    hasHashOnlySlots: (account, number) =>
      hasPartialState || hasHashOnlySlots(tx, positionOf(number), account),
    proofsAt(number, pace) {
      const rows = this.isInGap(number) ? undefined : this.trieRows(number, pace)
      return rows && proofsOf(rows)
    },
    trieRows,
    proofsFrom: trieFrom,
    trieStatus: () => describeTrie(trie()),
    first,
    baseMarker,
    repairMarker: () => readRepairMarker(tx),
    rootCheckMarker: () => readRootCheckMarker(tx),
    stateRange: (number, wanted) =>
      readStateRange(tx, positionOf(number), { ...wanted, base: hasPartialState ? baseLayers() : undefined }),
    // Do not open the base state during a restart, because the new start block is not stored yet.
    isVerified: () =>
      readRestart(tx) === undefined &&
      isVerified(tx, { hasPartialState, baseMarker, stateSyncMarker: () => baseLayers().syncMarker }),
    keyDrops: () =>
      hasPartialState && readRestart(tx) === undefined
        ? pageCache.run(undefined, () => baseLayers().drops)
        : undefined,
    stateSyncMarker: () =>
      hasPartialState && status.catchingUpTo === undefined ? baseLayers().syncMarker : undefined,
    localRows: (number, wanted) => readLocalRows(tx, positionOf(number), wanted),
    joinPoint: () => (isInGap(tx, status, head.number) ? undefined : readJoinPoint(tx)),
    hashAt,
    header(number) {
      const header = hasHeader(number) ? readHeader(tx, number) : undefined
      assertStored(header !== undefined || !hasBlock(number), 'a canonical block must have its header stored')
      return header
    },
    numberOf(hash) {
      const number = readNumber(tx, hash)
      return number !== undefined && hasHeader(number) ? number : undefined
    },
    block: (number) => (hasBlock(number) ? readStoredBlock(tx, number, compress) : undefined),
    blockFrame: (number) => (hasBlock(number) ? readBlockFrame(tx, number, compress)?.frame : undefined),
    isWithoutRules: (number) => hasHeader(number) && isWithoutRules(tx, number),
    annex: (number) => (hasHeader(number) ? readBlockAnnex(tx, number) : undefined),
    rawBlock: (number, header) => (hasBlock(number) ? readRawBlock(tx, number, compress, header) : undefined),
    blockSummary: (number) => (hasBlock(number) ? readBlockSummary(tx, number, compress) : undefined),
    visitTransactions(number, visit) {
      if (!hasBlock(number)) return
      for (const group of readGroups(tx, number, compress)) visitTransactions(group, visit)
    },
    transactionGroup: (number, group) =>
      hasBlock(number) ? readGroup(tx, { number, group }, compress) : undefined,
    accessList(number) {
      // Ignore the list of an older block, because pruning may have removed some of its rows.
      const hash = number > status.historyFrom ? hashAt(number) : undefined
      return hash && readAccessList(tx, { number, hash }, compress)
    },
    transactionHashes: (number) => (hasBlock(number) ? readJoinedHashes(tx, number) : undefined),
    logContext: (number) => (hasBlock(number) ? readLogContext(tx, number) : undefined),
    receipts: (number, pace) =>
      hasBlock(number) ? readStoredReceipts(tx, number, { compress, pace }) : undefined,
    gasUsed(number) {
      const list = this.receiptList(number)
      return list && decodeGasUsed(list)
    },
    receiptList: (number) => (hasBlock(number) ? readReceiptList(tx, number, compress) : undefined),
    receipt: (number, index) =>
      hasBlock(number) ? readStoredReceipt(tx, { number, index }, { compress, logRow }) : undefined,
    transaction: (hash: Hash32) => findTransaction(tx, hash, hasBlock),
    logs(number, visit, firstIndex) {
      if (hasBlock(number)) visitLogs(tx, number, visit, logRow, firstIndex)
    },
    identity() {
      const identity = readIdentity(tx)
      assert(identity !== undefined, 'a store must be initialised before it is read')
      return identity
    },
    catchingUpTo: status.catchingUpTo,
    indexed: status.indexed,
    indexedLogs(search, { from, to }, visit) {
      assert(from >= chainFrom && to <= status.indexed, 'the range of a log search must be indexed')
      const candidates = search.candidates(tx, from, to)

      let visited = 0
      for (const [number, indexes] of candidates) {
        // Prefetch the remaining logs on reaching the second block. A visitor that stops in the first block then
        // loads little more than the index.
        if (visited === 1 && pageCache.isWorthSampling(candidates.size))
          prefetchLogs(tx, [...candidates].slice(1), pageCache)
        visited++

        if (!visitSomeLogs(tx, { number, indexes }, (log) => visit(number, log), logRow)) return
      }
    },
    pageCache,
    compress,
    side: (key) => getParts(tx, 'side', sidePrefix(key)),
    release() {
      mayCache = false
      logRow.free()
      below?.release()
      tx.release()
    },
  }
}

/** Returns a function that calls `read` on first use, and caches its result even if that is undefined. */
function once<T>(read: () => T): () => T {
  let known: { readonly value: T } | undefined
  return () => (known ??= { value: read() }).value
}

/**
 * Returns the most urgent background work for an idle writer, if there is any: pruning the state history, compacting the
 * log index (`joinPostings`), compacting the state history (`widen`), or merging diff layers into the state tables.
 */
function selectMaintenanceTask(
  tx: ReadTx,
  status: Readonly<Status>,
  policy: MergePolicy,
): MaintenanceTask | undefined {
  if (shouldPrune(tx, status)) return 'prune'
  if (runsToJoin(tx, status) !== undefined) return 'joinPostings'
  if (wideningOf(status).moving > 0) return 'widen'
  // Merging comes last, because applying new blocks also merges when the writer has little idle time.
  return shouldMerge(status, policy) ? 'merge' : undefined
}

/** Returns the hash of the store's start block. */
function firstHash(tx: ReadTx, headersFrom: number): BlockHash {
  const hash = readBlockHash(tx, headersFrom)
  assertStored(hash !== undefined, 'the header of the start block must be stored')
  return hashText(hash)
}

/**
 * Loads the pages of the candidate logs, their transaction hashes and their `LogContext` into the page cache.
 */
function prefetchLogs(
  tx: ReadTx,
  candidates: readonly [number, readonly number[] | 'any'][],
  pageCache: PageCache,
): void {
  const row = new LogRow()
  const reads = candidates.flatMap(([number, indexes]) => {
    const hashes = new BlockHashes(tx, number)
    return [
      () => visitSomeLogs(tx, { number, indexes }, (log) => !!hashes.transaction(log.transactionIndex), row),
      () => readLogContext(tx, number),
    ]
  })
  pageCache.prefetch(reads, (read) => read())
}

function readLogContext(tx: ReadTx, number: number): LogContext {
  const hashes = new BlockHashes(tx, number)
  const hash = hashes.block()
  const timestamp = readTimestamp(tx, number)
  assertStored(
    hash !== undefined && timestamp !== undefined,
    'a canonical block must have its header and hashes stored',
  )

  return {
    hash: hashText(hash),
    number,
    timestamp,
    changes: readBlockAnnex(tx, number)?.changes,
    transactionHash: (index) => hashes.transaction(index),
  }
}
