/**
 * Entry point of state sync, which makes a cluster independent of its node's state. A replica downloads the
 * full state from a node or another member, or loads it from a dump, and serves it to other members. The
 * *syncer* (syncer.ts) does the download, into a database of its own (`copy`). See
 * docs/internals/replica.md#state-sync.
 */
import { accuseReplica } from '#cluster/link/accuse.ts'
import type { Exchange } from '#cluster/net/exchange.ts'
import { createConditions } from '#base/telemetry/conditions.ts'
import type { LabelledGauge } from '#base/io/meter.ts'
import type { Scope } from '#base/lib/scope.ts'
import { reading } from '#base/io/storage/key-value.ts'
import { readSyncMarker } from '#store/base-state/sync-marker.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import type { Store } from '#store/store.ts'
import { COPIES_KEEP_FAILING } from './repair/repair-state.ts'
import { type StateSyncerDeps, runStateSyncer } from './syncer.ts'
import type { RethFiles } from './reth/find-database.ts'
import { RethSource } from './reth/reth-source.ts'
import { createStateServer } from './serve/state-server.ts'
import { JOIN_POINT_INTERVAL } from './serve/join-points.ts'
import { type SourceOptions, type SourceDeps, createSources } from './sources.ts'
import { notReady } from './store-reads.ts'
import type { StateHandlers } from '#cluster/link/codec/state-sync.ts'
import { syncsFromNode } from './options.ts'
import { waitForTick } from '#base/io/ticks.ts'

const CONDITIONS = [
  'state-sync/stalled',
  'state-sync/no-source',
  'state-sync/wrong-root',
  'snapshot/unreadable',
] as const
const POLL_INTERVAL_MS = 250
/** How often to check whether a source has appeared. Gossip offers one at most this often. */
const SOURCE_INTERVAL_MS = 1_000
/** After this many wrong copies from replicas, the cause is probably in the store's own rows, which each check includes. */
const WRONG_COPIES_MAX = 3
/** The attempts to deliver an accusation, which outlast a restart of the accused replica. */
const ACCUSATION = { attemptsMax: 10, intervalMs: 30_000 }

export interface StateSyncDeps
  extends Omit<StateSyncerDeps & SourceDeps, 'store' | 'sources' | 'onProblem' | 'onWrongState' | 'reth'> {
  /** The files that may be reth's database. */
  readonly rethFiles?: RethFiles
  readonly sharedStatus: SharedStatus
  /** Makes this replica suspect the rows that blocks have written to its store. */
  readonly accuseSelf: (reason: string) => void
  readonly condition: LabelledGauge<{ code: typeof CONDITIONS }>
  /**
   * Opens the store, which reads the keys that it lacks from `copy`. Called once the applier has caught up.
   */
  readonly openStore: () => Store
  /**
   * Starts the fetcher of snapshot chunks, which shares the `state-sync/stalled` condition. Returns its handlers
   * for requests from other members.
   */
  readonly startChunkFetcher?: (
    onStalled: (reason: string | undefined, outage?: string) => void,
  ) => StateHandlers
  /** The handlers that serve old blocks. */
  readonly blockHandlers?: StateHandlers
}

/**
 * Starts state sync as a task of `scope`. The task waits until the replica has caught up with its feed, and
 * exits if the feed starts at genesis.
 *
 * @returns the handler for state requests from other members
 */
