/**
 * The cluster's fork choice, as a pure state machine. It consumes decoded feed records in order and returns
 * the effects that the reader must execute; it never reads a frame's content. Its decisions depend only on
 * the records and their order, so all readers agree, even those that start from a stored state.
 * docs/internals/fork-choice.md is the specification.
 *
 * The first record of a feed is its generation record, which names the base: the block from which the feed
 * starts. Masters, here called producers, then append frames, heartbeats and head events. A frame may take
 * several records, its parts, and is complete once the last is read. A head event reports the head, safe and
 * finalized blocks of the producer's node.
 */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { assert } from '#base/lib/assert.ts'
import { Fault } from '#base/lib/fault.ts'
import { dropUnfinished, addPart } from '#cluster/feed/records/assembly.ts'
import { type MachineState, applyRebase, initialState, mayRebase } from './base.ts'
import type { Alarm, FeedEffect, Mismatch } from './effects.ts'
import { DOWN_AFTER_HEARTBEATS, evaluateHeadEvent, parkedEvents } from './head-selection.ts'
import {
  decodeState,
  encodeState,
  type FeedState,
  type FirstFrame,
  type ProducerState,
} from './machine-state.ts'
import { publishingOrder, ranking } from './ranking.ts'
import type { FeedRecord } from '#cluster/feed/records/records.ts'
import { BlockTree, type SideBlock } from './tree.ts'
import { NO_ROLLBACKS, type Rollbacks } from '#ethereum/chain/block/decided-head.ts'

/**
 * Maximum number of tracked producers, far more than a cluster has masters. Above it, the producer that has
 * been silent longest is evicted.
 */
const PRODUCERS_MAX = 64

/** What fork choice has decided. */
export interface FeedHeads {
  readonly head: BlockRef
  /**
   * The safe and finalized heads as reported by the nodes, or block 0 until a node reports them. They may be
   * below the base of the feed.
   */
  readonly safe: BlockRef
  readonly finalized: BlockRef
  /**
   * The block at or below which nothing is ever undone. It is the base of the feed until a higher block is
   * finalized.
   */
  readonly floor: BlockRef
}

export interface FeedMachine {
  /**
   * Processes the record at `position`. The caller must carry out the effects in order.
   * @throws Fault feed/foreign
   */
  step(position: number, record: FeedRecord): FeedEffect[]

  /** Returns the current heads, or undefined before the generation record. */
  heads(): FeedHeads | undefined
  /** Returns when, and from how high, the head and the safe block were lowered. */
  rollbacks(): Rollbacks
  /** Returns the producer whose head event last moved the head, if any. */
  leader(): string | undefined
  /**
   * Returns the schema (version of the encoding) that masters write: the highest on the feed. Undefined until
   * the generation record.
   */
  schema(): number | undefined
  /**
   * Returns the masters in the order in which they take turns to publish a block, from the viewpoint of
   * master `id`. That master is not listed until the feed has a record from it.
   *
   * @param hasRules returns whether a master has trusted rules
   */
  publishingOrder(id: string, hasRules: (id: string) => boolean): readonly string[]
  /**
   * Returns the master that is first in the publishing order if trusted rules are disregarded, from the
   * viewpoint of master `id`. Undefined until the feed has a master.
   */
  first(id: string): string | undefined
  /**
   * Returns true if this master may skip a gap by moving the base to a newer block (a rebase): the feed is
   * attached, and no other master is serving.
   */
  mayRebase(id: string): boolean
  /** The block in a master's latest head event, which need not be the cluster's head. */
  headOf(id: string): BlockRef | undefined
  /**
   * Returns the position of a master's latest accepted record. Undefined once the master is evicted (see
   * `PRODUCERS_MAX`).
   */
  positionOf(id: string): number | undefined
  /** True if the master's latest heartbeat has the phase `serving`. */
  isServing(id: string): boolean
  /**
   * The number of the start block, which each rebase raises. Undefined on a feed that began at the genesis.
   */
  startBlockNumber(): number | undefined
  /** True if the head may be rewound to an ancestor. */
  allowRewind(): boolean
  /** The first block for which two masters have published different changes, if any. */
  mismatch(): Mismatch | undefined
  /**
   * Returns the highest block with a frame that heals a gap, or -1. Other frames need a parent above that
   * block.
   */
  healingTo(): number
  /** The accepted frame of a recent block. */
  firstFrame(hash: BlockHash): FirstFrame | undefined
  hasCompleteFrame(block: BlockRef): boolean
  /** Producers with an unfinished frame, and the number of parts received. */
  unfinished(): ReadonlyMap<string, number>
  /** The non-canonical blocks that have a complete frame. */
  side(): readonly SideBlock[]
  /** The retained part of the canonical chain, ascending, the head last. */
  canonical(): readonly BlockRef[]
  /**
   * Encodes the state. `restoreFeedMachine` rebuilds the machine from these bytes and the canonical chain.
   */
  encode(): Uint8Array
}

