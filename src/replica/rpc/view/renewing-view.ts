/**
 * A self-renewing view of the store at a fixed head, for calls that run longer than a read transaction may
 * stay open. The call gets a *facade*, which passes each read to an underlying view that is replaced
 * periodically.
 *
 * The call is aborted if the store can no longer serve the head, or if the store's *revision* changes. That
 * happens when the state is repaired or a fork is announced, either of which can invalidate what the call has
 * read.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { StateView } from '#ethereum/chain/state-view.ts'
import type { Pace } from '#base/lib/pace.ts'
import type { Clock } from '#base/io/clock.ts'
import type { StoreView } from '#store/store-view.ts'
import type { Store } from '#store/store.ts'
import type { RevisionOf } from './revision.ts'
import { HeadUnavailable, canServeHead } from './rpc-context.ts'
import { VIEW_MS_MAX } from '#replica/rpc/limits.ts'

export interface RenewingView {
  readonly storeView: StoreView
  /**
   * Replaces the underlying view if it is too old, unless a read is in progress. A running call invokes it
   * regularly.
   *
   * @throws HeadUnavailable
   */
  readonly pace: Pace
  /** Releases the underlying view. Nothing may be read until `renew`. */
  release(): void
  /**
   * Replaces the underlying view now.
   *
   * @throws HeadUnavailable
   */
  renew(): void
  /**
   * Returns true if this view can be reused, because opening a new one with `borrowed` and `head` would give
   * the same.
   */
  isSameAs(borrowed: StoreView, head: BlockRef): boolean
}

export interface RenewalDeps {
  readonly store: Pick<Store, 'view'>
  readonly clock: Clock
  readonly revisionOf: RevisionOf
}

/**
 * Opens a renewing view at `head`. The caller must release it.
 *
 * @param borrowed a view that serves the head, to read until the first renewal. It is not released.
 * @throws HeadUnavailable if the store cannot serve that head
 */
export function openRenewingView(
  head: BlockRef,
  { store, clock, revisionOf }: RenewalDeps,
  borrowed?: StoreView,
): RenewingView {
  const current = borrowed ?? openAt(store, head)
  const underlying: Underlying = { current, chainFrom: current.chainFrom, activeReads: 0, head }
  const revision = revisionOf(underlying.current)
  let isHeld = borrowed === undefined
  let untilMs = clock.nowMs() + VIEW_MS_MAX
  const storeView = facade(underlying)

  const release = (): void => {
    if (isHeld) underlying.current.release()
    isHeld = false
  }

  const renew = (): void => {
    const fresh = openAt(store, head)
    if (revisionOf(fresh) !== revision) {
      fresh.release()
      throw new HeadUnavailable(head)
    }

    release()
    isHeld = true

    if (fresh !== underlying.current) Object.assign(storeView, facade(underlying, fresh))
    underlying.current = fresh
    underlying.chainFrom = Math.min(underlying.chainFrom, fresh.chainFrom)
    untilMs = clock.nowMs() + VIEW_MS_MAX
  }

  return {
    storeView,
    pace() {
      // Renew outside any trial (`run` without trials), so that the renewal reads real values and no guesses.
      if (underlying.activeReads === 0 && clock.nowMs() >= untilMs) current.pageCache.run(undefined, renew)
    },
    release,
    renew,
    isSameAs: (other, at) =>
      other === borrowed &&
      other === underlying.current &&
      at.hash === head.hash &&
      clock.nowMs() < untilMs &&
      revisionOf(other) === revision,
  }
}

/** Opens a store view that can serve `head`. @throws HeadUnavailable */
function openAt(store: Pick<Store, 'view'>, head: BlockRef): StoreView {
  const storeView = store.view()
  if (canServeHead(storeView, head)) return storeView

  storeView.release()
  throw new HeadUnavailable(head)
}

/** The state that a renewing view shares with its facade. */
interface Underlying {
  current: StoreView
  /** The oldest block that any of the call's views has had, and that the call may therefore have found. */
  chainFrom: number
  /**
   * The number of reads in progress that may call `pace`. The view is not renewed meanwhile, because they
   * still use it.
   */
  activeReads: number
  readonly head: BlockRef
  /** The cached state view of the head. */
  headState?: StateView
}

