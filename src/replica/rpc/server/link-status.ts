/**
 * Builds the status that a replica sends to its gateways on every change. Most importantly, it reports
 * whether the replica is ready for requests.
 */
import type { HeadContext } from '#chain/block/head-context.ts'
import type { Clock } from '#io/clock.ts'
import type { CopyMark } from '#store/base-state/copy-mark.ts'
import { shareBelow } from '#store/base-state/entries.ts'
import type { Snapshot } from '#store/snapshot.ts'
import type { Store } from '#store/store.ts'
import type { Fill, ReplicaStatus } from '#link/codec/link.ts'
import type { Board } from '#store/progress/shared-status.ts'

/** The log index always lags by a few blocks, which is not worth reporting. */
const INDEX_LAG_BLOCKS_MAX = 128

export interface LinkStatusParts {
  readonly store: Pick<Store, 'snapshot'>
  readonly board: Board
  readonly served: (snapshot: Snapshot) => HeadContext
  /** Heads that were decided since the last status. */
  readonly decided: readonly HeadContext[]
  readonly clock: Pick<Clock, 'wallMs'>
  /** True under memory pressure. */
  readonly isShort?: boolean
}

/** Reads the replica's current status from a store snapshot and the shared status. */
export function linkStatus({
  store,
  board,
  served,
  decided,
  clock,
  isShort = false,
}: LinkStatusParts): Omit<ReplicaStatus, 'inFlight'> {
  // Read before the snapshot, so that the snapshot may be ahead of the reported position but never behind.
  const applied = board.applied()
  const snapshot = store.snapshot()
  try {
    const cover = board.feedCover()
    const head = served(snapshot)
    const seconds = cover?.seconds
    const headAtMs = board.headAtMs()
    const copied = snapshot.copied()
    const [history, base] = [board.history(), board.base()]
    const chainFrom = snapshot.hasHoles ? snapshot.headersFrom + 1 : snapshot.chainFrom
    return {
      kind: 'status',
      phase:
        board.isReady() && !board.isStale() && snapshot.catchingUpTo === undefined ? 'ready' : 'catchingUp',
      applied,
      head,
      announcedNumber: board.announcedNumber(),
      verifiedNumber: snapshot.heads.verified.number,
      historyFrom: snapshot.historyFrom,
      chainFrom,
      olderFrom: snapshot.chainFrom < chainFrom ? snapshot.chainFrom : undefined,
      feedFirst: cover?.first,
      feedCoverSeconds: seconds === Number.POSITIVE_INFINITY ? undefined : seconds,
      feedSilentSeconds: board.silentSeconds(),
      conditions: [...(isShort ? ['memory/low'] : []), ...board.conditions()],
      passed: decided.filter(({ position }) => position < head.position),
      // The wall clock may have been set back.
      headAgeMs: headAtMs === 0 ? undefined : Math.max(0, Math.floor(clock.wallMs() - headAtMs)),
      hasHoles: snapshot.hasHoles,
      fills: [
        copied ? stateFill(copied) : base && { what: 'state', ...base },
        history && { what: 'history', ...history },
        indexFill(snapshot, board),
      ].filter((fill) => fill !== undefined),
      joinFrom: copied?.joinFrom || undefined,
    }
  } finally {
    snapshot.release()
  }
}

function stateFill({ next, secondsLeft }: CopyMark): Fill {
  return { what: 'state', permille: Math.floor(1_000 * shareBelow(next)), secondsLeft }
}

/**
 * Reports the progress of the log index if it is far behind, which happens only after catch-up. Backfilled
 * blocks are indexed as they are stored.
 */
export function indexFill(
  { heads: { head }, indexed, chainFrom }: Pick<Snapshot, 'heads' | 'indexed' | 'chainFrom'>,
  board: Pick<Board, 'indexUs'>,
): Fill | undefined {
  const left = head.number - indexed
  if (left <= INDEX_LAG_BLOCKS_MAX) return undefined
  const permille = Math.floor(1_000 * (1 - left / (head.number + 1 - chainFrom)))
  return {
    what: 'index',
    permille,
    secondsLeft: Math.min(0xffff_ffff, Math.ceil((left * board.indexUs()) / 1e6)),
  }
}
