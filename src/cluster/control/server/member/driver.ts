/**
 * Raft driver of a control store member. It feeds ticks and messages into the Raft state machine, which does
 * no I/O, and executes the machine's *effects*: it sends messages, stores and applies entries, and serves
 * confirmed reads, in that order.
 */
import { Fault } from '#base/lib/fault.ts'
import type { Timer } from '#base/io/clock.ts'
import { onTick } from '#base/io/ticks.ts'
import type { DialDeps } from '#cluster/net/dial.ts'
import { takeEffects } from '#cluster/control/raft/effects.ts'
import { NO_MEMBER, memberRoleOf } from '#cluster/control/raft/membership.ts'
import { step } from '#cluster/control/raft/raft.ts'
import { REPLACE_MEMBER_HINT } from '#cluster/control/server/disk/metadata-file.ts'
import type { PeerMessage } from '#cluster/control/codec/raft-messages.ts'
import { Persistence } from './persistence.ts'
import type { Member } from './member.ts'
import { Peers } from './peers.ts'
import { Reads } from './reads.ts'
import { Watches } from './watches.ts'
import { Writes } from './writes.ts'

/** Cap of the election timeout after failed elections, as a share of the configured one. */
const ELECTION_BACKOFF_MAX_PERCENT = 3_200
/**
 * Minimum election timeout, in round trips to the farthest voter. A vote takes one round trip, and the
 * remaining three make it likely that one candidate starts clearly first.
 */
const ELECTION_ROUND_TRIPS = 4
/** Interval between probes of the other members, in election timeouts. */
const PROBE_ELECTIONS = 10
/**
 * Interval at which a leader offers its snapshot again to a member that lags behind its log, in election
 * timeouts.
 */
const OFFER_ELECTIONS = 2
/** How long a leader waits for its own disk before it transfers leadership, in election timeouts. */
const STUCK_ELECTIONS_MAX = 4
/**
 * Number of leaderless terms before elections back off. The first failures may just be split votes, which
 * also happen on fast disks.
 */
const PROMPT_TERMS = 2
/**
 * Tick interval of an idle store, which has one member and no leases on keys. It sends no heartbeats, and
 * needs ticks only to end the long polls of watching clients.
 */
const IDLE_TICK_MS = 500

export const dataLossFault = (id: number): Fault =>
  new Fault(
    'control/data-lost',
    `member ${id} has lost data that it had stored, and must not vote again. ${REPLACE_MEMBER_HINT}`,
  )

/** Runs one member: owns its components, its tick timer, and the loop that executes Raft's effects. */
export class Driver {
  readonly member: Member
  readonly peers: Peers
  readonly persistence: Persistence
  readonly writes: Writes
  readonly reads: Reads
  readonly watches: Watches

  /** True while a run of `#processEffects` is scheduled or in progress. */
  #isAwake = false
  #ticks = 0
  /** While the store is idle and ticks slowly, the time at which a regular tick would be due. */
  #skippedDueMs: number | undefined
  /** Ticks since this leader last applied an entry, counted while it waits for its own disk. */
  #stuckTicks = 0
  /** Number of terms that this member has entered since it last had a leader. */
  #leaderlessTerms = 0
  #timer: Timer | undefined
  /** The last term in which this member knew a leader. */
  #ledTerm = 0
  /** The term and leader at the last check for a change. */
  #seen = { term: 0, leader: NO_MEMBER }

  constructor(deps: Omit<Member, 'step' | 'wake'>, network: Pick<DialDeps, 'transport' | 'peers'>) {
    const { raft, clock } = deps
    this.member = {
      ...deps,
      step: (event) => {
        step(raft, event, clock.nowMs())
        this.#wake()
      },
      wake: () => this.#wake(),
    }

    this.peers = new Peers(this.member, network)
    this.persistence = new Persistence(this.member, this.peers)
    this.writes = new Writes(this.member)
    this.reads = new Reads(this.member)
    this.watches = new Watches(this.member)
  }