export function startStateSync(options: SourceOptions, deps: StateSyncDeps, scope: Scope): Exchange {
  const { sharedStatus, clock, log } = deps
  const conditions = createConditions(CONDITIONS, {
    log,
    gauge: deps.condition,
    changed: sharedStatus.setStateSyncConditions,
  })

  // The syncer and the chunk fetcher share `state-sync/stalled`, which is active while either has a reason.
  const reasons: Record<string, string | undefined> = {}
  const reportStall = (task: 'syncer' | 'chunks', reason: string | undefined): void => {
    reasons[task] = reason
    conditions.set('state-sync/stalled', Object.values(reasons).some(Boolean), { reason })
  }
  const onProblem: StateSyncerDeps['onProblem'] = (problem) => {
    reportStall('syncer', problem?.kind === 'stalled' ? problem.reason : undefined)
    conditions.set('state-sync/no-source', problem?.kind === 'no-source', { reason: problem?.reason })
  }
  const onChunksStalled = (reason: string | undefined, outage?: string): void => {
    reportStall('chunks', reason)
    conditions.set('snapshot/unreadable', outage !== undefined, { reason: outage })
  }

  let opened: Store | undefined
  scope.spawn('state sync', async (signal) => {
    while (!sharedStatus.isReady()) await clock.sleep(POLL_INTERVAL_MS, signal)
    const store = deps.openStore()
    opened = store
    if (!store.hasPartialState()) return log.info('feed starts at genesis: state sync is not needed')

    const onMismatch = (reason: string): void => conditions.set('state-sync/wrong-root', true, { reason })
    const files = deps.rethFiles
    const reth = files && new RethSource(options.syncDutyCyclePercent, { ...deps, store, files, onMismatch })
    let wrongCopies = 0
    const sources = createSources(options, { ...deps, store, reth, wrongCopies: () => wrongCopies })
    const onWrongState: StateSyncerDeps['onWrongState'] = (peers, reason) => {
      wrongCopies++
      onMismatch(reason)
      if (wrongCopies >= WRONG_COPIES_MAX) deps.accuseSelf(COPIES_KEEP_FAILING)
      for (const address of peers)
        scope.spawn('accuse a replica', (until) => accuse({ ...options, address, reason }, deps, until))
    }

    // Do not start the syncer before it has a source, unless the store is based on a snapshot
    // (`baseProgress`) or an earlier run has begun to sync. A source is a node, a dump, or a replica that has
    // granted this one a *slot* to copy from it. If no member of the cluster syncs the state, having no
    // source is not a failure.
    const isIdle = (): boolean =>
      deps.found?.().state?.slot.length === 0 && !syncsFromNode(options) && !deps.dump.exists()
    while (!sharedStatus.baseProgress() && isIdle() && reading(deps.copy, readSyncMarker) === undefined)
      await waitForTick(clock, SOURCE_INTERVAL_MS, signal)

    await runStateSyncer(
      JOIN_POINT_INTERVAL,
      {
        ...deps,
        store,
        sources,
        onProblem,
        onWrongState,
        version: () => [sharedStatus.sequence(), sharedStatus.conditions()].join(),
        onComplete() {
          wrongCopies = 0
          conditions.set('state-sync/wrong-root', false)
          deps.dump.remove()
        },
        fetched: sharedStatus.baseProgress,
      },
      signal,
    )
  })

  // Serve other members from the start, but reject requests that need the store until the task has opened it.
  const view: Store['view'] = () => {
    if (opened === undefined) throw notReady('replica is catching up')
    return opened.view()
  }
  const serve = createStateServer({ view }, deps.copy, {
    hasNoSource: () => conditions.has('state-sync/no-source'),
    rejoinProgress: sharedStatus.rejoinProgress,
    isOffFeed: () =>
      sharedStatus.conditions().some((code) => code === 'feed/truncated' || code === 'feed/unreachable'),
    extraHandlers: { ...deps.blockHandlers, ...deps.startChunkFetcher?.(onChunksStalled) },
  })
  return async (request) => {
    if (scope.signal.aborted) throw notReady('replica is shutting down')
    return serve(request)
  }
}

/** Reports to a replica that the state which it has supplied is wrong. */
async function accuse(
  { id, secret, address, reason }: SourceOptions & { readonly address: string; readonly reason: string },
  deps: StateSyncDeps,
  signal: AbortSignal,
): Promise<void> {
  for (let attempt = 0; attempt < ACCUSATION.attemptsMax; attempt++) {
    if (await accuseReplica({ address, role: 'replica', name: id, secret, reason }, deps, signal)) return
    await deps.clock.sleep(ACCUSATION.intervalMs, signal)
  }
  deps.log.warn('cannot report wrong state to a replica: run `drover check` on it', { address })
}
