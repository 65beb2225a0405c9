/**
 * Brings a store to the point where it can follow the feed: opens or restores it, catches it up, and creates
 * its applier.
 */
import { hasLost } from '#cluster/feed/codec/truncation.ts'
import { isSnapshotUnreadable } from '#base/io/storage/object-store.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import { Fault, hasFaultCode } from '#base/lib/fault.ts'
import { AnnouncedSettings } from '#replica/sync/commit/announced-settings.ts'
import { createForkTracker } from '#replica/sync/commit/fork-schedule.ts'
import { withView, type Store } from '#store/store.ts'
import { Applier, type ApplierDeps, type ApplierOptions } from './applier.ts'
import { catchUp } from './catch-up.ts'
import { type FollowContext, type FollowDeps, type FollowOptions, retryWhileDiskFull } from './follow-feed.ts'
import { joinAtHead } from './on-demand.ts'
import { rejoinFeed } from './rejoin.ts'
import { isAheadOfFeed, joinTrimmedFeed, matchFeed, prepareStore } from './starting-point.ts'

interface StartDeps extends FollowContext, Pick<ApplierDeps, 'moved'> {
  readonly feed: RecordLog
  readonly settings: AnnouncedSettings
  readonly onRecords: () => void
  /**
   * When the store of an on-demand replica became unable to continue on the feed. Set until it has started
   * over.
   */
  readonly stuckSinceMs: number | undefined
}

/** Returns an applier that continues where the catch-up has ended, and the tracker of its fork schedule. */
export async function startApplier(
  options: FollowOptions,
  { moved, settings, onRecords, ...deps }: StartDeps,
  signal: AbortSignal,
) {
  const { feed, store, genesis, sharedStatus, conditions } = deps
  const rejoin = (): Promise<void> => {
    reportTruncated(deps)
    return rejoinFeed(options, { ...deps, moved, onRecords }, signal)
  }

  await retryWhileDiskFull(() => open(options, { ...deps, moved }, signal), deps, signal)
  shareTraceFormat(deps)

  const forks = createForkTracker(genesis?.config, deps)
  const start = await retryWhileDiskFull(
    () => catchUp(options, { ...deps, forks, rejoin }, signal),
    deps,
    signal,
  )
  forks.updateConditions()

  await settings.recall(feed, start.position, signal)
  const applier = new Applier(options, { ...deps, moved, forks, settings }, start)

  // Report a replica that lacks the state and has no source for it. The replicas of a dev node are meant to fetch no
  // state, because such a node can change it without a block.
  const needsState = store.hasPartialState() && !applier.followsDevNode()
  conditions.set('replica/no-masters', deps.hasNoStateSource === true && needsState)

  sharedStatus.setSequence(start.sequence)
  deps.onApplier?.(applier)
  sharedStatus.setApplied(start.position)
  conditions.set('feed/truncated', false)
  return { applier, forks }
}

/**
 * Creates the tracker of the nodes' RPC settings, which masters announce. It sets a condition if a node's
 * `trace_*` results have another format than the one that this replica serves.
 */
export function followSettings(options: FollowOptions, deps: FollowContext): AnnouncedSettings {
  const { sharedStatus, conditions } = deps
  shareTraceFormat(deps)
  return new AnnouncedSettings(sharedStatus.settings, deps.log, (formats) => {
    // Report nothing for a master's local store, which serves no traces.
    if (options.isLocalStore) return

    const isChosen = options.traceFormat !== undefined
    const served = options.traceFormat ?? sharedStatus.settings.learned().traceFormat
    const differing = formats.find((format) => format !== served)
    const fields = { served, client: differing }
    conditions.set('replica/trace-format-mismatch', differing !== undefined && !isChosen, fields)
    conditions.set('replica/trace-format-pinned', differing !== undefined && isChosen, fields)
  })
}

/**
 * Tells the RPC threads the format of `trace_*` results that the feed's first record has set for this store.
 */
