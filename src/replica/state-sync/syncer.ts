/**
 * The state syncer: downloads the state that predates the feed, in the background while the replica serves
 * requests. It is the only writer of the result, the *synced state* or *copy*, which has a database of its
 * own (store/base-state/synced-state.ts).
 *
 * It fetches ranges of accounts and slots in key order from one source, and stores each with a *marker* of
 * the key that it has reached. After any Fault it resumes at that key with the next source (failover.ts), so
 * a kill or a lost connection costs at most two ranges.
 *
 * Invariant: a range is stored only after its bytecode, and only if the block at which it was read is
 * canonical in this store. It enters the synced state only with a proof, or as part of a state that has matched
 * a state root. Other replicas' ranges are therefore staged first (staging/peer-copy.ts).
 */
import { type BlockRef, describeBlock } from '#ethereum/chain/block/block-ref.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { type Hex, toHex } from '#base/lib/bytes.ts'
import type { SpaceClaim } from '#base/io/storage/disk-floor.ts'
import { estimateStore } from '#store/size-estimate.ts'
import { Fault, faultCode } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import { anySignal } from '#base/lib/abort.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Meter } from '#base/io/meter.ts'
import { type KeyValue, reading } from '#base/io/storage/key-value.ts'
import { addCodes, addRange, resetSyncedState, hasCode } from '#store/base-state/synced-state.ts'
import { type StateSyncMarker, readSyncMarker } from '#store/base-state/sync-marker.ts'
import { FIRST_KEY, fractionBelow, HASH_BYTES, isEnd, type Range } from '#store/base-state/entries.ts'
import { clearOverlay } from '#store/base-state/local-layer.ts'
import { discardStagedState, readStagedMarker, stagedBytes } from '#store/base-state/staged-state.ts'
import { codeHashIn } from '#store/rows/rows.ts'
import { withView, type Store } from '#store/store.ts'
import { createJoinPointUpdater, type JOIN_POINT_INTERVAL } from './serve/join-points.ts'
import { Failover, type SyncProblem } from './failover.ts'
import { CODES_MAX, PIPELINE_DEPTH } from './limits.ts'
import { discardOverlay } from './member-source.ts'
import { createProgress, type Progress } from './progress.ts'
import type { Source, SourceCandidate } from './source.ts'
import {
  type PeerCopyDeps,
  stagedCandidate,
  stagePeerRange,
  stagingCursor,
  verifyPeerCopy,
} from './staging/peer-copy.ts'
import { notReady, requireApplied } from './store-reads.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import { waitForTick } from '#base/io/ticks.ts'

const POLL_INTERVAL_MS = 250
/** How often the syncer checks for work, such as a new join point, while it has no state to download. */
const COMPLETE_POLL_INTERVAL_MS = 1_000
/** The longest time between two checks of a complete copy, even if `version` stays the same. */
const UNCHANGED_MS_MAX = 10_000
/** The faults which show that a replica's state is wrong, even before its root is known. */
const WRONG_STATE_CODES: readonly FaultCode[] = ['state-sync/no-code', 'state-sync/malformed']

export interface StateSyncerDeps extends PeerCopyDeps {
  readonly sharedStatus: Pick<SharedStatus, 'setStagedFrom' | 'setStagedProgress'>
  /** Returns a value that changes with each block and each condition of the replica. */
  readonly version?: () => string
  /** The store, which must have caught up with its feed. It reads the synced state from `copy`. */
  readonly store: Pick<Store, 'view'>
  /** The database of the synced state. */
  readonly copy: KeyValue
  /** Lists the sources that are known now, best first. */
  readonly sources: () => readonly SourceCandidate[]
  /** Download progress of a snapshot's chunks. A store that is based on a snapshot needs no state sync. */
  readonly fetched?: SharedStatus['baseProgress']
  /** Reserves disk space for the rest of the copy. */
  readonly space: SpaceClaim
  /** True if the state is of no use without its trie, so that both must fit. */
  readonly needsTrie?: boolean
  /** Called with a problem while no source works, and with undefined when one works again. */
  readonly onProblem: (problem: SyncProblem | undefined) => void
  /** Called periodically while the replica needs no more state from any source. It may throw a Fault. */
  readonly onComplete?: () => void
  readonly clock: Clock
  readonly log: Logger
  readonly meter: Meter
}

