/**
 * The coordinator's view of the other gateways, its *followers*, during its *term* in that role. It sends
 * them heartbeats, measures their round trips, and chooses the voters.
 *
 * A follower answers each heartbeat with a *promise* not to start a term of its own for some time. The
 * coordinator has *authority* to issue leases while it has a valid promise from every voter
 * (`head/leases/authority.ts`). A voter that stops sends a *withdrawal*, after which its promise is no longer
 * needed.
 */
import type { Clock } from '#base/io/clock.ts'
import { RoundTrip } from '#cluster/net/round-trip.ts'
import {
  type Authority,
  changeVoters,
  createAuthority,
  type Election,
  promisedUntilMs,
  promisersOf,
  recordPromise,
  recordWithdrawal,
} from '#gateway/head/leases/authority.ts'
import { GATEWAYS_MAX } from '#gateway/head/leases/coordinator.ts'
import type { Heartbeat, Peer } from '#gateway/head/leases/messages.ts'
import type { FromCoordinator, FromGateway } from './codec.ts'
import type { GroupConnections } from './connections.ts'
import { type LeaseTimings, leaseTimings } from './options.ts'

/** Number of missing promises that a heartbeat names. */
const MISSING_NAMED_MAX = 8

/** What the coordinator knows about another gateway that is in contact with it. */
interface Follower {
  /** The gateway that delivered this follower's last message: the follower itself, or a relay. */
  via: string
  lastMessageMs: number
  lastPromiseMs: number
  hasLeft: boolean
  readonly roundTrip: RoundTrip
}

export interface FollowersSettings {
  readonly self: Peer
  readonly leaseDurationMs: number
  /**
   * The round trip that the previous coordinator measured. It applies until this one has its own measurement.
   */
  readonly roundTripMs: number
}

export interface FollowersDeps {
  readonly clock: Clock
  readonly connections: GroupConnections
}

export class Followers {
  readonly authority: Authority
  times: LeaseTimings

  readonly #settings: FollowersSettings
  readonly #deps: FollowersDeps

  readonly #followers = new Map<string, Follower>()
  readonly #startedMs: number
  #roundTripMs: number
  /** Promises in reply to a heartbeat that was sent before this time are ignored. */
  #validFromMs = -Infinity
  /** Since when most voters' promises have been missing. */
  #minoritySinceMs = Infinity

  constructor(election: Election, settings: FollowersSettings, deps: FollowersDeps) {
    this.authority = createAuthority(settings.self.id, election)
    this.#settings = settings
    this.#deps = deps
    this.#startedMs = deps.clock.nowMs()
    this.#roundTripMs = settings.roundTripMs
    this.times = leaseTimings(settings.leaseDurationMs, settings.roundTripMs)
  }

