/**
 * Random walk over five bare Raft state machines, without processes or I/O. It is far more hostile than a
 * real network: any message may be delayed, duplicated or dropped, and a disk write may stay pending for many
 * terms. Steps are cheap, so rare interleavings do occur.
 */
import type { Prng } from '#base/lib/prng.ts'
import { type Effects, takeEffects } from '#cluster/control/raft/effects.ts'
import {
  type Membership,
  membersOf,
  NO_MEMBERS,
  type RoleAssignment,
} from '#cluster/control/raft/membership.ts'
import type { EntryId, Message } from '#cluster/control/raft/messages.ts'
import { propose } from '#cluster/control/raft/proposals.ts'
import { type RaftEvent, step } from '#cluster/control/raft/raft.ts'
import { createRaft, type Raft, type RaftOptions, type PersistedState } from '#cluster/control/raft/state.ts'
import { raftOptionsOf, defaultSettings } from '#cluster/control/server/settings.ts'
import type { World } from '#sim/world/world.ts'
import { RaftChecker } from './raft-checker.ts'

const IDS = [1, 2, 3, 4, 5]
const ELECTION_TICKS = 4
const FAULT_TICKS = 200
const RECOVERY_TICKS_MAX = 600

type FaultKind = 'loss' | 'delay' | 'crash' | 'split' | 'slow' | 'pause' | 'change' | 'transfer' | 'snapshot'

interface Node {
  raft: Raft
  disk: PersistedState
  writes: Effects[]
  /** Partition side. No message passes between sides 1 and -1; a member on side 0 reaches both. */
  side: number
  isDiskSlow: boolean
  pausedUntilMs: number
}

export class RaftWalk {
  readonly checker: RaftChecker
  readonly #world: World
  readonly #random: Prng
  readonly #nodes: Node[]
  readonly #chances: Record<FaultKind, number>
  readonly #inFlight: Message[] = []
  readonly #delayed: Message[] = []
  /** The highest commit index at the time each read was issued, by read ID. */
  readonly #reads: number[] = []
  readonly #votes = new Map<number, number>()
  #nowMs = 0
  #hasFaults = true