/** Runs state sync, and then keeps a join point up to date. Throws the signal's reason when it is aborted. */
export async function runStateSyncer(
  joinPointInterval: typeof JOIN_POINT_INTERVAL,
  given: StateSyncerDeps,
  signal: AbortSignal,
): Promise<never> {
  const deps: StateSyncerDeps = {
    ...given,
    sources: () => [stagedCandidate(given) ?? [], given.sources()].flat(),
    onWrongState(peers, reason) {
      for (const peer of peers) failover.accused(peer)
      given.onWrongState(peers, reason)
    },
  }
  const { clock } = deps
  const progress = createProgress(deps)
  const updateJoinPoint = createJoinPointUpdater(joinPointInterval, deps)
  const failover = new Failover(deps)

  /** Returns true if the store is based on a snapshot, or lacks state but has no source to try. */
  const isIdle = (): boolean =>
    withView(deps.store, (storeView) => {
      const isComplete = isEnd(storeView.stateSyncMarker()?.next ?? FIRST_KEY)
      return storeView.baseMarker() !== undefined || (deps.sources().length === 0 && !isComplete)
    })

  /** Reports the download of a snapshot and maintains the join point, while there is no state to sync. */
  const maintainWhileIdle = (): void => {
    progress.showChunks(deps.fetched?.())
    failover.succeeded()
    try {
      if (deps.fetched?.() !== undefined) updateJoinPoint()
    } catch (error) {
      if (faultCode(error) !== 'store/disk-low') throw error // the applier reports a full disk
    }
  }

  /**
   * Frees the temporary tables that only the download needed (the overlay and the staged state), and
   * maintains the join point.
   */
  const maintainCompleteCopy = (): void => {
    clearOverlay(deps.copy) // all its rows have been merged
    discardStagedState(deps.copy)
    updateJoinPoint()
    deps.onComplete?.()
    failover.completed()
    failover.succeeded()
  }

  for (;;) {
    while (isIdle()) {
      maintainWhileIdle()
      await waitForTick(clock, COMPLETE_POLL_INTERVAL_MS, signal)
    }

    // Make one attempt: download from the best source until it fails, or maintain the copy if it is complete.
    const version = deps.version?.()
    const attempt = new AbortController()
    let isComplete = false
    let candidate: SourceCandidate | undefined
    try {
      const mark = validCursor(deps)
      progress.show(mark)
      if (isEnd(mark.next)) {
        maintainCompleteCopy()
        isComplete = true
      } else {
        deps.space.check(bytesFrom(mark.next, progress, deps))
        candidate = failover.next()
      }

      if (candidate !== undefined) {
        const source = await candidate.open(anySignal(signal, attempt.signal))
        await syncFrom(source, mark, { ...deps, progress, failover, candidate, signal })
      }
    } catch (error) {
      if (signal.aborted || !(error instanceof Fault)) throw error
      if (candidate?.peer !== undefined && WRONG_STATE_CODES.includes(error.code)) {
        deps.onWrongState([candidate.peer], error.message)
        discardOverlay(deps.copy) // it may have the wrong value
      }
      failover.failed(error, candidate)
      progress.interrupted()
    } finally {
      attempt.abort()
    }

    // After trying a source, go on to the next at once, because each source has its own backoff.
    if (isComplete) await waitForChange(version, deps, signal)
    else await clock.sleep(candidate === undefined ? POLL_INTERVAL_MS : 0, signal)
  }
}

/**
 * Waits until `version` changes, so that a complete copy needs another check. The wait is bounded, because
 * damage to the copy's files does not change the version.
 */
async function waitForChange(
  before: string | undefined,
  { clock, version }: StateSyncerDeps,
  signal: AbortSignal,
): Promise<void> {
  const untilMs = clock.nowMs() + UNCHANGED_MS_MAX
  do await waitForTick(clock, COMPLETE_POLL_INTERVAL_MS, signal)
  while (version !== undefined && version() === before && clock.nowMs() < untilMs)
}

