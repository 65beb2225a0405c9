/**
 * The cluster's fork choice, as a pure state machine. It consumes decoded feed records in order and returns
 * the effects that the reader must execute; it never reads a frame's content. Its decisions depend only on
 * the records and their order, so all readers agree, even those that start from a stored state.
 * docs/fork-choice.md is the specification.
 */
import type { BlockRef } from '#chain/block/block-ref.ts'
import { assert } from '#lib/assert.ts'
import { Fault } from '#lib/fault.ts'
import { dropUnfinished, takePart } from '#feed/records/assembly.ts'
import { type Born, beginAgain, bornAt, mayRebase } from './base.ts'
import type { Alarm, Dispute, FeedEffect } from './effects.ts'
import { GONE_AFTER_BEATS, judge, parked } from './judging.ts'
import { decodeState, encodeState, type FeedState, type ProducerState } from './machine-state.ts'
import { ranking } from './ranking.ts'
import type { FeedRecord, Fence } from '#feed/records/records.ts'
import { BlockTree, type SideBlock } from './tree.ts'
import { countVotes, type Proposal, proposals } from './disputes/agreement.ts'
import { disputed, forgetWords } from './disputes/disputes.ts'
import { isFenced, takeFence, whyNotFence } from './disputes/fence.ts'

/**
 * A cluster has only a few masters. Above this limit, the producer that has been silent longest is evicted.
 */
const PRODUCERS_MAX = 64