  constructor(world: World) {
    const random = world.random.child('walk')
    const some = (most: number): number => random.pick([0, most / 4, most])
    this.#world = world
    this.#random = random
    this.checker = new RaftChecker(world)
    this.#chances = {
      loss: some(0.2),
      delay: some(0.2),
      crash: some(0.02),
      split: some(0.3),
      slow: some(0.2),
      pause: some(0.1),
      change: some(0.5),
      transfer: some(0.2),
      snapshot: some(0.3),
    }
    const voters = IDS.slice(0, random.pick([1, 2, 3, 3, 3, 4, 5, 5]))
    const sizes = {
      ...defaultSettings,
      electionMs: ELECTION_TICKS,
      electionTicks: ELECTION_TICKS,
      heartbeatTicks: 1,
      entryBytesMax: random.pick([1, 100]),
    }
    // Disabling these safeguards makes elections more frequent.
    const safeguards = random.pick<Partial<RaftOptions>>([
      {},
      {},
      { hasPreVote: false },
      { leaseMs: 0, checksQuorum: false },
    ])
    this.#nodes = IDS.map((id) => {
      const index = Number(voters.includes(id))
      const snapshot = {
        index,
        term: index,
        membership: { ...NO_MEMBERS, voters: index === 0 ? [] : voters },
      }
      const disk = { hardState: { term: index, vote: 0, commit: 0 }, snapshot, entries: [] }
      const options = {
        ...raftOptionsOf({ ...sizes, id }),
        ...safeguards,
        inFlightAppendsMax: random.between(1, 4),
      }
      return {
        raft: createRaft(options, disk),
        disk,
        writes: [],
        side: 0,
        isDiskSlow: false,
        pausedUntilMs: 0,
      }
    })
  }

  run(): void {
    for (let i = 0; i < FAULT_TICKS && this.#world.violation() === undefined; i++) {
      this.#injectFaults()
      this.#tick()
    }
    this.#hasFaults = false
    for (const node of this.#nodes) Object.assign(node, { side: 0, isDiskSlow: false })
    // Without PreVote a removed member can prevent elections forever (thesis §4.2.3). Production always
    // enables it.
    for (const { raft } of this.#nodes) Object.assign(raft.options, { hasPreVote: true })
    const { commit } = this.checker
    for (let i = 0; i < RECOVERY_TICKS_MAX && this.#world.violation() === undefined; i++) {
      this.#tick()
      const { membership } = this.#nodes.reduce((a, b) =>
        a.raft.log.applied > b.raft.log.applied ? a : b,
      ).raft
      if (
        membership.outgoing.length === 0 &&
        membersOf(membership).every((id) => this.#node(id).raft.log.applied > commit)
      )
        return
    }
    const states = this.#nodes.map(({ raft: { term, role, log, membership } }) => [
      term,
      role.kind,
      log.commit,
      log.idAt(log.lastIndex),
      membership,
    ])
    this.#world.violate('live', `the Raft members did not recover: ${JSON.stringify(states)}`)
  }

  #injectFaults(): void {
    const random = this.#random
    if (this.#happens('split')) for (const node of this.#nodes) node.side = random.pick([1, 1, 0, -1])
    if (this.#happens('slow')) for (const node of this.#nodes) node.isDiskSlow = random.chance(0.25)
    if (this.#happens('snapshot')) this.#snapshot(random.pick(this.#nodes))
    if (this.#happens('pause')) random.pick(this.#nodes).pausedUntilMs = this.#nowMs + random.between(1, 25)
    // A member that resumes from a pause receives a read before any other message.
    for (const node of this.#nodes)
      if (node.pausedUntilMs > this.#nowMs ? node.pausedUntilMs === this.#nowMs + 1 : random.chance(0.06))
        this.#step(node, { kind: 'read', id: this.#reads.push(this.checker.commit) - 1 })
    for (let left = Math.ceil(this.#delayed.length / 8); left > 0; left--)
      this.#inFlight.push(this.#draw(this.#delayed))
  }

  #tick(): void {
    const random = this.#random
    this.#nowMs++
    for (const node of this.#nodes) {
      if (node.pausedUntilMs > this.#nowMs) continue
      if (node.raft.role.kind === 'leader') this.#driveLeader(node)
      if (random.chance(0.9)) this.#step(node, { kind: 'tick', chance: random.unit() })
    }
    for (let left = this.#hasFaults ? random.between(5, 70) : 200; left > 0; left--) {
      const node = random.pick(this.#nodes)
      if (!node.isDiskSlow) this.#sync(node)
      if (this.#inFlight.length > 0) this.#deliver(this.#draw(this.#inFlight))
    }
  }

  #driveLeader(node: Node): void {
    const random = this.#random
    const drawAssignment = (): RoleAssignment => ({
      id: random.pick(IDS),
      as: random.pick(['voter', 'voter', 'voter', 'learner', 'removed']),
    })
    if (random.chance(0.3)) propose(node.raft, { data: String(this.#nowMs) })
    while (this.#happens('change'))
      propose(node.raft, {
        data: '',
        change: {
          transition: random.pick(['direct', 'through']),
          assignments: Array.from({ length: random.between(1, 4) }, drawAssignment),
        },
      })
    this.#step(node, { kind: this.#drawMemberEvent(), member: random.pick(IDS) })
  }

  /** Draws the kind of an event that a leader receives about one member. */
  #drawMemberEvent(): 'transfer' | 'unreachable' | 'snapshotFailed' {
    if (this.#happens('transfer')) return 'transfer'
    return this.#happens('loss') ? 'unreachable' : 'snapshotFailed'
  }

  #deliver(message: Message): void {
    const node = this.#node(message.to)
    if (node.side * this.#node(message.from).side < 0 || this.#happens('loss')) return
    if (node.pausedUntilMs > this.#nowMs) return void this.#delayed.push(message)
    if (this.#happens('delay') && this.#delayed.push(message) % 4 > 0) return
    this.#step(node, { kind: 'received', message })
    if (!this.#happens('crash')) return
    node.writes = []
    node.raft = createRaft(node.raft.options, node.disk)
  }

  #step(node: Node, event: RaftEvent): void {
    const { raft } = node
    const { commit } = this.checker
    if (this.#world.isVerbose && event.kind === 'received')
      this.#world.trace.line(`tick ${this.#nowMs}`, JSON.stringify(event.message))
    step(raft, event, this.#nowMs)
    this.checker.check(raft, this.#nowMs)
    if (this.checker.commit > commit && event.kind === 'received')
      this.#checkSafe(raft.log.idAt(raft.log.commit), raft.membership)
    const effects = takeEffects(raft)
    if (effects === undefined) return
    this.#send(node, effects.send)
    if (effects.hardState || effects.receipt || effects.afterSync.length > 0) node.writes.push(effects)
    for (const { id, index } of effects.reads)
      if (index < (this.#reads[id] ?? 0))
        this.#world.violate('control', `a read at index ${index} misses committed index ${this.#reads[id]}`)
    if (effects.apply.length > 0) this.#step(node, { kind: 'applied', index: raft.log.applying })
  }

  #send(node: Node, messages: readonly Message[]): void {
    for (const message of messages) {
      const { from, to, term, body } = message
      if (body.kind === 'voteReply' && body.isGranted) {
        const ballot = term * IDS.length + from
        if ((this.#votes.get(ballot) ?? to) !== to)
          this.#world.violate('control', `member ${from} voted twice in term ${term}`)
        this.#votes.set(ballot, to)
      }
      if (to === from) this.#step(node, { kind: 'received', message })
      else this.#inFlight.push(message)
    }
  }

  #sync(node: Node): void {
    for (const { install, entries, hardState, mustSync, afterSync, receipt } of node.writes.splice(
      0,
      this.#random.between(1, 6),
    )) {
      const replaced = install ? 0 : (entries[0]?.index ?? Number.POSITIVE_INFINITY)
      const { disk } = node
      node.disk = {
        hardState: mustSync
          ? (hardState ?? disk.hardState)
          : { ...disk.hardState, commit: (hardState ?? disk.hardState).commit },
        snapshot: install ?? disk.snapshot,
        entries: Number.isFinite(replaced)
          ? disk.entries.filter(({ index }) => index < replaced).concat(entries)
          : disk.entries,
      }
      this.#send(node, afterSync)
      if (receipt !== undefined) this.#step(node, receipt)
    }
  }

  #snapshot(node: Node): void {
    const { log, membership, isInstalling } = node.raft
    if (isInstalling) return
    const mark = { ...log.idAt(log.applied), membership }
    node.disk = {
      ...node.disk,
      snapshot: mark,
      entries: node.disk.entries.filter(({ index }) => index > mark.index),
    }
    this.#step(node, { kind: 'snapshotted', mark, dropUpTo: mark.index - this.#random.between(0, 2) })
  }

  /** Checks that if every member lost power now, no member without the entry could be elected. */
  #checkSafe(entry: EntryId, { voters, outgoing }: Membership): void {
    const lastOf = ({ disk }: Node): EntryId => disk.entries.at(-1) ?? disk.snapshot
    for (const node of this.#nodes) {
      const { snapshot, entries } = node.disk
      if (snapshot.index >= entry.index || entries[entry.index - snapshot.index - 1]?.term === entry.term)
        continue
      const its = lastOf(node)
      const wouldWin = (half: readonly number[]): boolean =>
        2 *
          half
            .map((id) => lastOf(this.#node(id)))
            .filter(({ term, index }) => (its.term - term || its.index - index) >= 0).length >
        half.length
      if (wouldWin(voters) || wouldWin(outgoing))
        this.#world.violate(
          'control',
          `member ${node.raft.options.id} could be elected without committed entry ${entry.index}`,
        )
    }
  }

  #happens(what: FaultKind): boolean {
    return this.#hasFaults && this.#random.chance(this.#chances[what])
  }

  #draw(messages: Message[]): Message {
    return messages.splice(this.#random.between(0, messages.length - 1), 1)[0] as Message
  }

  #node(id: number): Node {
    return this.#nodes[id - 1] as Node
  }
}
