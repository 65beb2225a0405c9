/**
 * Builds the status that a replica sends to its gateways on every change. Most importantly, it reports
 * whether the replica is ready for requests.
 */
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import type { Clock } from '#base/io/clock.ts'
import type { StateSyncMarker } from '#store/base-state/sync-marker.ts'
import { fractionBelow } from '#store/base-state/entries.ts'
import type { StoreView } from '#store/store-view.ts'
import type { Store } from '#store/store.ts'
import { triePermille } from '#store/trie/trie-status.ts'
import type { SyncProgress, ReplicaStatus } from '#cluster/link/codec/link.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import type { RpcSettings } from '#ethereum/rpc/server/settings.ts'
import { isTrusted } from '#store/base-state/repair-marker.ts'

/**
 * The lag of the log index up to which no progress is reported, because the index always lags by a few
 * blocks.
 */
const INDEX_LAG_BLOCKS_MAX = 128

export interface LinkStatusDeps {
  readonly store: Pick<Store, 'view'>
  readonly sharedStatus: SharedStatus
  readonly served: (storeView: StoreView) => HeadContext
  /** The heads that fork choice has selected since the last status, in order. */
  readonly decided: readonly HeadContext[]
  readonly clock: Pick<Clock, 'wallMs'>
  readonly settings: RpcSettings
  /** True under memory pressure. */
  readonly isLowOnMemory?: boolean
}

/** Reads the replica's current status from a store view and the shared status. */
export function linkStatus({
  store,
  sharedStatus,
  served,
  decided,
  clock,
  settings,
  isLowOnMemory = false,
}: LinkStatusDeps): Omit<ReplicaStatus, 'inFlight'> {
  // Read the position before opening the view, so that the view may be ahead of the reported position but
  // never behind.
  const applied = sharedStatus.applied()
  const storeView = store.view()

  try {
    const retention = sharedStatus.feedRetention()
    const head = served(storeView)
    const retainedSeconds = retention?.seconds
    const headAtMs = sharedStatus.headAtMs()
    const syncMarker = storeView.stateSyncMarker()
    const backfill = sharedStatus.backfillProgress()
    const copied = sharedStatus.copyProgress()
    const imported = sharedStatus.importProgress()
    const conditions = sharedStatus.conditions()
    const repair = storeView.repairMarker()

    // Do not report the state as complete while it cannot be trusted.
    const state = stateProgress(syncMarker, conditions, sharedStatus)
    const isCompleteButUntrusted = !isTrusted(repair) && state?.permille === 1_000

    // Count a replica whose head is stale as ready, because gateways send it requests only while it has the
    // served head. Do not count one whose state does not match its root even with a new base state, so that
    // its own rows may be wrong (`wrongRows`).
    const isServing = !sharedStatus.isCatchingUp() && repair.verdict !== 'wrongRows'

    // Report the oldest stored block, but for a store that started without a state, none before the child of
    // its start block (`headersFrom`). Older blocks that were downloaded later are reported as
    // `backfilledFrom`, because a gateway would otherwise assume that earlier responses covered them too.
    const chainFrom = Math.max(storeView.chainFrom, storeView.hasPartialState ? storeView.headersFrom + 1 : 0)

    return {
      kind: 'status',
      phase: isServing && storeView.catchingUpTo === undefined ? 'ready' : 'catchingUp',
      applied,
      head,
      rollbacks: sharedStatus.rollbacks(),
      announcedNumber: sharedStatus.announcedNumber(),
      verifiedNumber: storeView.heads.verified.number,
      historyFrom: storeView.historyFrom,
      chainFrom,
      backfilledFrom: storeView.chainFrom < chainFrom ? storeView.chainFrom : undefined,
      feedFirst: retention?.first,
      feedCoverSeconds: retainedSeconds === Number.POSITIVE_INFINITY ? undefined : retainedSeconds,
      feedSilentSeconds: sharedStatus.silentSeconds(),
      conditions: isLowOnMemory ? ['memory/low', ...conditions] : conditions,
      passed: decided.filter(({ position }) => position < head.position),
      // Clamp the age at 0, because the wall clock may have been set back.
      headAgeMs: headAtMs === 0 ? undefined : Math.max(0, Math.floor(clock.wallMs() - headAtMs)),
      hasPartialState: storeView.hasPartialState,
      syncProgress: [
        isCompleteButUntrusted ? undefined : state,
        trieProgress(storeView, sharedStatus),
        backfill && { what: 'backfill', ...backfill },
        copied && { what: 'history', ...copied },
        imported && { what: 'import', ...imported },
        indexProgress(storeView, sharedStatus),
      ].filter((progress) => progress !== undefined),
      settings: Object.entries({ ...settings, tip: sharedStatus.settings.suggestedTip(head.head) })
        .map(([name, value]) => `${name}=${typeof value === 'string' ? value : Number(value ?? 0)}`)
        .join(' '),
      joinFrom: syncMarker?.joinFrom || undefined,
    }
  } finally {
    storeView.release()
  }
}

/** Reports how much of the state the replica has, from state sync or from a snapshot. Undefined if there is no progress. */
function stateProgress(
  syncMarker: StateSyncMarker | undefined,
  conditions: ReturnType<SharedStatus['conditions']>,
  sharedStatus: SharedStatus,
): SyncProgress | undefined {
  if (!syncMarker) {
    const base = sharedStatus.baseProgress()
    return base && { what: 'state', ...base }
  }

  // Report nothing while state sync has no source, because a progress bar would suggest that waiting helps.
  if (conditions.includes('state-sync/no-source')) return undefined
  return stateSyncProgress(syncMarker, sharedStatus)
}

/**
 * Reports the progress of state sync, which is normally the fraction of the key space below the next key to
 * sync. A copy from other replicas or from reth's database does most of its work before that key advances, so
 * the copy's own progress is reported while it is further along.
 */
function stateSyncProgress({ next, secondsLeft }: StateSyncMarker, sharedStatus: SharedStatus): SyncProgress {
  const synced = { permille: Math.floor(1_000 * fractionBelow(next)), secondsLeft }
  const staged = sharedStatus.stagedProgress() ?? sharedStatus.rethProgress()
  return { what: 'state', ...(staged && staged.permille > synced.permille ? staged : synced) }
}

/** Reports the build of the store's trie. Gateways send calls that need a trie once it is complete. */
function trieProgress(storeView: StoreView, sharedStatus: SharedStatus): SyncProgress | undefined {
  const status = storeView.trieStatus()
  if (status.kind === 'none') return undefined
  return { what: 'trie', permille: triePermille(status), secondsLeft: sharedStatus.trieSecondsLeft() }
}

/**
 * Reports the progress of the log index if it is far behind the head, which happens only after the replica
 * has caught up with the feed. Older blocks that are fetched later (backfill) do not count, because they are
 * indexed as they are stored.
 */
export function indexProgress(
  { heads: { head }, indexed, chainFrom }: Pick<StoreView, 'heads' | 'indexed' | 'chainFrom'>,
  sharedStatus: Pick<SharedStatus, 'indexUs'>,
): SyncProgress | undefined {
  // `indexed` is the last indexed block, `chainFrom` the oldest stored one, and `indexUs` the mean time per block.
  const left = head.number - indexed
  if (left <= INDEX_LAG_BLOCKS_MAX) return undefined

  const permille = Math.floor(1_000 * (1 - left / (head.number + 1 - chainFrom)))
  return {
    what: 'index',
    permille,
    secondsLeft: Math.min(0xffff_ffff, Math.ceil((left * sharedStatus.indexUs()) / 1e6)),
  }
}
