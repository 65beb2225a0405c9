/**
 * Fork choice of the cluster. The machine takes the decoded records of the log in order and returns the
 * effects that the reader must carry out. It never reads the content of a frame. Its decisions depend only on
 * the records and their order. So all readers decide the same, also when they start from a stored state.
 * README.md describes the protocol on one page; architecture §4 is its specification.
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

/** A cluster has only a few masters. Above this limit, the id that was silent for longest is forgotten. */
const PRODUCERS_MAX = 64

/** What fork choice has decided. */
export interface FeedHeads {
  readonly head: BlockRef
  /** As clients named them; block 0 while no client has. They may be below the base of the feed. */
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
  /** Undefined until the generation record. */
  heads(): FeedHeads | undefined
  leader(): string | undefined
  /** The schema that masters write: the highest on the feed. Undefined until the generation record. */
  schema(): number | undefined
  /**
   * The rank of a master for publishing; 0 publishes first. Undefined while the feed has no record of this
   * master.
   */
  rank(id: string): number | undefined
  /** The master that publishes first, as this one sees it. Undefined until the feed has a master. */
  first(id: string): string | undefined
  /** True where a rebase of this master would count now: the feed has a living base, and no other master serves. */
  mayRebase(id: string): boolean
  /** The block in its newest head event, which need not be the cluster's head. */
  headOf(id: string): BlockRef | undefined
  /** The position of its newest record that counted. Undefined once it is fenced or forgotten. */
  positionOf(id: string): number | undefined
  /** Its newest beat says `serving`. */
  isServing(id: string): boolean
  /** The number of the living base, which each rebase raises. Undefined on a feed that began at the genesis. */
  livingFrom(): number | undefined
  /** True where the head may be set back to an ancestor. */
  goesBack(): boolean
  /** Each block of the chain was derived by at least this many masters, on different clients. */
  agree(): number
  /** New bases that lack votes. */
  proposals(): readonly Proposal[]
  /** The dispute that stops the head. */
  dispute(): Dispute | undefined
  /** After a fence: the chain's frames from this number on are void, and wait for new ones. */
  voidFrom(): number | undefined
  /** Rises with each fence, and when its frames are replaced. */
  revision(): number
  isFenced(id: string): boolean
  /** Why this fence would not do now what its operator expects; undefined where it would. */
  whyNotFence(fence: Fence): string | undefined
  /** Producers with an unfinished frame, and the number of parts received. */
  unfinished(): ReadonlyMap<string, number>
  /** Whole frames beside the chain. */
  side(): readonly SideBlock[]
  /** The remembered part of the canonical chain, ascending, the head last. */
  canonical(): readonly BlockRef[]
  /** The state as bytes. `restoreFeedMachine` rebuilds the machine from them and the canonical chain. */
  encode(): Uint8Array
}

/** A machine at the beginning of a feed. */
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
    'a machine is restored with the canonical chain of its state',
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
      `the first record of a feed must be a generation, but this one is a ${body.kind}: the log is no feed, or its beginning is lost`,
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
      const whole = assembled.some(({ kind }) => kind === 'frameWhole')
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
 * The producer of a record. Undefined for a record of an older life or of a second process with the same id.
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

/** Adds a new producer. Above the limit, the producer that was silent for longest is forgotten. */
function welcome(
  state: FeedState,
  { producer: id, epoch, incarnation }: FeedRecord,
): { producer: ProducerState; effects: FeedEffect[] } {
  const effects: FeedEffect[] = []
  if (state.producers.size >= PRODUCERS_MAX) {
    const [silent] = [...state.producers]
      .filter(([each]) => each !== state.leader)
      .toSorted(([, a], [, b]) => a.lastPosition - b.lastPosition)
    assert(silent !== undefined, 'there are more producers than the leader')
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
  // An alarm is raised only when the event is first judged, not at each beat.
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