function shareTraceFormat({ sharedStatus, store }: FollowContext): void {
  sharedStatus.settings.setTraceFormat(store.identity()?.traceFormat ?? 'reth')
}

/** Returns the applier if it can continue after a reconnect, or undefined if it has read records that are lost. */
export async function resumeApplier(
  applier: Applier,
  feed: RecordLog,
  deps: FollowContext,
): Promise<Applier | undefined> {
  await matchFeed(deps.store, deps.genesis, feed)

  const last = applier.lastRead()
  const hasLostRecords = await (last ? hasLost(feed, last) : isAheadOfFeed(deps.store, feed))
  if (!hasLostRecords) return applier

  applier.close()
  reportTruncated(deps)
  return undefined
}

/** Reports that the feed is reachable, but has lost records that this replica has read. */
function reportTruncated({ conditions, store, sharedStatus }: FollowContext): void {
  conditions.set('feed/unreachable', false)
  conditions.set('feed/truncated', true, { position: sharedStatus.applied(), block: headNumber(store) })
}

export function headNumber(store: Store): number {
  return withView(store, ({ heads }) => heads.head.number)
}

/** Creates or validates the store, and notifies the RPC threads that they can open it. */
async function open(
  { horizon, isOnDemand, genesisPath }: FollowOptions,
  deps: Omit<StartDeps, 'settings' | 'onRecords'>,
  signal: AbortSignal,
): Promise<void> {
  const { feed, rpcThreads, sharedStatus, store, genesis, fetchJoinPoint } = deps

  // Go on without an unreadable snapshot, because the store may not need it.
  const snapshotFault = await deps.restore?.(feed).catch((error: unknown) => {
    if (isSnapshotUnreadable(error)) return error
    throw error
  })

  const prepare = async () => {
    // Move the store to another member's join point if necessary. An on-demand replica does so unless it is
    // near the feed's end, and any other only if the feed has been trimmed past its position. In the latter
    // case, never move the existing store of an archive (`--state-history all`), because only an operator may
    // discard its state history.
    if (fetchJoinPoint && isOnDemand)
      await joinAtHead({ stuckSinceMs: deps.stuckSinceMs, genesisPath }, { ...deps, fetchJoinPoint }, signal)
    else if (fetchJoinPoint && (horizon.kind !== 'all' || store.identity() === undefined))
      await joinTrimmedFeed(store, { feed, fetch: fetchJoinPoint }, signal)
    return prepareStore(store, genesis, feed, signal)
  }
  const { sequence, position } = await prepare().catch((error: unknown) => {
    // Report the snapshot's fault as the cause if the snapshot would have helped.
    const needsSnapshot = hasFaultCode(error, ['state-sync/no-source', 'feed/too-old'])
    throw needsSnapshot && snapshotFault ? snapshotFault : error
  })
  if (snapshotFault) deps.log.warn('starting without a snapshot', { reason: snapshotFault.message })

  deps.metrics.generation.set(store.identity()?.generation ?? 0)
  sharedStatus.setSequence(sequence)
  sharedStatus.setApplied(position)
  sharedStatus.setFeedEnd((await feed.bounds()).next)
  rpcThreads.post({ kind: 'opened' })
}

/**
 * Marks the store as damaged, so that the next start rebuilds it, if `cause` shows that it cannot continue on
 * a feed that has lost records. An archive (`--state-history all`) is never marked. Returns the error to exit
 * with.
 */
export function markIfUnusable(
  cause: unknown,
  { horizon }: ApplierOptions,
  { markDamaged }: FollowDeps,
): unknown {
  const isUnusable = cause instanceof Fault && cause.detail['needsRebuild'] === true
  if (!isUnusable || horizon.kind === 'all' || markDamaged === undefined) return cause

  const reason = `the feed has lost records without which this store cannot continue (${cause.code})`
  markDamaged(reason)
  return new Fault('store/damaged', `${reason}: the next start rebuilds it`)
}
