/**
 * The part of a replica that makes a cluster independent of its execution client's state. It takes the whole state from
 * a client or a member, and gives it to other members. docs/whole-state.md is its page.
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
  readonly condition: LabelledGauge<{ code: ['copy/stalled'] }>
  /** Called once the applier has caught up. The store reads `copy`. */
  readonly openStore: () => Store
  /** Starts the keeper of a snapshot's chunks, which shares the condition. Returns its answers to members. */
  readonly keepChunks?: (onStalled: CopierParts['onStalled']) => StateHandlers
}

/** Returns the function that answers other members. */
export function startCopying(
  options: SourceOptions & Pick<CopyOptions, 'joinEveryMs'> & { readonly prove: string },
  parts: CopyingParts,
  scope: Scope,
): Exchange {
  const { board, clock, log } = parts
  const conditions = createConditions(['copy/stalled'], {
    log,
    gauge: parts.condition,
    changed: board.setCopyConditions,
  })
  const reasons: Record<string, string | undefined> = {}
  const stalls = (who: string) => (reason: string | undefined) => {
    reasons[who] = reason
    conditions.set('copy/stalled', Object.values(reasons).some(Boolean), { reason })
  }
  let opened: Store | undefined
  scope.spawn('copy the state', async (signal) => {
    while (!board.isReady()) await clock.sleep(LOOK_EVERY_MS, signal)
    const store = (opened = parts.openStore())
    if (!store.hasHoles()) return log.info('the feed begins at the genesis: there is no state to copy')
    // A cluster in which no member copies the state lacks nothing.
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
    if (opened === undefined) throw notNow('the replica is catching up')
    return opened.snapshot()
  }
  // Only this kind of replica never waits for another one, so others may wait for it.
  const isCopyingOlder = (): boolean => options.stateSync && (board.history()?.permille ?? 1_000) < 1_000
  const give = giveState({ snapshot }, parts.copy, {
    prove: options.prove,
    isCopyingOlder,
    more: parts.keepChunks?.(stalls('chunks')),
  })
  return async (request) => {
    if (scope.signal.aborted) throw notNow('the replica is stopping')
    return give(request)
  }
}