/**
 * Returns the marker at which the download continues. If the synced state can never become valid for the
 * store, it discards that state and returns the marker of an empty copy. That happens if the copy did not
 * match the state root, if the store has moved to a newer start block, or if a reorg has removed a block at
 * which it was read.
 *
 * @throws Fault state-sync/not-ready
 */
function validCursor({ store, copy, log }: StateSyncerDeps): StateSyncMarker {
  const { valid, first, head, copyNumberMin } = withView(store, (storeView) => {
    if (storeView.catchingUpTo !== undefined)
      throw notReady('store is in the middle of a multi-transaction commit')
    if (storeView.baseMarker() !== undefined) throw notReady('store is based on a snapshot')
    const { copyNumberMin } = storeView.repairMarker()
    return {
      valid: storeView.stateSyncMarker(),
      first: storeView.first(),
      head: storeView.heads.head,
      copyNumberMin,
    }
  })
  if (valid !== undefined) return valid

  // Start over and log why, unless the store may still catch up with the block at which the old state was
  // read (`readAt`). Downloads are numbered, and those below `copyNumberMin` have been found wrong. `since`
  // is the store's start block when the download began.
  const old = reading(copy, readSyncMarker)
  if (old === undefined) log.info('starting state sync')
  else if (old.copyNumber < copyNumberMin) log.warn('synced state was wrong: restarting state sync')
  else if (first.number > old.since.number)
    log.warn('store was reset to a newer block: restarting state sync', {
      block: describeBlock(first),
    })
  else if (head.number >= old.readAt.number)
    log.warn('state was synced at a block that is no longer canonical: restarting state sync', {
      block: describeBlock(old.readAt),
    })
  else
    throw notReady(
      `state was synced at block ${old.readAt.number}, but the store is only at block ${head.number}`,
    )
  return resetSyncedState(copy, first, copyNumberMin)
}

interface AttemptDeps extends StateSyncerDeps {
  readonly progress: Progress
  readonly failover: Failover
  readonly candidate: SourceCandidate
  readonly signal: AbortSignal
}

/** Where the ranges of a download go: to the staged state, or to the synced state. */
interface Target {
  /** The key at which the download starts. */
  readonly from: Uint8Array
  /** Returns the key at which the synced state ends once `range` is stored. */
  syncedTo(range?: Range): Uint8Array
  store(range: Range & { readonly readAt: BlockRef }): void
}

/**
 * Gets state from one source. If its ranges must be staged, it does that and returns, or checks and loads the
 * staged state if that is complete already.
 */
async function syncFrom(source: Source, mark: StateSyncMarker, deps: AttemptDeps): Promise<void> {
  const { copy, progress, failover, signal } = deps
  const toSyncedState = (from: Source): Target => ({
    from: mark.next,
    syncedTo: (range) => range?.to ?? mark.next,
    store({ readAt, ...range }) {
      // Free any staged state once another source has taken over, so that its pages can be reused.
      if (from.origin.kind !== 'staged') discardStagedState(copy)

      // A mismatch may also come from the store's own rows, which proofs and dumps do not cover. Leave the copy
      // unverified then, so that the replica checks its root.
      const isVerified = from.origin.kind === 'staged' || !failover.hasAccused
      const secondsLeft = progress.estimate(range)
      addRange(copy, range, { readAt, secondsLeft, isVerified })
      progress.added(range, { source: from.name, secondsLeft })
    },
  })
  const toStagedState = (from: Uint8Array): Target => ({
    from,
    syncedTo: () => mark.next,
    store(range) {
      // Free what is left of a copy of reth's database.
      if (reading(copy, readStagedMarker).peers.length === 0) discardStagedState(copy)

      stagePeerRange(range, source, copy)
      progress.staged(range, source.name)
    },
  })

  const staged = stagingCursor(source, mark.next, copy)
  if (staged === undefined) return download(source, toSyncedState(source), deps)
  if (!isEnd(staged)) return download(source, toStagedState(staged), deps)

  const onStep = (): void => {
    deps.space.check(0)
    failover.succeeded(deps.candidate)
    progress.checking()
  }
  const verified = await verifyPeerCopy(source, { onStep, signal }, deps)
  if (verified !== undefined) await download(verified, toSyncedState(verified), deps)
}