/**
 * Delegates each method to the view that is current at call time. There is no spread, so that a new
 * `StoreView` member fails to compile until it is added here.
 *
 * @param fields the view whose plain fields are copied. They are not getters, because V8 would allocate those
 *   in the old generation, where they would retain each call's garbage.
 */
function facade(underlying: Underlying, fields = underlying.current): StoreView {
  /** Runs a read during which the view must not be renewed. */
  const reading = <T>(read: (from: StoreView) => T): T => {
    underlying.activeReads++
    try {
      return read(underlying.current)
    } finally {
      underlying.activeReads--
    }
  }

  /**
   * Returns `number`, or throws HeadUnavailable if that block has been pruned since the call started. The block would
   * otherwise read as absent, or as having no logs.
   */
  const kept = (number: number): number => {
    if (number >= underlying.chainFrom && number < underlying.current.chainFrom)
      throw new HeadUnavailable(underlying.head)
    return number
  }

  return {
    sequence: fields.sequence,
    heads: fields.heads,
    position: fields.position,
    historyFrom: fields.historyFrom,
    sealed: fields.sealed,
    windowFrom: fields.windowFrom,
    prunedTo: fields.prunedTo,
    repairedAt: fields.repairedAt,
    lastClearedAt: fields.lastClearedAt,
    chainFrom: fields.chainFrom,
    prunedBelow: fields.prunedBelow,
    hasPartialState: fields.hasPartialState,
    holds: fields.holds,
    isSideChain: fields.isSideChain,
    headersFrom: fields.headersFrom,
    catchingUpTo: fields.catchingUpTo,
    indexed: fields.indexed,
    pageCache: fields.pageCache,
    compress: fields.compress,
    identity: () => underlying.current.identity(),
    sealedChain: () => underlying.current.sealedChain(),
    first: () => underlying.current.first(),
    retainedTo: () => underlying.current.retainedTo(),
    baseMarker: () => underlying.current.baseMarker(),
    repairMarker: () => underlying.current.repairMarker(),
    rootCheckMarker: () => underlying.current.rootCheckMarker(),
    stateRange: (number, wanted) =>
      underlying.current.stateRange(requireRetained(underlying, number), wanted),
    keyDrops: () => underlying.current.keyDrops(),
    isVerified: () => underlying.current.isVerified(),
    stateSyncMarker: () => underlying.current.stateSyncMarker(),
    localRows: (number, wanted) => underlying.current.localRows(requireRetained(underlying, number), wanted),
    joinPoint: () => underlying.current.joinPoint(),
    machine: () => underlying.current.machine(),
    nextMaintenanceTask: () => underlying.current.nextMaintenanceTask(),
    stateAt(number) {
      if (number !== underlying.head.number) return stateAt(underlying, number)
      underlying.headState ??= stateAt(underlying, number)
      return underlying.headState
    },
    isInGap: (number) => underlying.current.isInGap(number),
    provenance: (number) => underlying.current.provenance(number),
    seeksAt: (number) => underlying.current.seeksAt(number),
    changedBy: (number) => underlying.current.changedBy(requireRetained(underlying, number - 1) + 1),
    valueAt: (number, tagged) => underlying.current.valueAt(requireRetained(underlying, number), tagged),
    isCleared: (account) => underlying.current.isCleared(account),
    plainSlots: (range) => underlying.current.plainSlots(range),
    hasHashOnlySlots: (account, number) =>
      underlying.current.hasHashOnlySlots(account, requireRetained(underlying, number)),
    proofsAt(number, pace) {
      const proofs = derived(underlying, (from) => from.proofsAt(requireRetained(underlying, number), pace))
      if (proofs() === undefined) return undefined

      const read = <T>(prove: (from: NonNullable<ReturnType<typeof proofs>>) => T): T =>
        reading(() => prove(requireTrie(underlying, proofs())))
      return {
        stateRoot: () => read((from) => from.stateRoot()),
        account: (address) => read((from) => from.account(address)),
        storageRoot: (address) => read((from) => from.storageRoot(address)),
        slot: (address, slot) => read((from) => from.slot(address, slot)),
      }
    },
    trieRows(number = underlying.head.number, pace) {
      const rows = derived(underlying, (from) => from.trieRows(requireRetained(underlying, number), pace))
      return rows() && { get: (key) => reading(() => requireTrie(underlying, rows()).get(key)) }
    },
    proofsFrom: () => underlying.current.proofsFrom(),
    trieStatus: () => underlying.current.trieStatus(),
    hashAt: (number) => underlying.current.hashAt(number),
    header: (number) => underlying.current.header(kept(number)),
    numberOf: (hash) => underlying.current.numberOf(hash),
    block: (number) => underlying.current.block(kept(number)),
    blockFrame: (number) => underlying.current.blockFrame(kept(number)),
    isWithoutRules: (number) => underlying.current.isWithoutRules(kept(number)),
    annex: (number) => underlying.current.annex(kept(number)),
    rawBlock: (number, header) => underlying.current.rawBlock(kept(number), header),
    blockSummary: (number) => underlying.current.blockSummary(kept(number)),
    visitTransactions: (number, visit) => underlying.current.visitTransactions(kept(number), visit),
    transactionGroup: (number, group) => underlying.current.transactionGroup(kept(number), group),
    accessList: (number) => underlying.current.accessList(kept(number)),
    logContext(number) {
      const location = derived(underlying, (from) => from.logContext(kept(number)))
      const first = location()
      return first && { ...first, transactionHash: (index) => location()?.transactionHash(index) }
    },
    transactionHashes: (number) => underlying.current.transactionHashes(kept(number)),
    receipts: (number, pace) => reading((from) => from.receipts(kept(number), pace)),
    gasUsed: (number) => underlying.current.gasUsed(kept(number)),
    receiptList: (number) => underlying.current.receiptList(kept(number)),
    receipt: (number, index) => underlying.current.receipt(kept(number), index),
    transaction: (hash) => underlying.current.transaction(hash),
    logs: (number, visit, firstIndex) => reading((from) => from.logs(kept(number), visit, firstIndex)),
    indexedLogs: (search, range, visit) =>
      reading((from) => from.indexedLogs(search, { from: kept(range.from), to: range.to }, visit)),
    side: (key) => underlying.current.side(key),
    release: () => underlying.current.release(),
  }
}

