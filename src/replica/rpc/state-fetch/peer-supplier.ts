/** Supplies the keys that a call has guessed (guessed-keys.ts) from complete replicas, within the limits of one call. */
import type { Clock } from '#base/io/clock.ts'
import { DISCARDED_MS_PER_UNIT, replicaRpcLimits } from '#replica/rpc/limits.ts'
import type { StateFetcher } from './state-fetcher.ts'
import type { FetchAccount, StateSupplier, Subject, SuppliedState } from './state-need.ts'
import type { StatePeers } from './state-peers.ts'

const TIME_MAX_MS = replicaRpcLimits.traceStateFetchTimeoutMs.value
const ROUNDS_MAX = replicaRpcLimits.peerFetchRoundsMax.value
const BYTES_MAX = replicaRpcLimits.peerFetchBytesMax.value
/** A caller pays one cost unit for each round, and one more for so many keys or bytes. */
const PER_UNIT = { keys: 64, bytes: 256 * 1024 }
/** What an account or a slot counts for, with its key. */
const VALUE_BYTES = 96

export interface PeerSupplierDeps {
  readonly peers: Pick<StatePeers, 'fetch' | 'isAvailable'>
  readonly fetcher: Pick<StateFetcher, 'store'>
  /** Creates the supplier of all other needs. */
  readonly fromNode: (account: FetchAccount) => StateSupplier
  readonly isDiskLow?: () => boolean
  readonly clock: Clock
}

/** Creates the supplier of one call. If the last peer is lost, the call runs again, and then turns to the node. */
export function createPeerSupplier(account: FetchAccount, deps: PeerSupplierDeps): StateSupplier {
  const { peers, fetcher, clock } = deps
  const fromNode = deps.fromNode(account)
  const untilMs = Math.min(clock.nowMs() + TIME_MAX_MS, account.untilMs ?? Number.POSITIVE_INFINITY)
  let [rounds, bytes] = [0, 0]
  let subject: Subject | undefined
  /** The next run may still need what the node has supplied, such as the pending block. */
  let supplied: SuppliedState | undefined
  return async (need, signal) => {
    if (need.kind !== 'peer') return (supplied = await fromNode(need, signal))
    if (need.of !== subject) [subject, rounds] = [need.of, 0]
    const { wanted, ranMs, progress } = need
    account.onFetch?.(1 + Math.floor(wanted.keys.length / PER_UNIT.keys + ranMs / DISCARDED_MS_PER_UNIT))
    if (++rounds > ROUNDS_MAX || bytes > BYTES_MAX || clock.nowMs() > untilMs || deps.isDiskLow?.())
      return undefined
    const found = await peers.fetch(wanted, account.callerKey)
    if (found === undefined ? peers.isAvailable : !fetcher.store(wanted.first, found, 'replica'))
      return undefined
    const size = (found ?? []).reduce((sum, one) => sum + ('code' in one ? one.code.length : VALUE_BYTES), 0)
    bytes += size
    if (size >= PER_UNIT.bytes) account.onFetch?.(Math.floor(size / PER_UNIT.bytes))
    return { kind: 'nothing', ...supplied, ...(progress && { progress }) }
  }
}