/** Downloads ranges from one source until it has sent the last one or has nothing new, or a better one appears. */
async function download(source: Source, target: Target, deps: AttemptDeps): Promise<void> {
  const { store, copy, progress, failover, candidate } = deps
  const preparing = (): void => {
    // Claim the disk space now for a local source, which may stage the whole state before its first range.
    if (candidate.isLocal) deps.space.hold(bytesFrom(target.syncedTo(), progress, deps))
    deps.space.check(0)
    failover.succeeded(candidate)
    progress.preparing(candidate)
  }

  progress.resume()
  for (let next = target.from; !isEnd(next) && !failover.hasBetterThan(candidate);) {
    const from = next
    await progress.sampleSizes(source, from)
    const ranges = source.ranges(from, preparing)[Symbol.asyncIterator]()
    for (let step = await ranges.next(); !step.done;) {
      const range = step.value

      // Claim the disk space only now that a range has arrived. A replica that is waiting for another one on the same
      // volume must leave the space to that one.
      deps.space.hold(bytesFrom(target.syncedTo(range), progress, deps))
      await source.pause?.()

      // Request the bytecode before the next range, because a node serves a peer's requests one after
      // another. Only a node's P2P port has `pause`, which keeps to the duty cycle, and only there is the
      // next range requested ahead.
      const codes = fetchCodes(range, source, copy)
      const ahead = source.pause && ranges.next()
      ahead?.catch(() => {}) // it is never awaited if another step fails first
      await codes

      requireApplied(store, range.readAt)
      target.store(range)
      failover.succeeded(candidate)

      next = range.to
      step = await (ahead ?? ranges.next())
    }
    if (next === from) return failover.hadNothingNew(candidate)
  }
}

/**
 * Estimates the disk space that the copy needs from the key `next` on: the state's share of the remaining
 * keys, less what the staged state already takes, plus the trie if one is needed. Returns 0 if it is not
 * known yet.
 */
function bytesFrom(
  next: Uint8Array,
  progress: Progress,
  { store, copy, needsTrie }: StateSyncerDeps,
): number {
  const { genesisHash } = withView(store, (storeView) => storeView.identity())
  const { stateBytes, trieBytes } = estimateStore(genesisHash, progress.totalLeaves())
  const missingBytes = Math.max(0, (1 - fractionBelow(next)) * stateBytes - stagedBytes(copy))
  return isEnd(next) ? 0 : missingBytes + (needsTrie ? trieBytes : 0)
}

/** Fetches and stores the bytecode of a range's accounts that the copy does not have yet. */
async function fetchCodes({ entries }: Range, source: Source, copy: KeyValue): Promise<void> {
  const wanted = new Map<Hex, Uint8Array>()
  reading(copy, (tx) => {
    for (const { slot, value } of entries) {
      const hash = slot.length === 0 ? codeHashIn(value) : undefined
      if (hash !== undefined && hash.length < HASH_BYTES)
        throw new Fault('state-sync/malformed', `${source.name} has sent an account that cannot be decoded`)
      if (hash !== undefined && !hasCode(tx, hash)) wanted.set(toHex(hash), hash)
    }
  })

  // Send several requests at once to a source with `pause`, which is a node's P2P port. Leave one of its
  // `PIPELINE_DEPTH` requests for the next range.
  const requestsMax = source.pause ? PIPELINE_DEPTH - 1 : 1
  while (wanted.size > 0) {
    const hashes = [...wanted.values()].slice(0, requestsMax * CODES_MAX)
    const requests = []
    while (hashes.length > 0) requests.push(source.codes(hashes.splice(0, CODES_MAX)))
    const received = (await Promise.all(requests)).flat()

    // Accept only code with a wanted hash, and remove that hash from the list.
    const codes = received.filter((code) => wanted.delete(toHex(keccak256(code))))
    if (codes.length === 0)
      throw new Fault(
        'state-sync/no-code',
        `${source.name} did not return the bytecode with hash ${wanted.keys().next().value}`,
      )
    addCodes(copy, codes)
  }
}
