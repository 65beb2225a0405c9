/**
 * The state syncer: downloads the state that predates the feed, in the background while the replica serves
 * requests. It is the only writer of the synced state (store/base-state/synced-state.ts).
 *
 * It fetches ranges in key order from one source. After any Fault it resumes at the stored cursor with the
 * next source, so a kill or a lost connection costs one range.
 *
 * Invariant: a range is stored only after its bytecode, and only if the block at which it was read is
 * canonical in this store.
 */
import { describeBlock } from '#chain/block/block-ref.ts'
import { keccak256 } from '#wasm/keccak.ts'
import { type Hex, toHex } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import { anySignal } from '#lib/abort.ts'
import type { Clock } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import type { Meter } from '#io/meter.ts'
import { type KeyValue, reading } from '#io/storage/key-value.ts'
import { addCodes, addRange, resetSyncedState, hasCode } from '#store/base-state/synced-state.ts'
import { type StateSyncMarker, readSyncMarker } from '#store/base-state/sync-marker.ts'
import { FIRST_KEY, isEnd, type Range } from '#store/base-state/entries.ts'
import { OVERLAY } from '#store/base-state/local-layer.ts'
import { codeHashIn } from '#store/rows/rows.ts'
import { inSnapshot, type Store } from '#store/store.ts'
import { createJoinPointUpdater } from './serve/join-points.ts'
import { CODES_MAX, SYNC_BACKOFF_MAX_MS } from './limits.ts'
import type { StateSyncOptions } from './options.ts'
import { createProgress, type Progress } from './progress.ts'
import type { OpenSource, Source } from './source.ts'
import { notReady, requireApplied } from './store-reads.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'

const RETRY_MS_MIN = 250
/** Members start in any order, so failures are reported only after they have lasted this long. */
const STALL_GRACE_MS = 15_000
const POLL_INTERVAL_MS = 1_000

export interface StateSyncerDeps {
  /** Must have caught up with its feed. It reads the synced state from `copy`. */
  readonly store: Pick<Store, 'snapshot'>
  /** The database of the synced state. */
  readonly copy: KeyValue
  readonly sources: readonly OpenSource[]
  /** Download progress of a snapshot's chunks. A store that is based on a snapshot needs no state sync. */
  readonly fetched?: SharedStatus['baseProgress']
  /** @throws Fault if the disk of the synced state has too little free space for a range */
  readonly requireFreeSpace: () => void
  /** Called with the reason when the sources keep failing, and with undefined when one works again. */
  readonly onStalled: (reason: string | undefined) => void
  readonly clock: Clock
  readonly log: Logger
  readonly meter: Meter
}

/** Runs state sync, and then keeps a join point up to date. Throws the signal's reason when it is aborted. */
export async function runStateSyncer(
  { joinEveryMs }: Pick<StateSyncOptions, 'joinEveryMs'>,
  deps: StateSyncerDeps,
  signal: AbortSignal,
): Promise<never> {
  const { sources, clock, log } = deps
  const progress = createProgress(deps)
  const updateJoinPoint = createJoinPointUpdater(joinEveryMs, deps)
  let failures = 0
  let failingSinceMs = 0
  const succeeded = (): void => {
    failures = 0
    deps.onStalled(undefined)
  }
  for (let turn = 0; ; turn++) {
    while (sources.length === 0 || inSnapshot(deps.store, (snapshot) => snapshot.baseMarker())) {
      progress.showChunks(deps.fetched?.())
      succeeded()
      await clock.sleep(RETRY_MS_MIN, signal)
    }
    const attempt = new AbortController()
    try {
      const mark = validCursor(deps)
      progress.show(mark)
      if (isEnd(mark.next)) {
        dropOverlay(deps.copy)
        updateJoinPoint()
        succeeded()
      } else {
        const open = sources[turn % sources.length] as OpenSource
        await syncFrom(await open(anySignal(signal, attempt.signal)), mark, { ...deps, progress, succeeded })
      }
    } catch (error) {
      if (signal.aborted || !(error instanceof Fault)) throw error
      log.debug('state sync attempt failed', { code: error.code, reason: error.message })
      if (++failures === 1) failingSinceMs = clock.nowMs()
      if (clock.nowMs() - failingSinceMs >= STALL_GRACE_MS) deps.onStalled(error.message)
      progress.interrupted()
    } finally {
      attempt.abort()
    }
    const retryMs = Math.min(
      SYNC_BACKOFF_MAX_MS,
      RETRY_MS_MIN * 2 ** Math.floor((failures - 1) / sources.length),
    )
    await clock.sleep(failures === 0 ? POLL_INTERVAL_MS : retryMs, signal)
  }
}

/**
 * Returns the sync cursor that is valid for the store. Discards synced state that can never become valid.
 * @throws Fault state-sync/not-ready
 */
function validCursor({ store, copy, log }: StateSyncerDeps): StateSyncMarker {
  const { valid, first, head } = inSnapshot(store, (snapshot) => {
    if (snapshot.catchingUpTo !== undefined)
      throw notReady('store is in the middle of a multi-transaction commit')
    if (snapshot.baseMarker() !== undefined) throw notReady('store is based on a snapshot')
    return { valid: snapshot.stateSyncMarker(), first: snapshot.first(), head: snapshot.heads.head }
  })
  if (valid !== undefined) return valid
  const old = reading(copy, readSyncMarker)
  if (old === undefined) log.info('starting state sync')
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
  return resetSyncedState(copy, first)
}

/** Downloads ranges from one source until the state is complete or the source has nothing new. */
async function syncFrom(
  source: Source,
  mark: StateSyncMarker,
  deps: StateSyncerDeps & { readonly progress: Progress; readonly succeeded: () => void },
): Promise<void> {
  const { store, copy, progress } = deps
  const preparing = (): void => {
    deps.requireFreeSpace()
    deps.succeeded()
    progress.preparing()
  }
  progress.resume()
  for (let { next } = mark; !isEnd(next); ) {
    const from = next
    await progress.sampleSizes(source, from)
    for await (const { readAt, ...range } of source.ranges(from, preparing)) {
      deps.requireFreeSpace()
      await fetchCodes(range, source, copy)
      requireApplied(store, readAt)
      const secondsLeft = progress.estimate(range)
      addRange(copy, range, { readAt, secondsLeft })
      progress.added(range, { source: source.name, secondsLeft })
      deps.succeeded()
      next = range.to
    }
    if (next === from) return
  }
}

/** Clears the overlay. Once state sync is complete, all its rows have been merged. */
function dropOverlay(copy: KeyValue): void {
  if (reading(copy, (tx) => tx.seek(OVERLAY, FIRST_KEY) !== undefined)) copy.clear(OVERLAY)
}

async function fetchCodes({ entries }: Range, source: Source, copy: KeyValue): Promise<void> {
  const wanted = new Map<Hex, Uint8Array>()
  reading(copy, (tx) => {
    for (const { slot, value } of entries) {
      const hash = slot.length === 0 ? codeHashIn(value) : undefined
      if (hash !== undefined && !hasCode(tx, hash)) wanted.set(toHex(hash), hash)
    }
  })
  while (wanted.size > 0) {
    const received = await source.codes([...wanted.values()].slice(0, CODES_MAX))
    const codes = received.filter((code) => wanted.delete(toHex(keccak256(code))))
    if (codes.length === 0)
      throw new Fault(
        'state-sync/no-code',
        `${source.name} did not return the bytecode with hash ${wanted.keys().next().value}`,
      )
    addCodes(copy, codes)
  }
}
