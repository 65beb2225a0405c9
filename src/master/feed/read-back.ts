/**
 * The facts that this master has read back from the feed. They are the generation, its own place and rank,
 * and the whole frames with their deltas. Only this module decides whether a block is published. An
 * acknowledged append, an append of unknown outcome and another master's frame look the same here. It also
 * detects another process with the same id. The fork choice decides which blocks are settled: its machine
 * runs here over every record, as in each replica.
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
import type { Beat, FeedRecord, Generation, Rebase, RecordBody } from '#feed/records/records.ts'
import { WholeFrames, type WholeFramesState } from '#feed/records/whole-frames.ts'
import { PASSED_HEADS_MAX } from '#link/codec/head.ts'
import { decodeRecord } from '#feed/codec/record.ts'
import { RECORD_VERSIONS_WRITTEN } from '#net/versions.ts'
import { FeedIndex, type FeedIndexState, type Heads } from './feed-index.ts'

/** Masters whose clients are remembered. */
const CLIENTS_MAX = 64
/** Settled blocks whose place on the feed is kept for the next run. */
const CHECKPOINT_BLOCKS_MAX = 65_536

/** Decisions to report: the newest, and the earlier ones that a status lists with it. */
const DECISIONS_KEPT = PASSED_HEADS_MAX + 1
const DECISIONS: readonly FeedEffect['kind'][] = ['headMoved', 'marksMoved', 'rebased']

/** Maintenance leases as the feed has them now. */
export interface LeaseBook {
  open(): readonly OpenLease[]
  standing(): ReturnType<Leases['standing']>
  /** Why our client may not stall now; undefined if it may. */
  whyNot(client: string, others: number): string | undefined
  /** Clients that the head needs: the feed's `--master-quorum`. */
  needed(): number
}

/** Everything read so far, as plain data. Resuming from it is the same as reading the feed from the start. */
export interface ReadBackState {
  /** The record that founded the feed. */
  readonly generation: Hex
  /** The newest rebase that counts. */
  readonly rebase?: Hex | undefined
  readonly machine: string
  readonly canonical: readonly BlockRef[]
  readonly frames: WholeFramesState
  readonly leases: LeasesState
  readonly index: FeedIndexState
  readonly clients: readonly (readonly [string, Beat['client']])[]
  readonly redo?: Redo | undefined
}

/** After a fence this master must derive its blocks again, from a number on. */
export interface Redo {
  readonly from: number
}

export type Base = Pick<Generation, 'base' | 'baseHeader' | 'living'>

export interface ReadBack {
  /** Undefined before the feed has a generation. */
  state(): ReadBackState | undefined
  /** Call it before the first `take`. It acts as if all records up to that state had been taken. */
  restore(state: ReadBackState): void
  /** The newest record that was taken. */
  last(): LogRecord | undefined
  /** @throws Fault master/duplicate-id, master/fenced, and those of decodeRecord */
  take(record: LogRecord): void
  /** Takes the next epoch and an incarnation, once the feed has been read to its end. @throws Fault master/fenced */
  begin(): void
  /** The first generation record and the cluster that it founded. */
  generation(): { readonly cluster: string; readonly body: Generation } | undefined
  /** The block on which the feed's first frame builds, or the first one after the newest gap. */
  base(): Base
  /**
   * Rises while other masters fill a gap: with each move of the head, and each frame of one that does not serve yet.
   * The frames of a serving one may wait for this master's vote for ever. Undefined if the feed knows no other master.
   */
  progressOfPeers(): number | undefined
  /** A rebase of this master would count now. */
  mayRebase(): boolean
  /**
   * Applies when masters must agree. True if another master has named a new base, and this master's rebase
   * would be a vote.
   */
  isBaseWanted(): boolean
  /** The new base that this master has named, while it lacks votes. */
  proposedBase(): BlockHash | undefined
  /** Those of all masters. */
  proposedBases(): readonly BlockHash[]
  /** Schema of the feed's records; undefined until it has a generation. */
  schema(): number | undefined
  /** A record of ours in the feed's schema, with the next sequence; `cluster` only for the generation record. */
  envelope(body: RecordBody, cluster?: string): FeedRecord
  /** After a failed append: the next sequence follows the last of ours that is on the feed. */
  resumeSequence(): void
  /** Our place among the masters that publish, 0 first; undefined while no record of ours is on the feed. */
  rank(): number | undefined
  /** The master that publishes first. */
  first(): string | undefined
  /** What the cluster's fork choice says; undefined until the feed has a generation. */
  heads(): FeedHeads | undefined
  /** The remembered part of the cluster's chain, ascending, the head last. All of it is whole on the feed: void blocks are left out. */
  canonical(): readonly BlockRef[]
  livingFrom(): number | undefined
  trust(): Pick<FeedMachine, 'agree' | 'dispute' | 'voidFrom' | 'revision' | 'isFenced' | 'whyNotFence'>
  /** It is kept in checkpoints until `redone` is called with it, because the store may hold void frames until then. */
  redo(): Redo | undefined
  redone(done: Redo): void
  /** The newest decisions with their positions, in order. Empty after a restart, until the next one. */
  decided(): readonly (Heads & { readonly position: number })[]
  /** Where the frames of the cluster's chain stand. */
  readonly index: FeedIndex
  /** The block with this delta is not whole on the feed, and would still count if it were. */
  needs(block: BlockRef, deltaHash: Hex): boolean
  hasWhole(hash: BlockHash): boolean
  /** Up to here every canonical block is whole. */
  settledNumber(): number
  readonly leases: LeaseBook
  /** Of each master: its client, and where others reach it, as its newest beat says. */
  clients(): ReadonlyMap<string, Beat['client']>
}

