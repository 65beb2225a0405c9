/**
 * A master's view of the cluster, built only from records that it has read back from the feed.
 *
 * This module alone decides whether a block is published, so an acknowledged append, an append with an
 * unknown outcome and another master's frame are all treated alike. It runs fork choice over every record, as
 * each replica does, to determine which blocks are finalized (docs/internals/fork-choice.md). It also detects
 * a second process with the same id.
 *
 * The terms of the feed:
 * - The *generation record* is its first record, which names the cluster and the start block.
 * - A *rebase* is a record that skips a gap, and continues the feed at a newer block.
 * - A *producer* is a master as the writer of records. Each of its runs has the next *epoch* and a random
 *   *incarnation*.
 * - A producer writes frames (split into *parts*), *head events* (reports of its node's head) and heartbeats.
 * - A master's *rank* is its place in the order of publishing a frame. Rank 0 publishes at once, and the
 *   others only if the frame is still missing after a delay. The first master to *claim* a block on the feed
 *   has rank 0 for it.
 * - A *maintenance lease* allows one node to pause while other nodes keep the feed going.
 *
 * A *checkpoint* is this view as saved on disk, from which a restarted master resumes.
 */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { isHealFrame } from '#ethereum/chain/block/frame.ts'
import type { FeedRecords, RulesRecord } from '#ethereum/chain/fork/trust.ts'
import { assert } from '#base/lib/assert.ts'
import { bigintFrom, fromHex, fromUtf8, type Hex, toHex, utf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Random } from '#base/io/random.ts'
import type { LogRecord } from '#base/io/record-log/record-log.ts'
import { Claims } from '#cluster/feed/fork-choice/claims.ts'
import type { Candidate, Turn } from '#cluster/feed/fork-choice/publish-queue.ts'
import type { Alarm, FeedEffect, Mismatch } from '#cluster/feed/fork-choice/effects.ts'
import {
  type LeaseEffect,
  Leases,
  type LeasesState,
  type OpenLease,
} from '#cluster/feed/fork-choice/leases.ts'
import { createFeedMachine, type FeedHeads, restoreFeedMachine } from '#cluster/feed/fork-choice/machine.ts'
import type { FirstFrame } from '#cluster/feed/fork-choice/machine-state.ts'
import type {
  Heartbeat,
  FeedRecord,
  FrameOrigin,
  Generation,
  Rebase,
  RecordBody,
} from '#cluster/feed/records/records.ts'
import { CompleteFrames, type CompleteFramesState } from '#cluster/feed/records/complete-frames.ts'
import { PASSED_HEADS_MAX } from '#cluster/link/codec/head.ts'
import { decodeRecord } from '#cluster/feed/codec/record.ts'
import { RECORD_VERSIONS_WRITTEN } from '#cluster/net/versions.ts'
import { FeedIndex, type FeedIndexState, type Heads } from './feed-index.ts'

/**
 * The number of masters whose evidence on the chain's rules is kept. The evidence remains valid after its master has
 * left the cluster.
 */
const RULES_RECORDS_MAX = 64
/** Another master's node counts as far ahead if its head is more than this many blocks higher. */
const FAR_AHEAD_BLOCKS = 64
/** The most finalized blocks whose feed position is saved in a checkpoint. */
const CHECKPOINT_BLOCKS_MAX = 65_536

/**
 * How many *head decisions* (changes of the cluster's head, safe or finalized block) are retained. The
 * master's status for gateways lists the newest one, and up to `PASSED_HEADS_MAX` before it.
 */
const DECISIONS_KEPT = PASSED_HEADS_MAX + 1
/** The effects of fork choice that count as a head decision. */
const DECISIONS: readonly FeedEffect['kind'][] = ['headMoved', 'finalityMoved', 'rebased']

/** The current maintenance leases according to the feed. */
export interface LeaseView {
  open(): readonly OpenLease[]
  statuses(): ReturnType<Leases['clientStatuses']>
  /**
   * Returns why a lease for the node `client` would be denied now, or undefined if it would be granted.
   * `others` is the number of other nodes that must be serving.
   */
  rejectionReason(client: string, others: number): string | undefined
}