/** Returns the state after block `number`, which reads from whichever view is current. */
function stateAt(underlying: Underlying, number: number): StateView {
  const view = derived(underlying, (from) => from.stateAt(requireRetained(underlying, number)))
  return {
    account: (address, out) => view().account(address, out),
    slot: (address, slot, out) => view().slot(address, slot, out),
    code: (hash) => view().code(hash),
    blockHash: (at, out) => view().blockHash(at, out),
    cachedAt: () => view().cachedAt?.(),
  }
}

/** Caches a value derived from the view, and derives it again after each renewal. */
function derived<T>(underlying: Underlying, derive: (from: StoreView) => T): () => T {
  let from = underlying.current
  let found = derive(from)
  return () => {
    if (from !== underlying.current) {
      // Update `from` only after `derive` has succeeded. The EVM may read again after `derive` has thrown,
      // and must not get the value from the old view, which has been released.
      found = derive(underlying.current)
      from = underlying.current
    }
    return found
  }
}

/**
 * Checks that a block's state has not been pruned since the call started.
 *
 * @throws HeadUnavailable
 */
function requireRetained({ current, head }: Underlying, number: number): number {
  if (number < current.historyFrom) throw new HeadUnavailable(head)
  return number
}

/**
 * Checks that the store still has its state trie, and returns `found`, which was read from it. The trie is
 * unavailable once a new build of it has begun.
 *
 * @throws HeadUnavailable
 */
function requireTrie<T>({ head }: Underlying, found: T | undefined): T {
  if (found === undefined) throw new HeadUnavailable(head)
  return found
}
