/**
 * A master's view of the cluster, built only from records that it has read back from the feed: the
 * generation, its own epoch and rank, and the complete frames with their deltas.
 *
 * This module alone decides whether a block is published, so an acknowledged append, an append with an
 * unknown outcome and another master's frame are all treated alike. It runs fork choice over every record, as
 * each replica does, to determine which blocks are finalized (docs/fork-choice.md). It also detects a second
 * process with the same id.
 */
import type { BlockHash, BlockRef } from '#chain/block/block-ref.ts'
import { assert } from '#lib/assert.ts'
import { bigintFrom, fromHex, fromUtf8, type Hex, toHex, utf8 } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import type { Random } from '#io/random.ts'
import type { LogRecord } from '#io/record-log/record-log.ts'
import type { Alarm, FeedEffect } from '#feed/fork-choice/effects.ts'
import { type LeaseEffect, Leases, type LeasesState, type OpenLease } from '#feed/fork-choice/leases.ts'
import {
  createFeedMachine,
  type FeedHeads,
  type FeedMachine,
  restoreFeedMachine,
} from '#feed/fork-choice/machine.ts'
import type { Heartbeat, FeedRecord, Generation, Rebase, RecordBody } from '#feed/records/records.ts'
import { CompleteFrames, type CompleteFramesState } from '#feed/records/complete-frames.ts'
import { PASSED_HEADS_MAX } from '#link/codec/head.ts'
import { decodeRecord } from '#feed/codec/record.ts'
import { RECORD_VERSIONS_WRITTEN } from '#net/versions.ts'
import { FeedIndex, type FeedIndexState, type Heads } from './feed-index.ts'

/** Maximum number of masters whose clients are tracked. */
const CLIENTS_MAX = 64
/** Finalized blocks whose feed position is saved in a checkpoint. */
const CHECKPOINT_BLOCKS_MAX = 65_536

/** Head decisions to retain: the newest, and the earlier ones that a status message lists with it. */
const DECISIONS_KEPT = PASSED_HEADS_MAX + 1
const DECISIONS: readonly FeedEffect['kind'][] = ['headMoved', 'finalityMoved', 'rebased']

/** The current maintenance leases according to the feed. */
export interface LeaseView {
  open(): readonly OpenLease[]
  statuses(): ReturnType<Leases['clientStatuses']>
  /** Returns why a lease for `client` would be denied now, or undefined if it would be granted. */
  whyNot(client: string, others: number): string | undefined
  /** Returns how many clients the head needs: the feed's `--master-quorum`. */
  requiredClients(): number
}

/** Everything read so far, as plain data. Resuming from it is the same as reading the feed from the start. */
export interface ReadBackState {
  /** The generation record, which founded the feed. */
  readonly generation: Hex
  /** The newest accepted rebase record. */
  readonly rebase?: Hex | undefined
  readonly machine: string
  readonly canonical: readonly BlockRef[]
  readonly frames: CompleteFramesState
  readonly leases: LeasesState
  readonly index: FeedIndexState
  readonly clients: readonly (readonly [string, Heartbeat['client']])[]
  readonly redo?: Redo | undefined
}

/** After a fence, this master must derive its blocks again, starting at `from`. */
export interface Redo {
  readonly from: number
}

export type Base = Pick<Generation, 'base' | 'baseHeader' | 'startBlock'>

