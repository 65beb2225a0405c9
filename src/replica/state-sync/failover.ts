/**
 * Failover between the sources from which state sync downloads the full state, such as other replicas and
 * nodes. Each source backs off on its own, so one that keeps failing neither delays the others nor receives
 * many requests. The failures also explain why state sync is stalled.
 */
import { Backoff } from '#base/lib/backoff.ts'
import type { Fault } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import { isFarther } from '#cluster/net/distance.ts'
import { SYNC_BACKOFF_MAX_MS } from './limits.ts'
import type { SourceCandidate } from './source.ts'

const RETRY = { minMs: 250, maxMs: SYNC_BACKOFF_MAX_MS }
/** Members start in any order, so failures are reported only after they have lasted this long. */
const STALL_GRACE_MS = 15_000
/**
 * The pause before a replica that has supplied wrong state is tried again. It needs the time to check itself,
 * and each further copy from it may waste hours.
 */
const ACCUSED_RETRY = { minMs: 60_000, maxMs: 6 * 3_600_000 }
/** Pause after a source had nothing new. */
const POLL_INTERVAL_MS = 1_000
/**
 * Faults which show that a source has no state to offer until an operator acts, and the pause before the next
 * attempt. The pause is short for a member, which is cheap to ask, and long for a node, which limits the
 * connections to its P2P port.
 */
const UNUSABLE_RETRY_MS: Readonly<Partial<Record<FaultCode, number>>> = {
  'peer/no-snap': 60_000,
  'peer/other-chain': 60_000,
  'peer/address': 60_000,
  'state-sync/no-source': 2_000,
  'reth-db/not-readable': 5_000,
  'reth-db/other-chain': 60_000,
  'reth-db/format': 60_000,
  'reth-db/damaged': 60_000,
  'reth-db/mismatch': 60_000,
}
/**
 * The faults that are logged as warnings, because the source is to blame. All other faults are normal while
 * members restart.
 */
const WARNED = /^(peer|chain|store|state-import|reth-db)\/|^state-sync\/(no-code|malformed)$/

/** Why state sync makes no progress. `no-source` means that waiting will not help. */
export interface SyncProblem {
  readonly kind: 'stalled' | 'no-source'
  readonly reason: string
}

/** The backoff of a source that has failed or had nothing new. */
interface SourceRecord {
  readonly retryAtMs: number
  /** Present after a failure. */
  readonly backoff?: Backoff
  readonly fault?: Fault
}

interface FailoverDeps {
  /** Lists the sources that are known now, best first. */
  readonly sources: () => readonly SourceCandidate[]
  /** Called with a problem while there is one, and with undefined once it is over. */
  readonly onProblem: (problem: SyncProblem | undefined) => void
  readonly clock: Clock
  readonly log: Logger
}

/** Chooses the source to try next, and reports when none works. */
export class Failover {
  readonly #deps: FailoverDeps
  readonly #records = new Map<string, SourceRecord>()
  /** The replicas that have supplied wrong state, by link address. A range that arrives does not clear them. */
  readonly #accused = new Map<string, Required<Omit<SourceRecord, 'fault'>>>()
  #failingSinceMs: number | undefined
  #hasNoSource = false

  constructor(deps: FailoverDeps) {
    this.#deps = deps
  }