  start(): void {
    this.#tickAt(this.member.clock.nowMs())
  }

  stop(): void {
    this.#timer?.cancel()
    this.peers.pool.close()
    this.#abandon()
  }

  /** Handles a message from another member. */
  receive({ message, address, manifest }: PeerMessage): void {
    const { raft, settings } = this.member
    const { from, to, term, body } = message
    // Ignore messages for another id, which arrive if this member has taken over the address of an old one.
    if (to !== settings.id) return
    if (address !== undefined) this.peers.advertised.set(from, address)

    this.#guarded(() => {
      // A heartbeat's commit index never exceeds what this member has acknowledged, so a shorter log has lost
      // data.
      if (body.kind === 'heartbeat' && term >= raft.term && body.commit > raft.log.lastIndex)
        throw dataLossFault(to)
      if (manifest !== undefined) return this.persistence.onSnapshotOffer(message, manifest)

      // Drop appends while the disk is behind. The leader resends them.
      if (body.kind === 'append' && this.persistence.isBehind()) return
      this.member.step({ kind: 'received', message })
    })
  }

  #wake(): void {
    if (this.#isAwake) return
    this.#isAwake = true
    this.member.afterPoll(() => this.#guarded(() => this.#processEffects()))
  }

  /** Executes Raft's effects until none are left, and then sends the queued messages. */
  #processEffects(): void {
    const { raft, clock } = this.member
    for (;;) {
      this.#checkLeaderChange()
      this.reads.advance()
      if (!this.persistence.isBehind()) this.writes.proposeWaiting()

      const effects = takeEffects(raft)
      if (effects === undefined) break
      this.peers.send(effects.send)
      this.persistence.store(effects)

      for (const entry of effects.apply) {
        this.#stuckTicks = 0
        this.writes.apply(entry)
        this.member.step({ kind: 'applied', index: entry.index })
        if (entry.change !== undefined) this.#logMembershipChange()
      }
      if (effects.apply.length > 0) this.watches.advance(clock.nowMs())
      for (const point of effects.reads) this.reads.confirmed(point)
    }

    this.#isAwake = false
    this.peers.flush()

    // Resume regular ticks if the store is no longer idle.
    if (this.#skippedDueMs !== undefined && !this.#isIdle()) this.#tickAt(this.#skippedDueMs)
  }

  /**
   * Checks whether this member is the only one and no key has a lease that could expire, so that it needs no
   * regular ticks.
   */
  #isIdle(): boolean {
    const { raft, settings, store } = this.member
    const { role } = raft
    const isAlone = role.kind === 'leader' && [...role.progress.keys()].every((id) => id === settings.id)
    return isAlone && store.leases.rows.size === 0
  }

  /** Fails the pending requests if the term or the leader has changed, and logs a new leader. */
  #checkLeaderChange(): void {
    const { term, leader } = this.member.raft
    if (term === this.#seen.term && leader === this.#seen.leader) return

    if (leader !== NO_MEMBER) this.#leaderlessTerms = 0
    else if (term !== this.#seen.term) this.#leaderlessTerms++
    this.#seen = { term, leader }

    // Log only once per term, because a follower that has missed some heartbeats finds the same leader again.
    if (leader !== NO_MEMBER && term !== this.#ledTerm) {
      this.#ledTerm = term
      this.member.log.info('control store leader elected', { leader, term })
    }

    this.#abandon()
  }

  #logMembershipChange(): void {
    const { raft, log, settings } = this.member
    log.info('control store membership changed', {
      thisMember: memberRoleOf(raft.membership, settings.id),
    })
  }

  /** Fails all pending writes and reads, and ends all long polls, so that their clients retry. */
  #abandon(): void {
    this.writes.abandon()
    this.reads.abandon()
    this.watches.advance(Number.POSITIVE_INFINITY)
  }

  /**
   * Schedules the next tick. The leader's lease, under which it serves reads alone, relies on a minimum time
   * between ticks. So missed ticks are skipped, and a timer that fires early is set again. Ticks are longer
   * than that minimum if a voter is far away.
   */
  #tickAt(dueMs: number): void {
    const { clock, settings } = this.member
    const electionMs = Math.max(settings.electionMs, ELECTION_ROUND_TRIPS * this.peers.farthestVoterMs())
    const tickMs = electionMs / settings.electionTicks
    const isIdle = this.#isIdle()
    const onDue = (): void =>
      this.#guarded(() => {
        if (clock.nowMs() < dueMs) return this.#tickAt(dueMs)
        this.#tick(isIdle ? Math.max(tickMs, IDLE_TICK_MS) : tickMs)
        this.#tickAt(clock.nowMs() + tickMs)
      })

    this.#skippedDueMs = isIdle ? dueMs : undefined
    this.#timer?.cancel()
    this.#timer = isIdle
      ? onTick(clock, IDLE_TICK_MS, onDue)
      : clock.after(Math.ceil(dueMs - clock.nowMs()), onDue)
  }

  #tick(tickMs: number): void {
    const { raft, clock, random, settings, step } = this.member
    const nowMs = clock.nowMs()
    this.#ticks++

    if (this.#ticks % this.#backOff() === 0) step({ kind: 'tick', chance: random.unit() })
    this.persistence.tick(tickMs)
    this.#transferIfStalled()
    this.writes.expireLeases(nowMs)
    this.reads.expire(nowMs)
    this.watches.advance(nowMs)

    const electionTimeouts = this.#ticks / settings.electionTicks
    if (electionTimeouts % PROBE_ELECTIONS === 1) this.peers.probe(PROBE_ELECTIONS * settings.electionMs)

    // The leader is not notified when a snapshot transfer fails, so it repeats the offer. A member that is
    // still fetching ignores it.
    if (electionTimeouts % OFFER_ELECTIONS === 0 && raft.role.kind === 'leader')
      for (const member of raft.role.progress.keys()) step({ kind: 'snapshotFailed', member })
  }

  /**
   * Returns the factor by which Raft's ticks are slowed down. It doubles with each leaderless term beyond
   * `PROMPT_TERMS`, because a vote needs a disk sync, which may take longer than the election timeout. Voters
   * back off too, or they would depose the candidate that they are voting for.
   */
  #backOff(): number {
    const doublings = Math.max(0, this.#leaderlessTerms - PROMPT_TERMS)
    return Math.min(2 ** doublings, ELECTION_BACKOFF_MAX_PERCENT / 100)
  }

  /**
   * Transfers leadership if the disk hangs. Such a leader still sends heartbeats, so no follower would
   * replace it.
   */
  #transferIfStalled(): void {
    const { raft, settings, clock, step } = this.member
    const { role, log, membership } = raft

    // The leader waits for its own disk if it has not stored all committed entries, or if its log grows faster than
    // it is written.
    const isStuck = role.kind === 'leader' && (log.stored < log.commit || this.persistence.isBehind())
    this.#stuckTicks = isStuck ? this.#stuckTicks + 1 : 0
    if (!isStuck || this.#stuckTicks < STUCK_ELECTIONS_MAX * settings.electionTicks) return

    // Choose a voter that has stored the whole log, and is responsive: the lease from its last reply to a
    // heartbeat has not expired.
    const [member] =
      [...role.progress].find(
        ([id, { match, leaseUntilMs }]) =>
          membership.voters.includes(id) && match === log.lastIndex && leaseUntilMs > clock.nowMs(),
      ) ?? []
    if (member !== undefined) step({ kind: 'transfer', member })
  }

  /**
   * Runs `work` unless the member has stopped. An exception stops the member, and nothing runs after that.
   */
  #guarded(work: () => void): void {
    const { scope } = this.member
    try {
      if (!scope.signal.aborted) work()
    } catch (error) {
      scope.spawn('run Raft', () => Promise.reject(error))
    }
  }
}
