/**
 * Fetches the keys that a call lacks from complete replicas, within the limits of one call. The call finds
 * its keys by running with guessed values (guessed-keys.ts). One such run and the fetch of its keys are a
 * *round*, and a call may need several. The function that fetches for one call is its *supplier*.
 *
 * One round of fetching costs a complete replica about as much as serving two short calls. So if a gateway
 * can send the call to a complete replica instead, the call is handed back to the gateway. Its keys are
 * fetched only in two cases (P12 in docs/internals/promises.md):
 * - The call runs for longer than its rounds of fetching take the complete replica.
 * - The call misses a key that was missed before, so later calls will probably read it too.
 *
 * The rounds of the second case have a fixed budget.
 */
import type { Clock } from '#base/io/clock.ts'
import { TokenBucket } from '#base/lib/token-bucket.ts'
import { DISCARDED_MS_PER_UNIT, replicaRpcLimits } from '#replica/rpc/limits.ts'
import { RecentMisses } from './recent-misses.ts'
import type { StateFetcher } from './state-fetcher.ts'
import type { FetchAccount, StateNeed, StateSupplier, Subject, SuppliedState } from './state-need.ts'
import type { StatePeers } from './state-peers.ts'

const TIME_MAX_MS = replicaRpcLimits.traceStateFetchTimeoutMs.value
const ROUNDS_MAX = replicaRpcLimits.peerFetchRoundsMax.value
const BYTES_MAX = replicaRpcLimits.peerFetchBytesMax.value
/** A caller is charged one cost unit for each round, and one more for this many keys or bytes. */
const PER_UNIT = { keys: 64, bytes: 256 * 1024 }
/** The size that a fetched account or slot is charged, including its key. */
const VALUE_BYTES = 96
/** The run time of a call that justifies one round of fetching. */
const RUN_MS_PER_ROUND = 1
/**
 * The budget for rounds that fetch keys which were missed repeatedly. Every 64 keys count as one more round.
 * The whole budget costs the complete replicas about 2 % of a core, at about 0.4 ms for each of 50 rounds a
 * second.
 */
export const UNPAID_ROUNDS = { perSecond: 50, burst: 512 }

export interface PeerSupplierDeps {
  readonly peers: Pick<StatePeers, 'fetch' | 'isAvailable'>
  readonly fetcher: Pick<StateFetcher, 'store'>
  /** Creates the supplier for all needs other than keys from a complete replica. It fetches from a node. */
  readonly fromNode: (account: FetchAccount) => StateSupplier
  readonly isDiskLow?: () => boolean
  readonly clock: Clock
}

type PeerNeed = Extract<StateNeed, { kind: 'peer' }>

/**
 * Creates a factory that returns the supplier of one call. All suppliers share the budget `UNPAID_ROUNDS`.
 */
export function createPeerSupplierFactory(deps: PeerSupplierDeps): (account: FetchAccount) => StateSupplier {
  const misses = new RecentMisses()
  const budget = new TokenBucket(UNPAID_ROUNDS)

  return (account) => {
    // Always fetch for a call that no gateway can send to a complete replica instead.
    if (account.handOverAfterMs === undefined) return createPeerSupplier(account, () => true, deps)

    let isRepeated = false
    const isWorthFetching = ({ wanted: { keys }, ranMs }: PeerNeed, round: number): boolean => {
      // Once one key was missed before, treat the call's later rounds as repeated too. Their keys depend on
      // that key, so they are likely to be read again as well.
      for (const key of keys) if (misses.isRepeated(key)) isRepeated = true

      // The first case: the call has run for longer than all its rounds take the complete replica.
      const extraRounds = Math.floor(keys.length / PER_UNIT.keys)
      if (ranMs >= RUN_MS_PER_ROUND * (round + extraRounds)) return true

      // The second case: a key was missed before, and the shared budget covers this round.
      return isRepeated && budget.reserve(1 + extraRounds, deps.clock.nowMs()) !== undefined
    }
    return createPeerSupplier(account, isWorthFetching, deps)
  }
}

/**
 * Creates the supplier of one call. It writes the fetched keys to the store, where the call's next run reads
 * them, and so resolves to no data of its own (`nothing`). It resolves to undefined to give up: if the round
 * is not worth fetching, exceeds a limit, or fails.
 *
 * If a fetch fails because the last complete replica has become unavailable, the supplier does not give up.
 * The call then runs again, and fetches from a node.
 */
function createPeerSupplier(
  account: FetchAccount,
  isWorthFetching: (need: PeerNeed, round: number) => boolean,
  deps: PeerSupplierDeps,
): StateSupplier {
  const { peers, fetcher, clock } = deps
  const fromNode = deps.fromNode(account)
  const timeMaxMs = account.handOverAfterMs ?? TIME_MAX_MS
  const untilMs = Math.min(clock.nowMs() + timeMaxMs, account.untilMs ?? Number.POSITIVE_INFINITY)

  /** The rounds for the current subject, such as one block of a trace, and the bytes for the whole call. */
  let rounds = 0
  let bytes = 0
  let subject: Subject | undefined
  /** What a node last supplied. It is kept because the next run may still need it, as with the pending block. */
  let lastFromNode: SuppliedState | undefined

  return async (need, signal) => {
    if (need.kind !== 'peer') {
      lastFromNode = await fromNode(need, signal)
      return lastFromNode
    }

    if (need.of !== subject) {
      subject = need.of
      rounds = 0
    }
    if (!isWorthFetching(need, rounds + 1)) return undefined

    // Charge the caller for this round, for its keys, and for the time of the run that found them, whose
    // result is discarded. Then check the limits.
    const { wanted, ranMs, progress } = need
    account.onFetch?.(1 + Math.floor(wanted.keys.length / PER_UNIT.keys + ranMs / DISCARDED_MS_PER_UNIT))
    rounds++
    if (rounds > ROUNDS_MAX || bytes > BYTES_MAX || clock.nowMs() >= untilMs || deps.isDiskLow?.())
      return undefined

    // Fetch the keys. Stop waiting at the deadline only if a gateway can send the call elsewhere.
    const fetched = peers.fetch(wanted, account.callerKey)
    const mayHandOver = account.handOverAfterMs !== undefined
    const found = await (mayHandOver ? beforeDeadline(fetched, untilMs, clock) : fetched)
    if (found === 'late') return undefined

    // Give up if the available replicas lack the keys. If none is left, let the call run again and use a node.
    if (found === undefined && peers.isAvailable) return undefined
    if (found !== undefined && !fetcher.store(wanted.first, found, 'replica')) return undefined

    const size = (found ?? []).reduce((sum, one) => sum + ('code' in one ? one.code.length : VALUE_BYTES), 0)
    bytes += size
    if (size >= PER_UNIT.bytes) account.onFetch?.(Math.floor(size / PER_UNIT.bytes))

    return { kind: 'nothing', ...lastFromNode, ...(progress && { progress }) }
  }
}

/** Resolves as `pending` does, or to `late` at the deadline. */
async function beforeDeadline<T>(pending: Promise<T>, untilMs: number, clock: Clock): Promise<T | 'late'> {
  const late = Promise.withResolvers<'late'>()
  const timer = clock.after(untilMs - clock.nowMs(), () => late.resolve('late'))
  return Promise.race([pending, late.promise]).finally(() => timer.cancel())
}