/** What fork choice has decided. */
export interface FeedHeads {
  readonly head: BlockRef
  /**
   * As reported by the clients, or block 0 until one reports them. They may be below the base of the feed.
   */
  readonly safe: BlockRef
  readonly finalized: BlockRef
  /** No block up to this one is ever undone: the base of the feed, then the finalized block. */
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
  leader(): string | undefined
  /** The schema that masters write: the highest on the feed. Undefined until the generation record. */
  schema(): number | undefined
  /**
   * The rank of a master for publishing; 0 publishes first. Undefined while the feed has no record of this
   * master.
   */
  rank(id: string): number | undefined
  /**
   * The master that publishes first, from the viewpoint of master `id`. Undefined until the feed has a
   * master.
   */
  first(id: string): string | undefined
  /**
   * True if a rebase by this master would be accepted now: the feed is attached, and no other master is
   * serving.
   */
  mayRebase(id: string): boolean
  /** The block in a master's latest head event, which need not be the cluster's head. */
  headOf(id: string): BlockRef | undefined
  /** The position of a master's latest accepted record. Undefined once the master is fenced or evicted. */
  positionOf(id: string): number | undefined
  /** True if the master's latest heartbeat has the phase `serving`. */
  isServing(id: string): boolean
  /**
   * The number of the start block, which each rebase raises. Undefined on a feed that began at the genesis.
   */
  livingFrom(): number | undefined
  /** True if the head may be rewound to an ancestor. */
  goesBack(): boolean
  /** The minimum number of masters, on different clients, that have derived each canonical block. */
  agree(): number
  /** Proposed new bases that do not have enough votes yet. */
  proposals(): readonly Proposal[]
  /** The dispute that is halting the head, if any. */
  dispute(): Dispute | undefined
  /** After a fence: canonical frames from this number on are void and await replacement. */
  voidFrom(): number | undefined
  /** A counter that increases with each fence, and again when the voided frames are replaced. */
  revision(): number
  isFenced(id: string): boolean
  /** Returns the reason why a fence would not have the intended effect now, or undefined if it would. */
  whyNotFence(fence: Fence): string | undefined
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
 * @param canonical at least all canonical blocks from {@link rememberedFrom} on, ascending, the head last
 * @throws Fault feed/machine-state
 */
export function restoreFeedMachine(bytes: Uint8Array, canonical: readonly BlockRef[]): FeedMachine {
  const { state, side } = decodeState(bytes)
  assert(
    canonical.at(-1)?.hash === state.head.hash,
    'the canonical chain must end at the head of the restored state',
  )
  const tree = new BlockTree(
    canonical.filter(({ number }) => number >= (state.livingFrom ?? 0)),
    side,
  )
  tree.prune(state.floor.number, state.highest)
  return machine({ state, tree })
}

function machine(restored: Born | undefined): FeedMachine {
  let born = restored
  return {
    step(position, record) {
      if (born === undefined) {
        const adopted = adopt(record)
        born = adopted.born
        return [adopted.effect, ...take(born, position, record)]
      }
      const { state, tree } = born
      if (record.cluster !== state.cluster) {
        // Only the first generation record counts. This one lost the race, and its cluster does not exist.
        if (record.body.kind === 'generation') return []
        throw new Fault(
          'feed/foreign',
          `record ${position} belongs to cluster ${record.cluster}, but this feed belongs to ${state.cluster}`,
          { position },
        )
      }
      return take(born, position, record).concat(prune(state, tree))
    },
    heads() {
      if (born === undefined) return undefined
      const { head, safe, finalized, floor } = born.state
      return { head, safe, finalized, floor }
    },
    leader: () => born?.state.leader,
    schema: () => born?.state.schema,
    rank(id) {
      const place = born === undefined ? -1 : ranking(born.state, id).indexOf(id)
      return place === -1 ? undefined : place
    },
    first: (id) => (born === undefined ? undefined : ranking(born.state, id)[0]),
    mayRebase: (id) => born !== undefined && mayRebase(born.state, id),
    headOf: (id) => born?.state.producers.get(id)?.event?.event.head,
    positionOf: (id) => born?.state.producers.get(id)?.lastPosition,
    isServing: (id) => born?.state.producers.get(id)?.phase === 'serving',
    livingFrom: () => born?.state.livingFrom ?? undefined,
    goesBack: () => born?.state.goesBack === true,
    agree: () => born?.state.agree ?? 1,
    proposals: () => (born === undefined ? [] : proposals(born.state)),
    dispute: () => born?.state.dispute,
    revision: () => born?.state.revision ?? 0,
    voidFrom: () => born?.state.voidFrom,
    isFenced: (id) => born !== undefined && isFenced(born.state, id),
    whyNotFence: (fence) => (born === undefined ? 'the feed is empty' : whyNotFence(born, fence)),
    unfinished: () =>
      new Map(
        [...(born?.state.producers ?? [])].flatMap(([id, { unfinished }]) =>
          unfinished ? [[id, unfinished.received] as const] : [],
        ),
      ),
    side: () => born?.tree.side() ?? [],
    canonical: () => born?.tree.canonical() ?? [],
    encode: () => {
      if (born === undefined) throw new Fault('feed/machine-state', 'the feed has no generation record yet')
      return encodeState({ state: born.state, side: born.tree.side() })
    },
  }
}

function adopt(record: FeedRecord): { born: Born; effect: FeedEffect } {
  const { body, cluster } = record
  if (body.kind !== 'generation') {
    throw new Fault(
      'feed/foreign',
      `the first record of a feed must be a generation, but this one is a ${body.kind}: the log is not a feed, or its beginning is lost`,
    )
  }
  return { born: bornAt(record, body), effect: { kind: 'adopted', cluster, generation: body } }
}

function take({ state, tree }: Born, position: number, record: FeedRecord): FeedEffect[] {
  const { producer: id, body } = record
  state.schema = Math.max(state.schema, record.schema)
  if (body.kind === 'schemaRaise' || isFenced(state, id)) return []
  const { producer, effects } = place(state, record)
  if (producer === undefined) return effects
  producer.lastPosition = position
  switch (body.kind) {
    case 'framePart': {
      const assembled = takePart(state, tree, id, producer, body)
      const whole = assembled.some(({ kind }) => kind === 'frameComplete')
      return [...effects, ...assembled, ...(whole ? judgeParked(state, tree) : [])]
    }
    case 'headEvent': {
      const { kind: _kind, client: _client, checked, ...event } = body
      producer.event = { position, event, judged: false }
      const disputes = checked.flatMap((said) => disputed(state, id, said))
      const isAnyAgreed = countVotes(state, id, body)
      const judged = isAnyAgreed ? judgeParked(state, tree) : judgeNewest(state, tree, id, producer)
      return [...effects, ...disputes, ...judged]
    }
    case 'beat':
      producer.phase = body.phase
      producer.lastBeats = [...producer.lastBeats.slice(1 - GONE_AFTER_BEATS), position]
      return [...effects, ...judgeNewest(state, tree, id, producer)]
    case 'rebase':
      return [...effects, ...beginAgain({ state, tree }, id, body)]
    case 'fence':
      return [...effects, ...shutOut({ state, tree }, body)]
    case 'generation':
    case 'maintenanceLease':
    case 'maintenanceRelease':
      return effects
  }
}

function shutOut(born: Born, fence: Fence): FeedEffect[] {
  const fenced = takeFence(born, fence)
  if (fenced === undefined) return []
  const { producers } = born.state
  const dropped = [...producers].flatMap(([id, producer]) => dropUnfinished(id, producer))
  producers.delete(fence.master)
  return [...dropped, fenced]
}

/**
 * Finds or adds the producer of a record. `producer` is undefined if the record is from an older epoch or
 * from a second process with the same id.
 */
function place(state: FeedState, record: FeedRecord): { producer?: ProducerState; effects: FeedEffect[] } {
  const { producer: id, epoch, incarnation } = record
  const known = state.producers.get(id)
  if (known === undefined) return welcome(state, record)
  if (epoch < known.epoch) return { effects: [] }
  if (epoch > known.epoch) {
    Object.assign(known, { epoch, incarnation, twinReported: false })
    return { producer: known, effects: dropUnfinished(id, known) }
  }
  if (incarnation === known.incarnation) return { producer: known, effects: [] }
  if (known.twinReported) return { effects: [] }
  known.twinReported = true
  return { effects: [alarm({ code: 'duplicateId', producer: id, epoch })] }
}

/** Adds a new producer. Above the limit, the producer that has been silent longest is evicted. */
function welcome(
  state: FeedState,
  { producer: id, epoch, incarnation }: FeedRecord,
): { producer: ProducerState; effects: FeedEffect[] } {
  const effects: FeedEffect[] = []
  if (state.producers.size >= PRODUCERS_MAX) {
    const [silent] = [...state.producers]
      .filter(([each]) => each !== state.leader)
      .toSorted(([, a], [, b]) => a.lastPosition - b.lastPosition)
    assert(silent !== undefined, 'a producer other than the leader must exist')
    state.producers.delete(silent[0])
    effects.push(...dropUnfinished(...silent), alarm({ code: 'producerForgotten', producer: silent[0] }))
  }
  const producer: ProducerState = {
    epoch,
    incarnation,
    twinReported: false,
    lastPosition: 0,
    lastBeats: [],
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

function judgeNewest(state: FeedState, tree: BlockTree, id: string, producer: ProducerState): FeedEffect[] {
  const { event } = producer
  if (event === undefined) return []
  const again = event.judged
  const effects = judge(state, tree, id, event.event)
  if (effects === undefined) return []
  event.judged = true
  // An alarm is raised only when the event is first evaluated, not at each heartbeat.
  return again ? effects.filter(({ kind }) => kind !== 'alarm') : effects
}

function judgeParked(state: FeedState, tree: BlockTree): FeedEffect[] {
  return parked(state).flatMap(([id, event]) => {
    const effects = judge(state, tree, id, event.event)
    if (effects !== undefined) event.judged = true
    return effects ?? []
  })
}

/** Runs after each record. Drops frames that can no longer become canonical because of finality or height. */
function prune(state: FeedState, tree: BlockTree): FeedEffect[] {
  const effects: FeedEffect[] = []
  for (const [id, producer] of state.producers) {
    if (producer.unfinished !== undefined && producer.unfinished.block.number <= state.floor.number)
      effects.push(...dropUnfinished(id, producer))
  }
  const blocks = tree.prune(state.floor.number, state.highest)
  if (blocks.length === 0) return effects
  forgetWords(state, blocks)
  return [...effects, { kind: 'sideDropped', blocks }]
}