export interface ReadBack {
  /** Returns the state for a checkpoint, or undefined until the feed has a generation. */
  state(): ReadBackState | undefined
  /** Restores a checkpoint, as if all its records had been applied. Call it before the first `apply`. */
  restore(state: ReadBackState): void
  /** Returns the last record that was applied. */
  last(): LogRecord | undefined
  /**
   * Applies the next record of the feed.
   *
   * @throws Fault master/duplicate-id, master/fenced, and the errors of decodeRecord
   */
  apply(record: LogRecord): void
  /**
   * Claims the next epoch of this master's id. Call it once the feed has been read to its end.
   *
   * @throws Fault master/fenced
   */
  claimEpoch(): void
  /** Returns the first generation record and the cluster that it founded. */
  generation(): { readonly cluster: string; readonly body: Generation } | undefined
  /** Returns the parent block of the feed's first frame, or of the first frame after the latest gap. */
  base(): Base
  /**
   * Returns a counter that rises while other masters fill a gap, or undefined if there is no other master. It
   * counts head changes, and frames from masters that are not serving yet. Frames from serving masters do not
   * count, because they may wait forever for this master's vote.
   */
  peerProgress(): number | undefined
  /** Returns whether a rebase from this master would be accepted now. */
  mayRebase(): boolean
  /**
   * Returns whether another master has proposed a new base and this master's rebase would count as a vote.
   * Only applies when masters must agree.
   */
  isRebaseVoteNeeded(): boolean
  /** Returns the base that this master has proposed, while it still lacks votes. */
  proposedBase(): BlockHash | undefined
  /** Returns the bases that any master has proposed. */
  proposedBases(): readonly BlockHash[]
  /** Returns the feed's record schema, or undefined until it has a generation. */
  schema(): number | undefined
  /**
   * Wraps `body` in a record from this master, with the feed's schema and the next sequence number. Pass
   * `cluster` only for the generation record.
   */
  envelope(body: RecordBody, cluster?: string): FeedRecord
  /** Resets the sequence number after a failed append, to follow this master's last record on the feed. */
  resumeSequence(): void
  /**
   * Returns this master's publishing rank, where 0 publishes first. Undefined until the feed has a record
   * from it.
   */
  rank(): number | undefined
  /** Returns the master that publishes first. */
  leader(): string | undefined
  /** Returns the heads according to fork choice, or undefined until the feed has a generation. */
  heads(): FeedHeads | undefined
  /**
   * Returns the retained part of the canonical chain in ascending order. Voided blocks are omitted, so each
   * block has a complete frame on the feed.
   */
  canonical(): readonly BlockRef[]
  /** Returns the number of the start block, or undefined if the feed starts at genesis. */
  startBlockNumber(): number | undefined
  trust(): Pick<FeedMachine, 'agree' | 'dispute' | 'voidFrom' | 'revision' | 'isFenced' | 'validateFence'>
  /**
   * Returns the blocks to derive again after a fence, if any. Checkpoints keep this until it is passed to
   * `completeRedo`, because the store may hold voided frames until then.
   */
  redo(): Redo | undefined
  completeRedo(done: Redo): void
  /**
   * Returns the newest head decisions with their feed positions, in order. Empty after a restart, until the
   * next decision.
   */
  decided(): readonly (Heads & { readonly position: number })[]
  /** The feed positions of the canonical frames. */
  readonly index: FeedIndex
  /** Returns whether the feed lacks a complete frame of this block and delta, and would still accept one. */
  needs(block: BlockRef, deltaHash: Hex): boolean
  hasCompleteFrame(hash: BlockHash): boolean
  /** Returns the number up to which every canonical block has a complete frame. */
  settledNumber(): number
  readonly leases: LeaseView
  /** Returns each master's client and its enode, from that master's latest heartbeat. */
  clients(): ReadonlyMap<string, Heartbeat['client']>
}

/**
 * Creates an empty view of the feed for the master `id`. `onAlarm` receives fork choice alarms, and `onLease`
 * receives changes to maintenance leases.
 */
