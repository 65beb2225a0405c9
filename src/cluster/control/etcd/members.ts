/**
 * Chooses the etcd member that receives requests. The client stays with one member until a request to it
 * fails, and then moves to the healthiest member. All members are probed, so that no request waits for one
 * that is known to be down. The probes also give each member a row in the *table of peers*, in which the
 * process reports the health of its connections.
 */
import { Fault, faultCode } from '#base/lib/fault.ts'
import type { Clock, Timer } from '#base/io/clock.ts'
import type { PeerId, PeerTable } from '#cluster/net/peers.ts'
import { RoundTrip } from '#cluster/net/round-trip.ts'

const PROBE_INTERVAL_MS = 1_000
const PROBE_TIMEOUT_MS_MIN = 1_500
/**
 * A probe's timeout, as a multiple of the timeout for one round trip to the member. The probe itself takes
 * one round trip, and up to three more if it has to connect first.
 */
const PROBE_TIMEOUTS = 4

/**
 * The health states of a member, best first. A `suspect` member has failed a request or has no leader, which
 * is normal during an election.
 */
const HEALTHS = ['up', 'suspect', 'down'] as const

export interface EtcdMember {
  readonly address: string
  readonly roundTrip: RoundTrip
  /** The requests in flight, which are aborted with the probe's Fault when the member goes down. */
  readonly requests: Set<AbortController>
  health: (typeof HEALTHS)[number]
  /**
   * Removes the member's connection from the table of peers. Undefined while it is not listed as connected.
   */
  unlist?: (() => void) | undefined
  nextProbe?: Timer
}

export interface EtcdMembersDeps {
  readonly clock: Clock
  readonly peers?: PeerTable | undefined
  /** Resolves if the member responds in time and has a leader. */
  readonly probe: (member: EtcdMember, timeoutMs: number) => Promise<unknown>
}

export class EtcdMembers {
  readonly #members: readonly EtcdMember[]
  readonly #deps: EtcdMembersDeps
  #current: EtcdMember
  #failovers = 0
  #state: 'idle' | 'probing' | 'closed' = 'idle'

  constructor(addresses: readonly string[], deps: EtcdMembersDeps) {
    this.#members = addresses.map((address) => ({
      address,
      roundTrip: new RoundTrip(),
      requests: new Set(),
      health: 'up',
    }))
    this.#current = this.#members[0] as EtcdMember
    this.#deps = deps
  }

  /** Number of times that the member in use has failed. */
  get failovers(): number {
    return this.#failovers
  }

  /** Returns the member to use. The first call starts the probes. @throws Fault scope/closed */
  current(): EtcdMember {
    if (this.#state === 'closed') throw new Fault('scope/closed', 'control store client is closed')
    if (this.#state === 'idle') for (const member of this.#members) void this.#probe(member)
    this.#state = 'probing'
    return this.#current
  }

  /**
   * Records that a request has failed. If the member is the one in use, switches to the healthiest member.
   */
  failed(member: EtcdMember): void {
    if (member.health === 'up') member.health = 'suspect'
    if (member !== this.#current) return

    // Among equally healthy members, take the next one in round-robin order.
    const after = this.#members.indexOf(member) + 1
    const rotated = [...this.#members.slice(after), ...this.#members.slice(0, after)]
    const rank = ({ health }: EtcdMember): number => HEALTHS.indexOf(health)
    this.#current = rotated.reduce((best, next) => (rank(next) < rank(best) ? next : best))
    this.#failovers++
  }

  close(): void {
    this.#state = 'closed'
    for (const member of this.#members) {
      member.nextProbe?.cancel()
      member.unlist?.()
      for (const request of member.requests) request.abort()
    }
  }

  /** Probes a member, updates its health and its row in the table of peers, and schedules the next probe. */
  async #probe(member: EtcdMember): Promise<void> {
    const { clock, peers, probe } = this.#deps
    const { address, roundTrip } = member
    const peer: PeerId = { direction: 'outbound', service: 'etcd', role: 'control', name: undefined, address }

    const startMs = clock.nowMs()
    const timeoutMs = Math.max(PROBE_TIMEOUT_MS_MIN, PROBE_TIMEOUTS * roundTrip.timeoutMs())
    const failure = await probe(member, timeoutMs).then(
      () => undefined,
      (error: unknown) => {
        if (error instanceof Fault) return error
        throw error
      },
    )
    if (this.#state === 'closed') return
    member.nextProbe = clock.after(PROBE_INTERVAL_MS, () => void this.#probe(member))

    if (failure === undefined) {
      roundTrip.add(clock.nowMs() - startMs)
      member.health = 'up'
      member.unlist ??= peers?.add(peer, { roundTrip, isSilent: () => false, silentMs: () => 0 })
      return
    }

    member.unlist?.()
    member.unlist = undefined
    peers?.fail(peer, failure)

    member.health = faultCode(failure)?.startsWith('net/') ? 'down' : 'suspect'
    this.failed(member)
    if (member.health === 'down') for (const request of member.requests) request.abort(failure)
  }
}