/**
 * `onAlarm` gets the alarms of the cluster's fork choice, and `onLease` the changes of maintenance leases.
 */
export function createReadBack(
  id: string,
  random: Random,
  told: { readonly onAlarm: (alarm: Alarm) => void; readonly onLease: (effect: LeaseEffect) => void },
): ReadBack {
  let machine = createFeedMachine()
  let frames = new WholeFrames()
  let leases = new Leases()
  let index = new FeedIndex()
  let clients = new Map<string, Beat['client']>()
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

  /** The master that was heard last is last; past the limit the first is forgotten. */
  const keep = (master: string, client: Beat['client']): void => {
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
      assert(newest === undefined, 'what was read before is restored before anything is read')
      const bytes = fromHex(state.generation)
      const { cluster, body } = decodeRecord(bytes)
      assert(body.kind === 'generation', 'a feed is founded by its generation')
      founded = { cluster, body, bytes }
      if (state.rebase !== undefined) rebased = rebaseIn(fromHex(state.rebase))
      machine = restoreFeedMachine(utf8(state.machine), state.canonical)
      frames = new WholeFrames(state.frames)
      leases = new Leases(state.leases)
      index = new FeedIndex(state.index)
      clients = new Map(state.clients)
      redo = state.redo
    },
    last: () => newest,
    take(taken) {
      const { position, bytes } = taken
      newest = taken
      const record = decodeRecord(bytes)
      if (record.body.kind === 'generation') founded ??= { cluster: record.cluster, body: record.body, bytes }
      if (record.cluster !== founded?.cluster) return
      const effects = machine.step(position, record)
      for (const effect of effects) {
        if (effect.kind === 'alarm') told.onAlarm(effect.alarm)
        if (effect.kind === 'headMoved' || (effect.kind === 'frameWhole' && isFilling(effect.frame.producer)))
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
      if (now !== undefined) index.take(position, record, effects, withoutVoid(now), frames.settledNumber())
      if (record.body.kind === 'schemaRaise') return // from an operator, not a master
      if (epoch !== undefined && machine.isFenced(id)) throw fenced(id)
      if (machine.isFenced(record.producer)) return
      if (!frames.take(record)) return
      if (record.producer === id && epoch !== undefined && record.epoch >= epoch && !isOurs(record))
        throw new Fault(
          'master/duplicate-id',
          `another master runs as ${id}: give each its own --id. This one ends, the other goes on`,
          { id, epoch: record.epoch, incarnation: String(record.incarnation) },
        )
      const heads = machine.heads()
      if (heads === undefined) return
      frames.judged(heads)
      for (const effect of leases.take(position, record, heads.head.number)) told.onLease(effect)
      if (record.body.kind === 'beat') keep(record.producer, record.body.client)
    },
    begin() {
      assert(epoch === undefined, 'a life has one epoch')
      if (machine.isFenced(id)) throw fenced(id)
      epoch = (frames.life(id)?.epoch ?? 0) + 1
    },
    generation: () => founded,
    base() {
      const base = rebased?.body ?? founded?.body
      assert(base !== undefined, 'a feed has a base from its generation on')
      return base
    },
    progressOfPeers: () => (clients.size > (clients.has(id) ? 1 : 0) ? progress : undefined),
    mayRebase: () => machine.mayRebase(id),
    isBaseWanted: () => machine.proposals().some(({ producer }) => producer !== id) && machine.mayRebase(id),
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
      const own = frames.life(id)
      sequence = own !== undefined && own.epoch === epoch ? own.sequence : 0
    },
    rank: () => machine.rank(id),
    first: () => machine.first(id),
    heads: () => machine.heads(),
    canonical,
    livingFrom: () => machine.livingFrom(),
    trust: () => machine,
    redo: () => redo,
    redone(done) {
      if (redo === done) redo = undefined
    },
    decided: () => decided,
    get index() {
      return index
    },
    needs: (block, deltaHash) => frames.needs(block, deltaHash),
    hasWhole: (hash) => frames.has(hash),
    settledNumber: () => frames.settledNumber(),
    clients: () => clients,
    leases: {
      open: () => leases.open(),
      standing: () => leases.standing(headNumber()),
      needed: () => machine.agree(),
      whyNot: (client, others) => leases.whyNot(id, client, others, headNumber()),
    },
  }
}

function fenced(id: string): Fault {
  return new Fault(
    'master/fenced',
    `an operator has fenced the master ${id}: mend its client, then start it with another --id and an empty --datadir folder`,
    { id },
  )
}

function rebaseIn(bytes: Uint8Array): { readonly body: Rebase; readonly bytes: Uint8Array } {
  const { body } = decodeRecord(bytes)
  assert(body.kind === 'rebase', 'a kept rebase is one')
  return { body, bytes }
}
