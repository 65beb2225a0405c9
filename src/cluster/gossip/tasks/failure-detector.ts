/**
 * The gossip failure detector. A member gossips a *vote* against another one after two of its own probes have
 * failed. With enough votes against it, a member counts as *failing*.
 *
 * A member probes in three cases:
 * - The connection to one of its gossip neighbours has broken.
 * - A member has some votes, but too few. Random members probe it, because its other neighbours may be dead.
 * - A member has just been marked failing. Every member then probes the live member with the next higher
 *   address, because a member may have died together with all its neighbours.
 */
import { faultCode } from '#base/lib/fault.ts'
import { type KnownMember, VOTE_WINDOW_MS } from '#cluster/gossip/membership/health.ts'
import type { Contacts } from '#cluster/gossip/net/contacts.ts'
import { ignoreFault } from '#cluster/gossip/net/requests.ts'
import { VOTES_MAX } from '#cluster/gossip/codec/facts.ts'
import type { TaskDeps } from './deps.ts'

/** Maximum number of concurrent probes. */
const PROBES_MAX = 8
/** The expected number of members in the cluster that probe a suspect in one tick. */
const PROBERS_PER_TICK = 2

export class FailureDetector {
  readonly #deps: TaskDeps
  readonly #contacts: Contacts

  /** The addresses of the members that are being probed. */
  readonly #probing = new Set<string>()
  /** True if this member has cast votes that it has not broadcast yet. */
  #hasNewVotes = false
  /** The number of failing members at the last tick. */
  #failingCount = 0

  constructor(contacts: Contacts, deps: TaskDeps) {
    this.#contacts = contacts
    this.#deps = deps
  }

  /** Returns true if no probe or vote is under way. */
  isIdle(): boolean {
    return this.#probing.size === 0 && !this.#hasNewVotes
  }

  tick(): void {
    const { membership } = this.#deps
    const alive = membership.others('alive')
    const failing = membership.others('failing')

    // Probe the suspects: members that have some votes against them, but none from this member.
    for (const { owner, reporters } of alive) {
      const isSuspect = reporters.size > 0 && !reporters.has(membership.self)
      if (isSuspect && this.#isSelected(PROBERS_PER_TICK, alive)) void this.probe(owner)
    }

    // After a new failure, probe this member's successor in the ring of addresses.
    if (failing.length > this.#failingCount) {
      const ring = alive.map(({ owner }) => owner).sort()
      const successor = ring.find((owner) => owner > membership.self) ?? ring[0] ?? ''
      void this.probe(successor)
    }
    this.#failingCount = failing.length

    if (alive.length > 0) this.#healPartitions(alive, failing)
    if (this.#hasNewVotes) this.#broadcastVotes()
  }

  #broadcastVotes(): void {
    const { membership, gossip } = this.#deps
    this.#hasNewVotes = false
    const entry = membership.setFact('votes', membership.own.facts.votes?.value ?? [])
    gossip.broadcast({ kind: 'entry', entry })
  }

  /** Probes a member up to twice, and votes against it if both probes fail and it has not restarted meanwhile. */
  async probe(peer: string): Promise<void> {
    const { rows } = this.#deps.membership.table
    const row = rows.get(peer)
    if (row === undefined || row.record.hasLeft) return
    if (this.#probing.has(peer) || this.#probing.size >= PROBES_MAX) return

    this.#probing.add(peer)
    const isReachable = (await this.#isReachable(peer)) || (await this.#isReachable(peer))
    this.#probing.delete(peer)

    if (!isReachable && rows.get(peer)?.incarnation === row.incarnation) this.vote(peer)
  }

  /** Records a failure vote. All votes of one tick are sent in one broadcast. */
  vote(against: string): void {
    const { membership, metrics, log } = this.#deps
    const target = membership.table.rows.get(against)
    if (target === undefined) return

    // Replace any earlier vote against the same member, and drop the votes that have expired.
    const atMs = membership.upMs()
    const earlier = membership.own.facts.votes?.value ?? []
    const kept = earlier.filter((vote) => vote.against !== against && atMs - vote.atMs < VOTE_WINDOW_MS)
    const votes = [...kept, { against, incarnation: target.incarnation, atMs }]
    membership.setFact('votes', votes.slice(-VOTES_MAX))
    this.#hasNewVotes = true

    metrics.failureVotes.add(1)
    log.debug('member is unreachable; voting against it', { name: target.record.name, address: against })
  }

  /**
   * Dials members that are not known to be alive, and joins through any that responds, because such a member
   * is on the other side of a partition that has healed.
   */
  #healPartitions(alive: readonly KnownMember[], failing: readonly KnownMember[]): void {
    const { gossip, admission, membership } = this.#deps
    const isSeparated = (peer: string): boolean => !alive.some(({ owner }) => owner === peer)
    // The candidates are this member's contacts, the failing members, and those that it has forgotten (`lost`).
    const separated = [
      ...this.#contacts.all().filter((contact) => isSeparated(this.#contacts.memberAt(contact))),
      ...failing.map(({ owner }) => owner),
      ...membership.lost(),
    ]

    // `toScan` limits the rate: it returns a few of the addresses, or none until the next attempt is due.
    for (const address of admission.toScan('probe', separated))
      if (this.#isSelected(PROBERS_PER_TICK * separated.length, alive)) void gossip.join(address, isSeparated)
  }

  /**
   * Decides at random whether this member acts, so that about `count` of the members in `of` decide to do so.
   */
  #isSelected(count: number, of: readonly KnownMember[]): boolean {
    return this.#deps.random.unit() * of.length < count
  }

  /** Probes a peer once. A peer that rejects the probe as busy is alive. */
  #isReachable(peer: string): Promise<boolean> {
    return this.#deps.sendRequest(peer, { kind: 'scan', work: 'probe' }).then(
      () => true,
      (error: unknown) => {
        ignoreFault(error)
        return faultCode(error) === 'member/rejected'
      },
    )
  }
}