/** Creates a machine for reading a feed from its beginning. The first record must be a generation record. */
export function createFeedMachine(): FeedMachine {
  return machine(undefined)
}

/**
 * Restores a machine from the result of `encode`.
 * @param canonical at least all canonical blocks from {@link canonicalRetainedFrom} on, ascending, the head last
 * @throws Fault feed/machine-state
 */
export function restoreFeedMachine(bytes: Uint8Array, canonical: readonly BlockRef[]): FeedMachine {
  const { state, side } = decodeState(bytes)
  assert(
    canonical.at(-1)?.hash === state.head.hash,
    'the canonical chain must end at the head of the restored state',
  )

  const tree = new BlockTree(
    canonical.filter(({ number }) => number >= (state.startBlockNumber ?? 0)),
    side,
  )
  tree.prune(state.floor.number, state.highest)
  return machine({ state, tree })
}

function machine(restored: MachineState | undefined): FeedMachine {
  let current = restored

  return {
    step(position, record) {
      if (current === undefined) {
        const adopted = adopt(record)
        current = adopted.current
        return [adopted.effect, ...applyRecord(current, position, record)]
      }

      const { state, tree } = current
      if (record.cluster !== state.cluster) {
        // Ignore a second generation record. Its master lost the race to create the feed, so its cluster does
        // not exist.
        if (record.body.kind === 'generation') return []
        throw new Fault(
          'feed/foreign',
          `record ${position} belongs to cluster ${record.cluster}, but this feed belongs to ${state.cluster}`,
          { position },
        )
      }

      const before = { head: state.head, safe: state.safe }
      const effects = applyRecord(current, position, record).concat(prune(state, tree))
      recordRollbacks(state, before, position)
      return effects
    },
    heads() {
      if (current === undefined) return undefined
      const { head, safe, finalized, floor } = current.state
      return { head, safe, finalized, floor }
    },
    rollbacks: () => current?.state.rollbacks ?? NO_ROLLBACKS,
    leader: () => current?.state.leader,
    schema: () => current?.state.schema,
    publishingOrder: (id, hasRules) =>
      current === undefined ? [] : publishingOrder(current.state, id, hasRules),
    first: (id) => (current === undefined ? undefined : ranking(current.state, id)[0]),
    mayRebase: (id) => current !== undefined && mayRebase(current.state, id),
    headOf: (id) => current?.state.producers.get(id)?.event?.event.head,
    positionOf: (id) => current?.state.producers.get(id)?.lastPosition,
    isServing: (id) => current?.state.producers.get(id)?.phase === 'serving',
    startBlockNumber: () => current?.state.startBlockNumber ?? undefined,
    allowRewind: () => current?.state.allowRewind === true,
    mismatch: () => current?.state.mismatch,
    healingTo: () => current?.state.healingTo ?? -1,
    firstFrame: (hash) => current?.state.firstFrames.find((first) => first.hash === hash),
    hasCompleteFrame: (block) => current?.tree.hasCompleteFrame(block) === true,
    unfinished() {
      const received = new Map<string, number>()
      for (const [id, { unfinished }] of current?.state.producers ?? []) {
        if (unfinished) received.set(id, unfinished.received)
      }
      return received
    },
    side: () => current?.tree.side() ?? [],
    canonical: () => current?.tree.canonical() ?? [],
    encode: () => {
      if (current === undefined)
        throw new Fault('feed/machine-state', 'the feed has no generation record yet')
      return encodeState({ state: current.state, side: current.tree.side() })
    },
  }
}

/**
 * Updates `state.rollbacks` if the record at `position` has lowered the head or the safe block. For each of
 * the two, it keeps the position of the last such record, and the highest number from which it was ever
 * lowered (`headFrom`, `safeFrom`).
 */
function recordRollbacks(state: FeedState, before: Pick<FeedState, 'head' | 'safe'>, position: number): void {
  for (const tag of ['head', 'safe'] as const) {
    if (state[tag].number >= before[tag].number) continue

    const from = Math.max(before[tag].number, state.rollbacks?.[`${tag}From`] ?? 0)
    state.rollbacks = { ...NO_ROLLBACKS, ...state.rollbacks, [tag]: position, [`${tag}From`]: from }
  }
}

/** Creates the initial state from the first record of a feed. @throws Fault feed/foreign */
function adopt(record: FeedRecord): { current: MachineState; effect: FeedEffect } {
  const { body, cluster } = record
  if (body.kind !== 'generation') {
    throw new Fault(
      'feed/foreign',
      `the first record of a feed must be a generation, but this one is a ${body.kind}: the log is not a feed, or its first records are missing`,
    )
  }
  return { current: initialState(record, body), effect: { kind: 'adopted', cluster, generation: body } }
}