  /** Records any message of another gateway, which arrived on the connection from `via`. */
  receive(via: string, { from, message }: FromGateway): void {
    const nowMs = this.#deps.clock.nowMs()
    const known = this.#followers.get(from.id)
    if (from.id === this.#settings.self.id) return
    if (known === undefined && this.#followers.size >= GATEWAYS_MAX - 1) return

    const follower = known ?? {
      via,
      lastMessageMs: nowMs,
      lastPromiseMs: -Infinity,
      hasLeft: false,
      roundTrip: new RoundTrip(),
    }
    follower.via = via
    follower.lastMessageMs = nowMs
    this.#followers.set(from.id, follower)

    // Acknowledge a withdrawal by sending it back.
    if (message.kind === 'withdrawal' && message.term === this.authority.term) {
      recordWithdrawal(this.authority, from, message)
      this.send(from.id, message)
    }

    // Send a new follower a heartbeat at once, so that it can give its first promise.
    if (message.kind === 'leave' || message.kind === 'withdrawal') follower.hasLeft = true
    else if (known === undefined) this.send(from.id, this.#heartbeat())

    if (message.kind !== 'promise' || message.term !== this.authority.term) return
    if (message.sentMs < this.#validFromMs) return
    recordPromise(this.authority, from, message)
    follower.lastPromiseMs = nowMs

    // Measure the round trip only if the promise is still valid. A later reply was queued during a partition
    // or a pause, and does not reflect the network's latency.
    if (nowMs < message.sentMs + message.forMs) follower.roundTrip.add(nowMs - message.sentMs)
  }

  /** Sends a message to a gateway, through its relay if it has one. */
  send(to: string, message: FromCoordinator['message']): void {
    this.#deps.connections.toAccepted(this.#followers.get(to)?.via ?? to, { to, message })
  }

  /** Sends a heartbeat on every connection, and through the relay of each gateway that has one. */
  sendHeartbeats(): void {
    const { clock, connections } = this.#deps
    const { self, leaseDurationMs } = this.#settings

    // Forget the gateways that have been silent for long.
    for (const [id, { lastMessageMs }] of this.#followers) {
      if (clock.nowMs() < lastMessageMs + this.times.recoveryMs) continue

      this.#followers.delete(id)
      this.authority.promises.delete(id)
    }

    // Derive the timers from the longest round trip.
    const measured = [...this.#followers.values()].flatMap(({ roundTrip }) => roundTrip.smoothedMs() ?? [])
    if (measured.length > 0) this.#roundTripMs = Math.ceil(Math.max(...measured))
    this.times = leaseTimings(leaseDurationMs, this.#roundTripMs)

    const message = this.#heartbeat()
    for (const to of connections.accepted()) connections.toAccepted(to, { to, message })
    for (const [id, { via }] of this.#followers) if (via !== id) this.send(id, message)

    // Send this gateway its own heartbeat only while it has authority. Without heartbeats, it looks for a
    // later term as any follower would.
    if (message.missing.length === 0) this.send(self.id, message)
  }

  /** Returns true if no other gateway votes or is in contact. */
  isEmpty(): boolean {
    return this.#followers.size === 0 && promisersOf(this.authority).length === 0
  }

  /** Returns true if the voters are exactly the gateways in contact, and all of them answer heartbeats. */
  areAllVoting(): boolean {
    const voters = promisersOf(this.authority)
    const sinceMs = this.#deps.clock.nowMs() - 2 * this.times.heartbeatMs

    return (
      voters.length === this.#followers.size &&
      voters.every(({ id }) => {
        const follower = this.#followers.get(id)
        return follower !== undefined && !follower.hasLeft && follower.lastPromiseMs > sinceMs
      })
    )
  }

  /** Returns the voters whose promise has expired. */
  missing(): string[] {
    const nowMs = this.#deps.clock.nowMs()
    return promisersOf(this.authority)
      .filter(({ id }) => nowMs >= promisedUntilMs(this.authority, id))
      .map(({ id }) => id)
  }

  /** Returns the gateways that have stopped answering heartbeats. */
  silent(): string[] {
    const sinceMs = this.#deps.clock.nowMs() - this.times.silenceMs
    return [...this.#followers].filter(([, { lastPromiseMs }]) => lastPromiseMs < sinceMs).map(([id]) => id)
  }

  /** Returns the gateways that answer heartbeats, and are not leaving. */
  staying(): Peer[] {
    const silent = this.silent()
    return [...this.authority.promises.values()]
      .filter(({ id }) => !this.#followers.get(id)?.hasLeft && !silent.includes(id))
      .map(({ id, address }) => ({ id, address }))
  }

  broadcast(message: FromCoordinator['message']): void {
    for (const id of this.#followers.keys()) this.send(id, message)
  }

  /** Returns the number of gateways that follow this coordinator, including itself. */
  support(): number {
    const nowMs = this.#deps.clock.nowMs()
    return 1 + [...this.authority.promises.values()].filter(({ untilMs }) => nowMs < untilMs).length
  }

  /**
   * Prepares a write that adds new gateways to the voters, and removes those that have left or whose promise
   * has expired. Call it when the control store has just answered.
   *
   * If most voters are silent, this gateway may be the one that is cut off. It then delays their removal,
   * because only a voter may start a term, and they should get the chance to replace it.
   *
   * @param graceMs how long to delay that removal
   */
  chooseVoters(graceMs: number): void {
    const nowMs = this.#deps.clock.nowMs()
    const { promiseMs } = this.times
    const left = [...this.#followers].filter(([, { hasLeft }]) => hasLeft).map(([id]) => id)
    const remaining = this.authority.voters.filter(({ id }) => !left.includes(id))

    // At the start of a term, allow time for the first promises to arrive.
    const missing = nowMs < this.#startedMs + promiseMs ? [] : this.missing()

    // Check whether this gateway is in the minority. Count the silent voters as lost even if their promises are still
    // valid, because promises expire one after the other.
    const lost = new Set([...missing, ...this.silent()])
    const isMinority =
      missing.length > 0 && 2 * remaining.filter(({ id }) => lost.has(id)).length > remaining.length
    this.#minoritySinceMs = isMinority ? Math.min(this.#minoritySinceMs, nowMs) : Infinity

    const isWaiting = isMinority && nowMs < this.#minoritySinceMs + graceMs + this.#roundTripMs * 2
    changeVoters(this.authority, isWaiting ? left : [...left, ...missing], nowMs)
  }

  /** Discards all promises, including those in transit, after this machine may have been suspended. */
  forgetPromises(): void {
    this.#validFromMs = this.#deps.clock.nowMs()
    this.authority.promises.clear()
  }

  #heartbeat(): Heartbeat {
    return {
      kind: 'heartbeat',
      term: this.authority.term,
      coordinator: this.#settings.self,
      sentMs: this.#deps.clock.nowMs(),
      roundTripMs: this.#roundTripMs,
      missing: this.missing().slice(0, MISSING_NAMED_MAX),
    }
  }
}