export function createReadBack(
  id: string,
  random: Random,
  callbacks: { readonly onAlarm: (alarm: Alarm) => void; readonly onLease: (effect: LeaseEffect) => void },
): ReadBack {
  let machine = createFeedMachine()
  let frames = new CompleteFrames()
  let leases = new Leases()
  let index = new FeedIndex()
  let clients = new Map<string, Heartbeat['client']>()
  let newest: LogRecord | undefined
  const decided: (Heads & { readonly position: number })[] = []
  const incarnation = bigintFrom(random.bytes(8))
  let founded: { cluster: string; body: Generation; bytes: Uint8Array } | undefined
  let rebased: { readonly body: Rebase; readonly bytes: Uint8Array } | undefined
  let epoch: number | undefined
  let sequence = 0
  let progress = 0
  let redo: Redo | undefined
  const isFilling = (master: string): boolean => master !== id && !machine.isServing(master)
  const canonical = (): readonly BlockRef[] =>
    machine.canonical().filter(({ number }) => number < (machine.voidFrom() ?? Number.POSITIVE_INFINITY))
  const withoutVoid = (heads: Heads): Heads =>
    machine.voidFrom() === undefined ? heads : { ...heads, head: canonical().at(-1) as BlockRef }
  const headNumber = (): number => machine.heads()?.head.number ?? 0

  const isOurs = (record: FeedRecord): boolean =>
    record.producer === id && record.epoch === epoch && record.incarnation === incarnation

  /** Records a master's client. Above the limit, the master with the oldest heartbeat is evicted. */
  const trackClient = (master: string, client: Heartbeat['client']): void => {
    clients.delete(master)
    clients.set(master, client)
    if (clients.size > CLIENTS_MAX) clients.delete(clients.keys().next().value as string)
  }

  return {
    state: () =>
      founded && {
        generation: toHex(founded.bytes),
        rebase: rebased && toHex(rebased.bytes),
        machine: fromUtf8(machine.encode()),
        canonical: machine.canonical(),
        frames: frames.state(),
        leases: leases.state(),
        index: index.state(CHECKPOINT_BLOCKS_MAX),
        clients: [...clients],
        redo,
      },
    restore(state) {
      assert(newest === undefined, 'a checkpoint is restored before any record is applied')
      const bytes = fromHex(state.generation)
      const { cluster, body } = decodeRecord(bytes)
      assert(body.kind === 'generation', 'a feed is founded by its generation')
      founded = { cluster, body, bytes }
      if (state.rebase !== undefined) rebased = rebaseIn(fromHex(state.rebase))
      machine = restoreFeedMachine(utf8(state.machine), state.canonical)
      frames = new CompleteFrames(state.frames)
      leases = new Leases(state.leases)
      index = new FeedIndex(state.index)
      clients = new Map(state.clients)
      redo = state.redo
    },
    last: () => newest,
    apply(logRecord) {
      const { position, bytes } = logRecord
      newest = logRecord
      const record = decodeRecord(bytes)
      if (record.body.kind === 'generation') founded ??= { cluster: record.cluster, body: record.body, bytes }
      if (record.cluster !== founded?.cluster) return
      const effects = machine.step(position, record)
      for (const effect of effects) {
        if (effect.kind === 'alarm') callbacks.onAlarm(effect.alarm)
        if (
          effect.kind === 'headMoved' ||
          (effect.kind === 'frameComplete' && isFilling(effect.frame.producer))
        )
          progress++
        if (effect.kind === 'fenced') {
          frames.keepOnly(canonical())
          clients.delete(effect.master)
          redo = { from: Math.min(effect.from, redo?.from ?? effect.from) }
        }
        if (effect.kind !== 'rebased') continue
        redo = undefined
        rebased = { body: effect.rebase, bytes }
        frames.restart()
      }
      const now = machine.heads()
      const isDecision = effects.some(({ kind }) => DECISIONS.includes(kind))
      if (now !== undefined && isDecision && decided.push({ position, ...now }) > DECISIONS_KEPT)
        decided.shift()
      if (now !== undefined) index.add(position, record, effects, withoutVoid(now), frames.settledNumber())
      if (record.body.kind === 'schemaRaise') return // from an operator, not a master
      if (epoch !== undefined && machine.isFenced(id)) throw fenced(id)
      if (machine.isFenced(record.producer)) return
      if (!frames.step(record)) return
      if (record.producer === id && epoch !== undefined && record.epoch >= epoch && !isOurs(record))
        throw new Fault(
          'master/duplicate-id',
          `another master is running with the id ${id}, so this one is exiting: give each master its own --id`,
          { id, epoch: record.epoch, incarnation: String(record.incarnation) },
        )
      const heads = machine.heads()
      if (heads === undefined) return
      frames.setHeads(heads)
      for (const effect of leases.step(position, record, heads.head.number)) callbacks.onLease(effect)
      if (record.body.kind === 'heartbeat') trackClient(record.producer, record.body.client)
    },
    claimEpoch() {
      assert(epoch === undefined, 'a process claims only one epoch')
      if (machine.isFenced(id)) throw fenced(id)
      epoch = (frames.incarnationOf(id)?.epoch ?? 0) + 1
    },
    generation: () => founded,
    base() {
      const base = rebased?.body ?? founded?.body
      assert(base !== undefined, 'a feed has a base from its generation on')
      return base
    },
    peerProgress: () => (clients.size > (clients.has(id) ? 1 : 0) ? progress : undefined),
    mayRebase: () => machine.mayRebase(id),
    isRebaseVoteNeeded: () =>
      machine.proposals().some(({ producer }) => producer !== id) && machine.mayRebase(id),
    proposedBases: () => machine.proposals().map(({ base }) => base),
    proposedBase: () => machine.proposals().find(({ producer }) => producer === id)?.base,
    schema: () => machine.schema(),
    envelope(body, cluster = founded?.cluster) {
      assert(
        epoch !== undefined && cluster !== undefined,
        'nothing is published before the feed has been read',
      )
      const schema = machine.schema() ?? RECORD_VERSIONS_WRITTEN.to
      return { schema, cluster, producer: id, epoch, incarnation, sequence: ++sequence, body }
    },
    resumeSequence() {
      const own = frames.incarnationOf(id)
      sequence = own !== undefined && own.epoch === epoch ? own.sequence : 0
    },
    rank: () => machine.rank(id),
    leader: () => machine.first(id),
    heads: () => machine.heads(),
    canonical,
    startBlockNumber: () => machine.startBlockNumber(),
    trust: () => machine,
    redo: () => redo,
    completeRedo(done) {
      if (redo === done) redo = undefined
    },
    decided: () => decided,
    get index() {
      return index
    },
    needs: (block, deltaHash) => frames.needs(block, deltaHash),
    hasCompleteFrame: (hash) => frames.has(hash),
    settledNumber: () => frames.settledNumber(),
    clients: () => clients,
    leases: {
      open: () => leases.open(),
      statuses: () => leases.clientStatuses(headNumber()),
      requiredClients: () => machine.agree(),
      whyNot: (client, others) => leases.rejectionReason(id, client, others, headNumber()),
    },
  }
}

function fenced(id: string): Fault {
  return new Fault(
    'master/fenced',
    `an operator has fenced the master ${id}: repair its execution client, then start it with a new --id and an empty --datadir directory`,
    { id },
  )
}

function rebaseIn(bytes: Uint8Array): { readonly body: Rebase; readonly bytes: Uint8Array } {
  const { body } = decodeRecord(bytes)
  assert(body.kind === 'rebase', 'a saved rebase record has the kind rebase')
  return { body, bytes }
}