/** Applies one of this cluster's records to the state, and returns the effects. */
function applyRecord({ state, tree }: MachineState, position: number, record: FeedRecord): FeedEffect[] {
  const { producer: id, body } = record
  state.schema = Math.max(state.schema, record.schema)
  if (body.kind === 'schemaRaise') return []

  const { producer, effects } = resolveProducer(state, record)
  if (producer === undefined) return effects

  producer.lastPosition = position
  switch (body.kind) {
    case 'framePart': {
      const assembled = addPart(state, tree, id, producer, body)
      const isComplete = assembled.some(({ kind }) => kind === 'frameComplete')
      return [...effects, ...assembled, ...(isComplete ? evaluateParked(state, tree) : [])]
    }
    case 'headEvent': {
      const { kind: _kind, ...event } = body
      producer.event = { position, event, judged: false }
      return [...effects, ...evaluateLatest(state, tree, id, producer)]
    }
    case 'heartbeat':
      producer.phase = body.phase
      producer.lastHeartbeats = [...producer.lastHeartbeats.slice(1 - DOWN_AFTER_HEARTBEATS), position]

      return [...effects, ...evaluateLatest(state, tree, id, producer)]
    case 'rebase':
      return [...effects, ...applyRebase({ state, tree }, id, body)]
    case 'generation':
    case 'maintenanceLease':
    case 'maintenanceRelease':
      return effects
  }
}

/**
 * Finds or adds the producer of a record. Each restart of a master raises its epoch, and each process has a
 * random incarnation. `producer` is undefined if the record is from an older epoch, or from a second
 * incarnation in the current one, which means that two processes use the same id.
 */
function resolveProducer(
  state: FeedState,
  record: FeedRecord,
): { producer?: ProducerState; effects: FeedEffect[] } {
  const { producer: id, epoch, incarnation } = record
  const known = state.producers.get(id)
  if (known === undefined) return addProducer(state, record)
  if (epoch < known.epoch) return { effects: [] }

  if (epoch > known.epoch) {
    Object.assign(known, { epoch, incarnation, twinReported: false })
    return { producer: known, effects: dropUnfinished(id, known) }
  }
  if (incarnation === known.incarnation) return { producer: known, effects: [] }

  // A second process uses this id in the same epoch. Drop its records, and raise the alarm once.
  if (known.twinReported) return { effects: [] }
  known.twinReported = true
  return { effects: [alarm({ code: 'duplicateId', producer: id, epoch })] }
}

/** Adds a new producer. Above the limit, the producer that has been silent longest is evicted. */
function addProducer(
  state: FeedState,
  { producer: id, epoch, incarnation }: FeedRecord,
): { producer: ProducerState; effects: FeedEffect[] } {
  const effects: FeedEffect[] = []
  if (state.producers.size >= PRODUCERS_MAX) {
    const [oldest] = [...state.producers]
      .filter(([each]) => each !== state.leader)
      .toSorted(([, a], [, b]) => a.lastPosition - b.lastPosition)
    assert(oldest !== undefined, 'a producer other than the leader must exist')

    const [evictedId, evicted] = oldest
    state.producers.delete(evictedId)
    effects.push(
      ...dropUnfinished(evictedId, evicted),
      alarm({ code: 'producerEvicted', producer: evictedId }),
    )
  }

  const producer: ProducerState = {
    epoch,
    incarnation,
    twinReported: false,
    lastPosition: 0,
    lastHeartbeats: [],
    phase: undefined,
    event: undefined,
    unfinished: undefined,
  }
  state.producers.set(id, producer)
  return { producer, effects }
}

function alarm(what: Alarm): FeedEffect {
  return { kind: 'alarm', alarm: what }
}

/**
 * Evaluates a producer's latest head event, if it has one. While frames between its head and the canonical
 * chain are missing, the event is parked until `evaluateParked` retries it.
 */
function evaluateLatest(
  state: FeedState,
  tree: BlockTree,
  id: string,
  producer: ProducerState,
): FeedEffect[] {
  const { event } = producer
  if (event === undefined) return []

  const wasEvaluated = event.judged
  const effects = evaluateHeadEvent(state, tree, id, event.event)
  if (effects === undefined) return []
  event.judged = true

  // Raise an alarm only when the event is first evaluated, and not again at each heartbeat.
  return wasEvaluated ? effects.filter(({ kind }) => kind !== 'alarm') : effects
}

/** Retries the head events that were waiting for a missing frame. */
function evaluateParked(state: FeedState, tree: BlockTree): FeedEffect[] {
  return parkedEvents(state).flatMap(([id, event]) => {
    const effects = evaluateHeadEvent(state, tree, id, event.event)
    if (effects !== undefined) event.judged = true
    return effects ?? []
  })
}

/**
 * Drops the frames that can no longer become canonical, because they are at or below the floor (see
 * `FeedHeads`), or too far below the highest head so far. It runs after each record.
 */
function prune(state: FeedState, tree: BlockTree): FeedEffect[] {
  const effects: FeedEffect[] = []
  for (const [id, producer] of state.producers) {
    if (producer.unfinished !== undefined && producer.unfinished.block.number <= state.floor.number)
      effects.push(...dropUnfinished(id, producer))
  }

  const blocks = tree.prune(state.floor.number, state.highest)
  return blocks.length === 0 ? effects : [...effects, { kind: 'sideDropped', blocks }]
}
