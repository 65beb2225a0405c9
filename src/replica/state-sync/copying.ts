/**
 * Entry point of state sync, which makes a cluster independent of its execution client's state. A replica
 * downloads the full state from a client or another member, and serves it to other members. See
 * docs/whole-state.md.
 */
import type { Exchange } from '#net/exchange.ts'
import { createConditions } from '#telemetry/conditions.ts'
import type { LabelledGauge } from '#io/meter.ts'
import type { Scope } from '#lib/scope.ts'
import { reading } from '#io/storage/key-value.ts'
import { readMark } from '#store/base-state/copy-mark.ts'
import type { Board } from '#store/progress/shared-status.ts'
import type { Store } from '#store/store.ts'
import { type CopierParts, runCopier } from './copier.ts'
import { giveState } from './serve/giver.ts'
import type { CopyOptions } from './options.ts'
import { type SourceOptions, type SourceParts, sourcesOf } from './sources.ts'
import { notNow } from './steady.ts'
import type { StateHandlers } from '#link/codec/state-sync.ts'

const LOOK_EVERY_MS = 250

export interface CopyingParts extends Omit<CopierParts & SourceParts, 'store' | 'sources' | 'onStalled'> {
  readonly board: Board
  readonly condition: LabelledGauge<{ code: ['state-sync/stalled'] }>
  /** Opens the store, which reads the synced state from `copy`. Called once the applier has caught up. */
  readonly openStore: () => Store
  /**
   * Starts the fetcher of snapshot chunks, which shares the `state-sync/stalled` condition. Returns its handlers
   * for requests from other members.
   */
  readonly keepChunks?: (onStalled: CopierParts['onStalled']) => StateHandlers
}

/**
 * Starts state sync as a task of `scope`. The task waits until the replica has caught up with its feed, and
 * exits if the feed starts at genesis.
 *
 * @returns the handler for state requests from other members
 */
export function startCopying(
  options: SourceOptions & Pick<CopyOptions, 'joinEveryMs'> & { readonly prove: string },
  parts: CopyingParts,
  scope: Scope,
): Exchange {
  const { board, clock, log } = parts
  const conditions = createConditions(['state-sync/stalled'], {
    log,
    gauge: parts.condition,
    changed: board.setCopyConditions,
  })
  const reasons: Record<string, string | undefined> = {}
  const stalls = (who: string) => (reason: string | undefined) => {
    reasons[who] = reason
    conditions.set('state-sync/stalled', Object.values(reasons).some(Boolean), { reason })
  }
  let opened: Store | undefined
  scope.spawn('state sync', async (signal) => {
    while (!board.isReady()) await clock.sleep(LOOK_EVERY_MS, signal)
    const store = (opened = parts.openStore())
    if (!store.hasHoles()) return log.info('feed starts at genesis: state sync is not needed')
    // If no member of the cluster syncs the state, having no source is not a failure.
    const isIdle = (): boolean => parts.found?.().state?.slot.length === 0 && !options.stateSync
    const sources = sourcesOf(options, { ...parts, store })
    while (
      !board.base() &&
      (sources.length === 0 || (isIdle() && reading(parts.copy, readMark) === undefined))
    )
      await clock.sleep(LOOK_EVERY_MS, signal)
    await runCopier(
      options,
      { ...parts, store, sources, onStalled: stalls('copier'), fetched: board.base },
      signal,
    )
  })
  const snapshot: Store['snapshot'] = () => {
    if (opened === undefined) throw notNow('replica is catching up')
    return opened.snapshot()
  }
  // Only a replica with `--state-sync` never waits for another one, so only it lets others wait for its
  // backfill.
  const isCopyingOlder = (): boolean => options.stateSync && (board.history()?.permille ?? 1_000) < 1_000
  const give = giveState({ snapshot }, parts.copy, {
    prove: options.prove,
    isCopyingOlder,
    more: parts.keepChunks?.(stalls('chunks')),
  })
  return async (request) => {
    if (scope.signal.aborted) throw notNow('replica is shutting down')
    return give(request)
  }
}