/** Everything read so far, as plain data. Resuming from it is the same as reading the feed from the start. */
export interface ReadBackState {
  /** The generation record, which founded the feed. */
  readonly generation: Hex
  /** The newest accepted rebase record. */
  readonly rebase?: Hex | undefined
  /** The encoded state of fork choice. */
  readonly machine: string
  readonly canonical: readonly BlockRef[]
  readonly frames: CompleteFramesState
  readonly leases: LeasesState
  readonly index: FeedIndexState
  readonly clients: readonly (readonly [string, Heartbeat['client']])[]
  readonly rules?: readonly (readonly [string, RulesRecord])[]
}

/**
 * The block from which the feed's frames continue. `after` is set for a rebase: it is the last block before
 * the gap.
 */
export type Base = Pick<Generation, 'base' | 'baseHeader' | 'startBlock'> & Partial<Pick<Rebase, 'after'>>

export interface ReadBackCallbacks {
  /** Receives fork choice alarms. */
  readonly onAlarm: (alarm: Alarm) => void
  /** Receives changes to maintenance leases. */
  readonly onLease: (effect: LeaseEffect) => void
  /**
   * Identifies the data directory. It becomes the upper half of the incarnation (the random id of this
   * process), so that a master recognises the records of its earlier runs.
   */
  readonly datadirKey?: number | undefined
}

/** One master's view of the feed. It starts empty. */
export class ReadBack {
  readonly #id: string
  readonly #callbacks: ReadBackCallbacks

  // The state that a checkpoint saves.
  #founded: { cluster: string; body: Generation; bytes: Uint8Array } | undefined
  #rebased: { readonly body: Rebase; readonly bytes: Uint8Array } | undefined
  #machine = createFeedMachine()
  #frames = new CompleteFrames()
  #leases = new Leases()
  #index = new FeedIndex()
  #clients = new Map<string, Heartbeat['client']>()
  #rules = new Map<string, RulesRecord>()

  /** Returns true unless a master has reported that its rules are not trusted. */
  readonly #hasRules = (id: string): boolean => this.#rules.get(id)?.isUntrusted !== true
  readonly #claims: Claims
  #newest: LogRecord | undefined
  readonly #decided: (Heads & { readonly position: number })[] = []

  // The identity of this process as a producer of records.
  readonly #incarnation: bigint
  #epoch: number | undefined
  #sequence = 0
  /** True if the last heartbeat under this master's id announced a shutdown. */
  #isIdReleased = false

  // The activity of the other masters, which decides who handles a gap.
  #progress = 0
  #healingHeartbeats = 0
  /** The node's head of each other master that has reported `syncing` since the feed's head moved. */
  readonly #syncingAt = new Map<string, number>()

  readonly leases: LeaseView = {
    open: () => this.#leases.open(),
    statuses: () => this.#leases.clientStatuses(this.#headNumber()),
    rejectionReason: (client, others) =>
      this.#leases.rejectionReason(this.#id, client, others, this.#headNumber()),
  }

  constructor(id: string, random: Random, callbacks: ReadBackCallbacks) {
    this.#id = id
    this.#callbacks = callbacks
    this.#claims = new Claims(id, this.#hasRules)
    this.#incarnation = (BigInt(callbacks.datadirKey ?? 0) << 32n) | (bigintFrom(random.bytes(8)) >> 32n)
  }