  /** Returns the best source that is not backing off. */
  next(): SourceCandidate | undefined {
    const sources = this.#deps.sources()
    for (const known of this.#records.keys())
      if (!sources.some(({ name }) => name === known)) this.#records.delete(known)

    const nowMs = this.#deps.clock.nowMs()
    const isDue = (record: SourceRecord | undefined): boolean => (record?.retryAtMs ?? nowMs) <= nowMs
    return sources.find(
      ({ name, peer = '' }) => isDue(this.#records.get(name)) && isDue(this.#accused.get(peer)),
    )
  }

  /** Records that the replica at this link address has supplied wrong state. */
  accused(peer: string): void {
    const backoff = this.#accused.get(peer)?.backoff ?? new Backoff(ACCUSED_RETRY)
    this.#accused.set(peer, { backoff, retryAtMs: this.#deps.clock.nowMs() + backoff.nextMs() })
  }

  /** True if a replica has supplied wrong state since this replica last had the full state. */
  get hasAccused(): boolean {
    return this.#accused.size > 0
  }

  /** Forgets the accused replicas, because the state is complete. */
  completed(): void {
    this.#accused.clear()
  }

  /**
   * Reports whether state sync should leave the source in use. It should if that source is no longer listed,
   * or if a much faster one has appeared that is not failing: one on this machine's disk, or a clearly nearer
   * one. A source on this machine's disk is never left.
   */
  hasBetterThan({ name, isLocal }: SourceCandidate): boolean {
    if (isLocal) return false
    const sources = this.#deps.sources()
    const used = sources.find((one) => one.name === name)
    if (used === undefined) return true

    // A local source counts only if it is listed earlier, because `next` would otherwise choose the same one again.
    const isBetter = (one: SourceCandidate, at: number): boolean =>
      (one.isLocal === true && at < sources.indexOf(used)) || isFarther(used.roundTrip, one.roundTrip)
    return sources.some((one, at) => isBetter(one, at) && !this.#records.has(one.name))
  }

  /** Records that `source` has delivered state or, without one, that no state is needed. */
  succeeded(source?: SourceCandidate): void {
    if (source !== undefined) this.#records.delete(source.name)
    this.#failingSinceMs = undefined
    this.#hasNoSource = false
    this.#deps.onProblem(undefined)
  }

  /** Records that `source` works but has nothing new, like a replica that is still syncing. */
  hadNothingNew({ name }: SourceCandidate): void {
    this.#records.set(name, { retryAtMs: this.#deps.clock.nowMs() + POLL_INTERVAL_MS })
    if (this.#hasNoSource) this.succeeded()
  }

  /**
   * Records a failure of `source` or, without one, of this replica. It reports `no-source` once every source
   * has failed in a way that needs an operator, and otherwise `stalled` once the failures have lasted for
   * `STALL_GRACE_MS`.
   */
  failed(fault: Fault, source: SourceCandidate | undefined): void {
    const { sources, clock, onProblem } = this.#deps
    this.#failingSinceMs ??= clock.nowMs()
    if (source !== undefined) this.#backOff(source.name, fault)

    const faults = sources().map(({ name }) => ({ name, last: this.#records.get(name)?.fault }))
    const reasons = faults.filter(({ last }) => last).map(({ name, last }) => `${name}: ${last?.message}`)
    const reason = source === undefined ? fault.message : reasons.join('; ')

    // Keep reporting `no-source` even if a source is unreachable for a moment, so that the report does not flap.
    const areAllUnusable =
      faults.length > 0 && faults.every(({ last }) => last && last.code in UNUSABLE_RETRY_MS)
    if (areAllUnusable) this.#hasNoSource = true

    if (this.#hasNoSource) onProblem({ kind: 'no-source', reason })
    else if (clock.nowMs() - this.#failingSinceMs >= STALL_GRACE_MS) onProblem({ kind: 'stalled', reason })
  }

  /** Schedules the next attempt at a source, and logs its fault. A repeated fault is logged only for debugging. */
  #backOff(source: string, fault: Fault): void {
    const { clock, log } = this.#deps
    const { code, message: reason } = fault
    const { backoff = new Backoff(RETRY), fault: last } = this.#records.get(source) ?? {}
    const backoffMs = backoff.nextMs()
    const pauseMs = UNUSABLE_RETRY_MS[code] ?? backoffMs
    this.#records.set(source, { retryAtMs: clock.nowMs() + pauseMs, backoff, fault })

    const newFaultLevel = WARNED.test(code) ? 'warn' : 'info'
    const level = last?.code === code ? 'debug' : newFaultLevel
    log[level]('skipping state sync source', { source, code, reason })
  }
}
