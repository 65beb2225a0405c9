/** Reports the progress of state sync in metrics and log lines. */
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Meter } from '#base/io/meter.ts'
import { type KeyValue, reading } from '#base/io/storage/key-value.ts'
import { readStagedMarker } from '#store/base-state/staged-state.ts'
import { readSyncMarker, type StateSyncMarker } from '#store/base-state/sync-marker.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import { isEnd, type Range, fractionBelow } from '#store/base-state/entries.ts'
import { type Store, withView } from '#store/store.ts'
import { compareBytes, fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import { accountIn, Tag } from '#store/rows/rows.ts'
import type { StoreView } from '#store/store-view.ts'
import { EtaEstimator } from './eta.ts'
import type { Source, SourceCandidate } from './source.ts'
import { shareDone, shareHashed } from './staging/check.ts'

const LOG_EVERY_MS = 30_000
/** The most contracts whose size is queried for the progress estimate. All others count as average. */
const CONTRACTS_MAX = 1_024
const CONTRACTS_PER_BLOCK = 4
/** The approximate time to hash one staged leaf, and to load it. */
const SECONDS_PER_LEAF = { hashing: 2.2e-6, loading: 1e-6 }

export type Progress = ReturnType<typeof createProgress>

export function createProgress({
  clock,
  log,
  meter,
  store,
  copy,
  sharedStatus,
}: {
  readonly copy: KeyValue
  readonly sharedStatus: Pick<SharedStatus, 'setStagedProgress'>
  readonly store: Pick<Store, 'view'>
  readonly clock: Clock
  readonly log: Logger
  readonly meter: Meter
}) {
  const ratio = meter.gauge(
    'drover_replica_state_sync_progress_ratio',
    'State sync progress: the fraction of the state that has been copied and verified.',
  )
  const left = meter.gauge(
    'drover_replica_state_sync_remaining_seconds',
    'Estimated state sync time remaining.',
  )
  const leaves = meter.counter(
    'drover_replica_state_sync_leaves_total',
    'Synced state leaves: accounts and storage slots.',
  )

  /** Measures this process only, and excludes periods in which no source responded. */
  const estimate = new EtaEstimator()
  let lastMs = clock.nowMs()
  let loggedMs = lastMs
  let isInterrupted = true

  const isTimeToLog = (): boolean => {
    if (lastMs - loggedMs < LOG_EVERY_MS) return false
    loggedMs = lastMs
    return true
  }

  /** Returns true if the staged state is a copy from other replicas. Its leaves are counted as they are staged. */
  const hasPeerCopy = (): boolean => reading(copy, readStagedMarker).peers.length > 0

  /** Estimates the time to hash and load what remains of a copy from other replicas. */
  const secondsToVerify = (synced: Uint8Array): number => {
    const hashed = shareHashed(reading(copy, readStagedMarker))
    const { hashing, loading } = SECONDS_PER_LEAF
    return Math.ceil(
      estimate.totalLeaves() * (hashing * (1 - hashed) + loading * (1 - fractionBelow(synced))),
    )
  }

  /**
   * Shows the progress that is stored with the download: the key that the synced state has reached, any copy
   * from other replicas that is staged, and the remaining time. Returns the share that is done.
   */
  const show = ({ next, secondsLeft }: Pick<StateSyncMarker, 'next' | 'secondsLeft'>): number => {
    const staged = reading(copy, readStagedMarker)
    const isStaging = staged.peers.length > 0 && !isEnd(next)
    const share = isStaging ? shareDone(staged, next) : fractionBelow(next)

    ratio.set(share)
    left.set(secondsLeft)
    estimate.resume(secondsLeft)
    sharedStatus.setStagedProgress(
      isStaging ? { permille: Math.floor(1_000 * share), secondsLeft } : undefined,
    )
    return share
  }

  /** Shows a step of a copy from other replicas, which will take `secondsToCopy` more until it is all staged. */
  const showStaged = (message: string, secondsToCopy: number, source?: string): void => {
    const { next } = reading(copy, readSyncMarker) as StateSyncMarker
    const secondsLeft = secondsToCopy + secondsToVerify(next)
    const share = show({ next, secondsLeft })
    if (isTimeToLog()) log.info(message, { source, percent: Math.floor(1_000 * share) / 10, secondsLeft })
  }

  /** Returns the seconds that the download needs after this range, or 0 if they are not known yet. */
  const measure = (range: Range): number => {
    const ms = clock.nowMs() - lastMs
    lastMs += ms
    return estimate.update(range, ms)
  }

  return {
    show,

    /** Shows the download of a snapshot's chunks, for a store that is based on a snapshot. */
    showChunks({ permille, secondsLeft } = { permille: 0, secondsLeft: 0 }): void {
      ratio.set(permille / 1_000)
      left.set(secondsLeft)
      sharedStatus.setStagedProgress(undefined)
    },

    sampleSizes: createSizeSampler(store, estimate),
    totalLeaves: (): number => estimate.totalLeaves(),

    /** Restarts the measurement of time if a failure has interrupted it. */
    resume(): void {
      if (isInterrupted) lastMs = clock.nowMs()
      isInterrupted = false
    },

    interrupted(): void {
      isInterrupted = true
    },

    /**
     * Excludes the time that a source spends on one-time work ahead of its first range, such as verifying a
     * copy of reth's database, because it does not predict the remaining time.
     */
    preparing({ isLocal }: Pick<SourceCandidate, 'isLocal'>): void {
      lastMs = clock.nowMs()

      // A source that is not on this machine's disk prepares by fetching another replica's recent changes.
      if (!isLocal && isTimeToLog())
        log.info("fetching state changes since the source replica's sync, before the state itself")
    },

    /** Returns the seconds that remain after this range of the synced state, or 0 if they are not known yet. */
    estimate(range: Range): number {
      if (!hasPeerCopy()) return measure(range)

      lastMs = clock.nowMs()
      return secondsToVerify(range.to)
    },

    /** Records a range that has been staged. */
    staged(range: Range, source: string): void {
      leaves.add(range.entries.length)
      showStaged('syncing state', measure(range), source)
    },

    /** Records a step of the check of the staged state. */
    checking(): void {
      lastMs = clock.nowMs()
      showStaged('verifying the copied state', 0)
    },

    /** Records a range that has been stored. */
    added(
      { to, entries }: Range,
      { source, secondsLeft }: { readonly source: string; readonly secondsLeft: number },
    ): void {
      if (!hasPeerCopy()) leaves.add(entries.length)
      const share = show({ next: to, secondsLeft })

      if (isEnd(to)) return log.info('state sync complete', { source })
      if (!isTimeToLog()) return
      log.info('syncing state', { source, percent: Math.floor(1_000 * share) / 10, secondsLeft })
    },
  }
}

/**
 * Requests the sizes of a few contracts from `source`.
 * @param next the key that state sync has reached
 * @throws whatever the source throws
 */
type SizeSampler = (source: Source, next: Uint8Array) => Promise<void>

/**
 * Samples the storage size of contracts that are not synced yet, to improve the estimate of the remaining
 * time. The largest contracts are in active use, so the candidates are taken from new blocks.
 */
function createSizeSampler(store: Pick<Store, 'view'>, estimate: EtaEstimator): SizeSampler {
  const seen = new Set<Hex>()
  let lastNumber = 0

  /** Lists the contracts whose storage the head block changes, most changes first. Lists each block only once. */
  const busiest = (storeView: StoreView): Uint8Array[] => {
    const { number } = storeView.heads.head

    // Skip a head that was already listed, whose parent state is no longer kept (`historyFrom`), or that the
    // store is still moving to in several transactions (`catchingUpTo`).
    if (number === lastNumber || number <= storeView.historyFrom || storeView.catchingUpTo !== undefined)
      return []

    lastNumber = number
    const slots = storeView.changedBy(number).keys.filter(([tag]) => tag === Tag.slot)
    return [...Map.groupBy(slots, (tagged) => toHex(accountIn(tagged)))]
      .sort(([, a], [, b]) => b.length - a.length)
      .map(([account]) => fromHex(account))
  }

  return async (source, next) => {
    if (seen.size >= CONTRACTS_MAX) return
    const ahead = withView(store, busiest).filter(
      (account) => compareBytes(account, next) >= 0 && !seen.has(toHex(account)),
    )
    for (const account of ahead.slice(0, CONTRACTS_PER_BLOCK)) {
      const slots = await source.slotCount(account)
      if (slots === undefined) continue
      seen.add(toHex(account))
      estimate.setContractSize(account, slots)
    }
  }
}