  /** Returns the state for a checkpoint, or undefined until the feed has a generation. */
  state(): ReadBackState | undefined {
    if (this.#founded === undefined) return undefined

    return {
      generation: toHex(this.#founded.bytes),
      rebase: this.#rebased && toHex(this.#rebased.bytes),
      machine: fromUtf8(this.#machine.encode()),
      canonical: this.#machine.canonical(),
      frames: this.#frames.state(),
      leases: this.#leases.state(),
      index: this.#index.state(CHECKPOINT_BLOCKS_MAX),
      clients: [...this.#clients],
      rules: [...this.#rules],
    }
  }

  /** Restores a checkpoint, as if all its records had been applied. Call it before the first `apply`. */
  restore(state: ReadBackState): void {
    assert(this.#newest === undefined, 'a checkpoint is restored before any record is applied')

    const bytes = fromHex(state.generation)
    const { cluster, body } = decodeRecord(bytes)
    assert(body.kind === 'generation', 'a feed is founded by its generation')
    this.#founded = { cluster, body, bytes }
    if (state.rebase !== undefined) this.#rebased = rebaseIn(fromHex(state.rebase))

    this.#machine = restoreFeedMachine(utf8(state.machine), state.canonical)
    this.#frames = new CompleteFrames(state.frames)
    this.#leases = new Leases(state.leases)
    this.#index = new FeedIndex(state.index)
    this.#clients = new Map(state.clients)
    this.#rules = new Map(state.rules)
  }

  /** Returns the last record that was applied. */
  last(): LogRecord | undefined {
    return this.#newest
  }

  /**
   * Applies the next record of the feed.
   *
   * @throws Fault master/duplicate-id, and the errors of decodeRecord
   */
  apply(logRecord: LogRecord): void {
    const { position, bytes } = logRecord
    this.#newest = logRecord

    // Take the cluster from the first generation record, and ignore the records of any other cluster.
    const record = decodeRecord(bytes)
    if (record.body.kind === 'generation')
      this.#founded ??= { cluster: record.cluster, body: record.body, bytes }
    if (record.cluster !== this.#founded?.cluster) return

    const effects = this.#machine.step(position, record)
    for (const effect of effects) this.#applyEffect(effect, bytes)
    this.#recordHeads(position, record, effects)

    // Skip a record that raises the feed's format version, because it comes from an operator's command and
    // not from a master.
    if (record.body.kind !== 'schemaRaise') this.#applyMasterRecord(position, record)
  }

  /**
   * Returns a value that changes with each record that another process writes under this master's id. Returns
   * undefined if the id is unused or released, or was last used from this data directory.
   */
  otherHolder(): string | undefined {
    const holder = this.#frames.incarnationOf(this.#id)
    if (holder === undefined || this.#isIdReleased) return undefined

    // Compare the upper halves of the incarnations, which identify the data directories.
    if (holder.incarnation >> 32n === this.#incarnation >> 32n) return undefined
    return `${holder.epoch}/${holder.sequence}`
  }

  /** Claims the next epoch of this master's id. Call it once the feed has been read to its end. */
  claimEpoch(): void {
    assert(this.#epoch === undefined, 'a process claims only one epoch')
    this.#epoch = (this.#frames.incarnationOf(this.#id)?.epoch ?? 0) + 1
  }

  /** Returns the first generation record and the cluster that it founded. */
  generation(): { readonly cluster: string; readonly body: Generation } | undefined {
    return this.#founded
  }

  /** Returns the parent block of the feed's first frame, or of the first frame after the latest gap. */
  base(): Base {
    const base = this.#rebased?.body ?? this.#founded?.body
    assert(base !== undefined, 'a feed has a base from its generation on')
    return base
  }

  /**
   * Returns a counter that rises while other masters fill a gap, or undefined if there is no other master. It
   * counts every change of the head, and every complete frame from another master.
   */
  peerProgress(): number | undefined {
    return this.#clients.size > (this.#clients.has(this.#id) ? 1 : 0) ? this.#progress : undefined
  }

  /** Counts the heartbeats in which other masters have reported that they are healing a gap. */
  healingHeartbeats(): number {
    return this.#healingHeartbeats
  }

  /**
   * Returns whether this master, whose head is `own`, may be holding up the feed. That is so if another
   * master's node is far ahead, but the feed's head has not moved since that master reported it. The other
   * master is then stuck at a gap. It may skip the gap only while no other master, including this one,
   * reports in its heartbeats that it is `serving`.
   */
  isHoldingUp(own: BlockRef): boolean {
    return Math.max(...this.#syncingAt.values()) > own.number + FAR_AHEAD_BLOCKS
  }

  /**
   * Returns whether a rebase from this master would be accepted now, which requires an attached feed and that
   * no other master is serving.
   */
  mayRebase(): boolean {
    return this.#machine.mayRebase(this.#id)
  }

  /** Returns the version of the feed's record format, or undefined until it has a generation. */
  schema(): number | undefined {
    return this.#machine.schema()
  }

  /**
   * Wraps `body` in a record from this master, with the feed's schema and the next sequence number. Pass
   * `cluster` only for the generation record.
   */
  envelope(body: RecordBody, cluster = this.#founded?.cluster): FeedRecord {
    assert(
      this.#epoch !== undefined && cluster !== undefined,
      'nothing is published before the feed has been read',
    )

    const schema = this.#machine.schema() ?? RECORD_VERSIONS_WRITTEN.to
    return {
      schema,
      cluster,
      producer: this.#id,
      epoch: this.#epoch,
      incarnation: this.#incarnation,
      sequence: ++this.#sequence,
      body,
    }
  }

  /** Resets the sequence number after a failed append, to follow this master's last record on the feed. */
  resumeSequence(): void {
    const own = this.#frames.incarnationOf(this.#id)
    this.#sequence = own !== undefined && own.epoch === this.#epoch ? own.sequence : 0
  }

  /**
   * Returns this master's rank in the publishing order, ignoring claims, or -1 until the feed has a record
   * from it.
   */
  rank(): number {
    return this.#machine.publishingOrder(this.#id, this.#hasRules).indexOf(this.#id)
  }

  /**
   * Returns this master's rank for a frame and whether it may claim the block, or undefined until the feed
   * has a record from this master.
   */
  turn(frame: Candidate): Turn | undefined {
    return this.#claims.turn(frame, this.#machine)
  }

  /**
   * Returns the master that ranks first in the publishing order, regardless of whether its rules are trusted.
   */
  leader(): string | undefined {
    return this.#machine.first(this.#id)
  }

  /** Returns whether the latest head change came from this master. */
  hasMovedHead(): boolean {
    return this.#machine.leader() === this.#id
  }

  /** Returns the block in this master's latest head event. */
  ownHead(): BlockRef | undefined {
    return this.#machine.headOf(this.#id)
  }

  /** Returns the heads according to fork choice, or undefined until the feed has a generation. */
  heads(): FeedHeads | undefined {
    return this.#machine.heads()
  }

  /** Returns the retained part of the canonical chain in ascending order. */
  canonical(): readonly BlockRef[] {
    return this.#machine.canonical()
  }

  /** Returns whether a block is on the retained canonical chain, or on a side branch that may replace it. */
  hasBlock(block: BlockRef): boolean {
    return this.#machine.hasCompleteFrame(block)
  }

  /** Returns the number of the start block, or undefined if the feed starts at genesis. */
  startBlockNumber(): number | undefined {
    return this.#machine.startBlockNumber()
  }

  /** Returns the highest block that has a frame of level `healing`, or -1. */
  healingTo(): number {
    return this.#machine.healingTo()
  }

  /** Returns the accepted frame of a recent block. */
  firstFrame(hash: BlockHash): FirstFrame | undefined {
    return this.#machine.firstFrame(hash)
  }

  /** Returns the first block for which two masters have published different changes, if any. */
  mismatch(): Mismatch | undefined {
    return this.#machine.mismatch()
  }

  /**
   * Returns the newest head decisions with their feed positions, in order. Empty after a restart, until the
   * next decision.
   */
  decided(): readonly (Heads & { readonly position: number })[] {
    return this.#decided
  }

  /** The feed positions of the canonical frames. */
  get index(): FeedIndex {
    return this.#index
  }

  /** Returns whether the feed needs a frame of this block with this delta. */
  needs(block: BlockRef, deltaHash: Hex): boolean {
    return this.#frames.needs(block, deltaHash)
  }

  /** See {@link CompleteFrames.contradictedBy}. */
  contradictedBy(block: BlockRef, deltaHash: Hex): FrameOrigin | undefined {
    return this.#frames.contradictedBy(block, deltaHash)
  }

  /** Returns each master's node and its enode (its P2P address), from that master's latest heartbeat. */
  clients(): ReadonlyMap<string, Heartbeat['client']> {
    return this.#clients
  }

  /** Returns what the masters have learned about the chain's rules, from their latest heartbeats. */
  rulesRecords(): FeedRecords {
    const others = [...this.#rules].filter(([master]) => master !== this.#id).map(([, record]) => record)
    return { own: this.#rules.get(this.#id), others }
  }

  /** Applies an effect of fork choice. `bytes` is the record that caused it. */
  #applyEffect(effect: FeedEffect, bytes: Uint8Array): void {
    switch (effect.kind) {
      case 'alarm':
        this.#callbacks.onAlarm(effect.alarm)
        if (effect.alarm.code === 'producerEvicted') this.#forgetProducers()
        break
      case 'headMoved':
        this.#progress++
        this.#syncingAt.clear()
        break
      case 'frameComplete':
        if (effect.frame.producer !== this.#id) this.#progress++
        break
      case 'rebased':
        this.#rebased = { body: effect.rebase, bytes }
        this.#frames.restart()
        break
    }
  }

  /** Forgets the producers that fork choice no longer tracks. */
  #forgetProducers(): void {
    const isTracked = (id: string): boolean => this.#machine.positionOf(id) !== undefined
    this.#frames.keepProducers(isTracked)
    this.#claims.keepProducers(isTracked)
    this.#index.keepProducers(isTracked)
  }

  /** Adds the heads after a record to the feed index and, if the record moved them, to the recent decisions. */
  #recordHeads(position: number, record: FeedRecord, effects: readonly FeedEffect[]): void {
    const heads = this.#machine.heads()
    if (heads === undefined) return

    const isDecision = effects.some(({ kind }) => DECISIONS.includes(kind))
    if (isDecision) {
      this.#decided.push({ position, ...heads })
      if (this.#decided.length > DECISIONS_KEPT) this.#decided.shift()
    }

    this.#index.add(position, record, effects, heads, this.#frames.settledNumber())
  }

  /** Updates the frames, leases and nodes from a master's record. */
  #applyMasterRecord(position: number, record: FeedRecord): void {
    // Ignore a record from an earlier epoch of its producer, or from a second process with the producer's id.
    if (!this.#frames.step(record)) return
    if (this.#isFromDuplicate(record)) throw duplicateId(record)
    this.#claims.step(record)

    const { body, producer } = record
    if (body.kind === 'heartbeat') {
      if (producer === this.#id) this.#isIdReleased = body.phase === 'draining'
      else if (body.healing) this.#healingHeartbeats++
    }

    // While a gap is being healed, fork choice may refuse a complete frame, for example an ordinary one whose
    // parent's state is not healed yet. Forget such a frame, so that its block can be published again.
    if (body.kind === 'framePart') {
      const involvesHealing = isHealFrame(body.level) || this.#machine.healingTo() >= 0
      if (involvesHealing && !this.#machine.hasCompleteFrame(body.block)) this.#frames.forget(body.block.hash)
    }

    const heads = this.#machine.heads()
    if (heads === undefined) return

    this.#frames.setHeads(heads)
    for (const effect of this.#leases.step(position, record, heads.head.number))
      this.#callbacks.onLease(effect)
    if (body.kind === 'heartbeat') this.#trackClient(producer, body)
  }

  #headNumber(): number {
    return this.#machine.heads()?.head.number ?? 0
  }

  /** Returns whether another process wrote the record under this master's id, in this epoch or a later one. */
  #isFromDuplicate({ producer, epoch, incarnation }: FeedRecord): boolean {
    if (producer !== this.#id || this.#epoch === undefined) return false
    return epoch > this.#epoch || (epoch === this.#epoch && incarnation !== this.#incarnation)
  }

  /**
   * Records the node, rules and phase in a master's heartbeat, and drops the nodes of the masters that
   * `#leases` no longer tracks.
   */
  #trackClient(master: string, { client, rules, phase, head }: Heartbeat): void {
    this.#syncingAt.delete(master)
    if (phase === 'syncing' && master !== this.#id) this.#syncingAt.set(master, head.number)

    this.#clients.set(master, client)
    for (const id of this.#clients.keys()) if (!this.#leases.knows(id)) this.#clients.delete(id)

    // Insert the rules record anew, so that the one that has gone longest without an update is evicted first.
    if (rules === undefined) return
    this.#rules.delete(master)
    this.#rules.set(master, rules)
    if (this.#rules.size > RULES_RECORDS_MAX) this.#rules.delete(this.#rules.keys().next().value as string)
  }
}

function duplicateId({ producer: id, epoch, incarnation }: FeedRecord): Fault {
  return new Fault(
    'master/duplicate-id',
    `another master is running with the id ${id}, so this one is exiting: give each master its own --id`,
    { id, epoch, incarnation: String(incarnation) },
  )
}

function rebaseIn(bytes: Uint8Array): { readonly body: Rebase; readonly bytes: Uint8Array } {
  const { body } = decodeRecord(bytes)
  assert(body.kind === 'rebase', 'a saved rebase record has the kind rebase')
  return { body, bytes }
}
