/**
 * The route from this gateway to its coordinator. Normally it is a direct connection. While the coordinator's
 * heartbeats do not arrive on it, the gateway also sends its messages to a few other gateways, its *peers*. A
 * peer that reaches the coordinator relays them. The peer also counts the sender as a *supporter*: a gateway
 * that could follow it if it became the coordinator.
 */
import type { Clock } from '#base/io/clock.ts'
import { distinct } from '#gateway/head/leases/authority.ts'
import { GATEWAYS_MAX } from '#gateway/head/leases/coordinator.ts'
import { continues, type Heartbeat, type Peer } from '#gateway/head/leases/messages.ts'
import type { FromGateway, HeadRecord } from './codec.ts'
import type { GroupConnections } from './connections.ts'
import { type GroupSettings, type LeaseTimings, leaseTimings } from './options.ts'

/**
 * The number of voters to dial. All gateways choose the same ones, so that their support goes to few
 * candidates.
 */
const VOTERS_DIALLED_MAX = 4
/**
 * Connections to peers stay open for this many lease durations after the direct connection has recovered,
 * because the fault may be intermittent.
 */
const LINGER_LEASES = 3

export interface CoordinatorRouteDeps {
  readonly clock: Clock
  readonly connections: GroupConnections
}

export class CoordinatorRoute {
  coordinator: Peer | undefined
  /** The coordinator's last heartbeat, or that of an earlier coordinator. */
  heartbeat: Heartbeat | undefined
  /** The group's timers, derived from the round trip in the last heartbeat. */
  times: LeaseTimings

  readonly #settings: GroupSettings
  readonly #deps: CoordinatorRouteDeps

  /** The direct connection counts as working until this time. */
  #directUntilMs = -Infinity
  /** The gateway that delivered the last heartbeat, which may be the coordinator. */
  #via: { readonly id: string; readonly untilMs: number } | undefined
  /** The peers to dial besides the coordinator, and until when to stay connected to them. */
  #peers: { readonly all: readonly Peer[]; readonly untilMs: number } = { all: [], untilMs: -Infinity }
  /** The gateways that send their messages here because they have lost the coordinator, by id. */
  readonly #supporters = new Map<string, { readonly peer: Peer; readonly untilMs: number }>()

  constructor(settings: GroupSettings, deps: CoordinatorRouteDeps) {
    this.#settings = settings
    this.#deps = deps
    this.times = leaseTimings(settings.leaseDurationMs)
  }

  /** Makes this gateway the coordinator's follower. Does nothing if it already is. */
  follow(coordinator: Peer | undefined): void {
    if (coordinator?.id === this.coordinator?.id) return

    this.coordinator = coordinator
    this.#via = undefined
    this.#directUntilMs = this.#deps.clock.nowMs() + this.times.silenceMs
    this.#dial()
  }

