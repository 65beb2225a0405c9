/** Reports the progress of state sync in metrics and log lines. */
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Meter } from '#base/io/meter.ts'
import type { StateSyncMarker } from '#store/base-state/sync-marker.ts'
import { isEnd, type Range, fractionBelow } from '#store/base-state/entries.ts'
import { type Store, withView } from '#store/store.ts'
import { compareBytes, fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import { accountIn, Tag } from '#store/rows/rows.ts'
import type { StoreView } from '#store/store-view.ts'
import { EtaEstimator } from './eta.ts'
import type { Source, SourceCandidate } from './source.ts'

const LOG_EVERY_MS = 30_000
/** The most contracts whose size is queried for the progress estimate. All others count as average. */
const CONTRACTS_MAX = 1_024
const CONTRACTS_PER_BLOCK = 4

export type Progress = ReturnType<typeof createProgress>

export function createProgress({
  clock,
  log,
  meter,
  store,
}: {
  readonly store: Pick<Store, 'view'>
  readonly clock: Clock
  readonly log: Logger
  readonly meter: Meter
}) {
  const ratio = meter.gauge(
    'drover_replica_state_sync_progress_ratio',
    'State sync progress: the fraction of the hashed key space that has been synced.',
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

  /**
   * Shows the progress that is stored with the download: the key that it has reached, and the remaining time.
   */
  const show = ({ next, secondsLeft }: Pick<StateSyncMarker, 'next' | 'secondsLeft'>): void => {
    ratio.set(fractionBelow(next))
    left.set(secondsLeft)
    estimate.resume(secondsLeft)
  }

  return {
    show,

    /** Shows the download of a snapshot's chunks, for a store that is based on a snapshot. */
    showChunks({ permille, secondsLeft } = { permille: 0, secondsLeft: 0 }): void {
      ratio.set(permille / 1_000)
      left.set(secondsLeft)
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

    /** Returns the seconds that remain after this range, or 0 if they are not known yet. */
    estimate(range: Range): number {
      const ms = clock.nowMs() - lastMs
      lastMs += ms
      return estimate.update(range, ms)
    },

    /** Records a range that has been stored. */
    added(
      { to, entries }: Range,
      { source, secondsLeft }: { readonly source: string; readonly secondsLeft: number },
    ): void {
      leaves.add(entries.length)
      show({ next: to, secondsLeft })

      if (isEnd(to)) return log.info('state sync complete', { source })
      if (!isTimeToLog()) return
      log.info('syncing state', { source, percent: Math.floor(1_000 * fractionBelow(to)) / 10, secondsLeft })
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
