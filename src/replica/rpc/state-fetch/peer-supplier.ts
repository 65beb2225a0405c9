/**
 * Supplies the keys that a call has guessed (guessed-keys.ts) from complete replicas, within the limits of one call.
 *
 * A round of fetching costs a complete replica about as much as two short calls. So a call that a gateway can send
 * there instead is handed over, unless its fetch pays (P12 in docs/internals/promises.md):
 * - the call runs for longer than its rounds take there, or
 * - it misses a key again, which later calls will then find. These rounds have a fixed budget.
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
/** A caller pays one cost unit for each round, and one more for so many keys or bytes. */
const PER_UNIT = { keys: 64, bytes: 256 * 1024 }
/** What an account or a slot counts for, with its key. */
const VALUE_BYTES = 96
/** The run time of a call that pays for one round. */
const RUN_MS_PER_ROUND = 1
/** The other rounds, where 64 keys count as one more. They cost the complete replicas about 2 % of a core. */
export const UNPAID_ROUNDS = { perSecond: 50, burst: 512 }

export interface PeerSupplierDeps {
  readonly peers: Pick<StatePeers, 'fetch' | 'isAvailable'>
  readonly fetcher: Pick<StateFetcher, 'store'>
  /** Creates the supplier of all other needs. */
  readonly fromNode: (account: FetchAccount) => StateSupplier
  readonly isDiskLow?: () => boolean
  readonly clock: Clock
}

type PeerNeed = Extract<StateNeed, { kind: 'peer' }>

/** Creates a factory that returns the supplier of one call. All of them share the budget. */
export function createPeerSupplierFactory(deps: PeerSupplierDeps): (account: FetchAccount) => StateSupplier {
  const misses = new RecentMisses()
  const budget = new TokenBucket(UNPAID_ROUNDS)

  return (account) => {
    if (account.handOverAfterMs === undefined) return createPeerSupplier(account, () => true, deps)

    let isRepeated = false
    const isWorthFetching = ({ wanted: { keys }, ranMs }: PeerNeed, round: number): boolean => {
      // The keys of later rounds depend on a repeated one, so they are likely to be read again too.
      for (const key of keys) if (misses.isRepeated(key)) isRepeated = true

      const extraRounds = Math.floor(keys.length / PER_UNIT.keys)
      if (ranMs >= RUN_MS_PER_ROUND * (round + extraRounds)) return true
      return isRepeated && budget.reserve(1 + extraRounds, deps.clock.nowMs()) !== undefined
    }
    return createPeerSupplier(account, isWorthFetching, deps)
  }
}

/** Creates the supplier of one call. If the last peer is lost, the call runs again, and then turns to the node. */
function createPeerSupplier(
  account: FetchAccount,
  isWorthFetching: (need: PeerNeed, round: number) => boolean,
  deps: PeerSupplierDeps,
): StateSupplier {
  const { peers, fetcher, clock } = deps
  const fromNode = deps.fromNode(account)
  const timeMaxMs = account.handOverAfterMs ?? TIME_MAX_MS
  const untilMs = Math.min(clock.nowMs() + timeMaxMs, account.untilMs ?? Number.POSITIVE_INFINITY)
  let rounds = 0
  let bytes = 0
  let subject: Subject | undefined
  /** The next run may still need what the node has supplied, such as the pending block. */
  let supplied: SuppliedState | undefined
  return async (need, signal) => {
    if (need.kind !== 'peer') return (supplied = await fromNode(need, signal))
    if (need.of !== subject) [subject, rounds] = [need.of, 0]
    if (!isWorthFetching(need, rounds + 1)) return undefined

    const { wanted, ranMs, progress } = need
    account.onFetch?.(1 + Math.floor(wanted.keys.length / PER_UNIT.keys + ranMs / DISCARDED_MS_PER_UNIT))
    if (++rounds > ROUNDS_MAX || bytes > BYTES_MAX || clock.nowMs() >= untilMs || deps.isDiskLow?.())
      return undefined

    const fetched = peers.fetch(wanted, account.callerKey)
    const mayHandOver = account.handOverAfterMs !== undefined
    const found = await (mayHandOver ? beforeDeadline(fetched, untilMs, clock) : fetched)
    if (found === 'late') return undefined
    if (found === undefined ? peers.isAvailable : !fetcher.store(wanted.first, found, 'replica'))
      return undefined
    const size = (found ?? []).reduce((sum, one) => sum + ('code' in one ? one.code.length : VALUE_BYTES), 0)
    bytes += size
    if (size >= PER_UNIT.bytes) account.onFetch?.(Math.floor(size / PER_UNIT.bytes))
    return { kind: 'nothing', ...supplied, ...(progress && { progress }) }
  }
}

async function beforeDeadline<T>(pending: Promise<T>, untilMs: number, clock: Clock): Promise<T | 'late'> {
  const late = Promise.withResolvers<'late'>()
  const timer = clock.after(untilMs - clock.nowMs(), () => late.resolve('late'))
  return Promise.race([pending, late.promise]).finally(() => timer.cancel())
}