  /** Records a heartbeat that arrived on the connection to the gateway `via`. */
  receive(via: string, heartbeat: Heartbeat): void {
    this.follow(heartbeat.coordinator)
    this.heartbeat = heartbeat
    this.times = leaseTimings(this.#settings.leaseDurationMs, heartbeat.roundTripMs)

    const untilMs = this.#deps.clock.nowMs() + this.times.silenceMs
    if (via === heartbeat.coordinator.id) {
      this.#directUntilMs = untilMs
    } else if (this.#via === undefined) {
      // The first heartbeat came through a relay, so stop assuming that the direct connection works.
      this.#directUntilMs = -Infinity
    } else if (this.#isDirect()) {
      // Keep using the direct connection while it works.
      return
    }

    this.#via = { id: via, untilMs }
  }

  /** Handles the loss of the connection that this gateway dialled to another. */
  lost(id: string): void {
    if (id === this.coordinator?.id) this.#directUntilMs = -Infinity
    if (id === this.#via?.id) this.#via = undefined
  }

  /** Returns true while the coordinator's heartbeats arrive, directly or not. */
  isReached(): boolean {
    return this.#via !== undefined && this.#deps.clock.nowMs() < this.#via.untilMs
  }

  /** Returns the id of the gateway that relays this one's messages, if any. */
  relay(): string | undefined {
    return this.isReached() && this.#via?.id !== this.coordinator?.id ? this.#via?.id : undefined
  }

  /** Sends a message to the coordinator, directly or through the relay. Without either, the peers get it too. */
  send(sent: FromGateway): void {
    const { connections } = this.#deps
    const relay = this.relay()
    if (relay !== undefined) return connections.toDialled(relay, sent)

    const { coordinator } = this
    if (coordinator !== undefined) connections.toDialled(coordinator.id, sent)

    // Also send it to the peers if the direct connection is down, or if this gateway is the coordinator and
    // has dialled the gateways that cannot reach it.
    if (this.#isDirect() && coordinator?.id !== this.#settings.id) return
    for (const { id } of this.#peers.all) if (id !== coordinator?.id) connections.toDialled(id, sent)
  }

  /**
   * Handles a message that the gateway `via` sent to this one, which is not the coordinator. Counts the
   * sender as a supporter, and relays the message if this gateway reaches the coordinator directly.
   */
  forward(via: string, sent: FromGateway): void {
    const { from, message } = sent
    if (from.id !== via || from.id === this.#settings.id) return

    const untilMs = this.#deps.clock.nowMs() + this.times.promiseMs
    if (message.kind === 'leave' || message.kind === 'withdrawal') this.#supporters.delete(via)
    else if (this.#supporters.has(via) || this.#supporters.size < GATEWAYS_MAX - 1)
      this.#supporters.set(via, { peer: from, untilMs })

    const { coordinator } = this
    if (coordinator !== undefined && coordinator.id !== via && this.#isDirect())
      this.#deps.connections.toDialled(coordinator.id, sent)
  }

  /** Returns the other gateways that reach this one and have lost the coordinator. */
  supporters(): Peer[] {
    return Array.from(this.#supporters.values(), ({ peer }) => peer)
  }

  /**
   * Dials the peers that this gateway needs, and closes its connections to any other gateways. It needs peers
   * only while the direct connection is down, and for a short while afterwards.
   *
   * @param known the voters of the group, of which a few are dialled
   * @param doubters the gateways that have noted in the control store that they cannot reach the coordinator
   * either
   */
  tick(known: readonly Peer[], doubters: readonly Peer[] = []): void {
    const nowMs = this.#deps.clock.nowMs()
    for (const [id, { untilMs }] of this.#supporters) if (nowMs >= untilMs) this.#supporters.delete(id)

    if (!this.#isDirect()) {
      const voters = known.filter(({ id }) => id !== this.coordinator?.id)
      this.#choosePeers([...acrossHosts(voters).slice(0, VOTERS_DIALLED_MAX), ...doubters])
    } else if (nowMs >= this.#peers.untilMs) {
      this.#peers = { all: [], untilMs: Infinity }
    }

    this.#dial()
  }

  /**
   * Dials the gateways that cannot reach this one, which is the coordinator. Each one that it reaches
   * receives its messages, and so counts it as a supporter.
   */
  dialDoubters({ doubters }: HeadRecord): void {
    this.#choosePeers(doubters)
  }

  /**
   * Sets the peers to dial, leaving out this gateway under its current id and under those of its earlier
   * runs.
   */
  #choosePeers(peers: readonly Peer[]): void {
    const { id, leaseDurationMs } = this.#settings
    const all = distinct(peers).filter((peer) => !continues(id, peer.id))
    this.#peers = { all, untilMs: this.#deps.clock.nowMs() + LINGER_LEASES * leaseDurationMs }
  }

  #isDirect(): boolean {
    return this.#deps.clock.nowMs() < this.#directUntilMs
  }

  #dial(): void {
    const { coordinator } = this
    this.#deps.connections.keep([...(coordinator === undefined ? [] : [coordinator]), ...this.#peers.all])
  }
}

/** Sorts the first gateway of each host to the front, because the gateways of one host fail together. */
function acrossHosts(peers: readonly Peer[]): Peer[] {
  const hosts = Map.groupBy(peers, ({ address }) => address.slice(0, address.lastIndexOf(':')))
  return [...hosts.values()]
    .flatMap((ofHost) => ofHost.map((peer, rank) => ({ peer, rank })))
    .sort((a, b) => a.rank - b.rank)
    .map(({ peer }) => peer)
}
