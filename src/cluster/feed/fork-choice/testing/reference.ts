/**
 * Slow reference implementation of fork choice, for differential tests. At each record it rescans the whole
 * history and keeps only its decisions. It implements the rules of docs/internals/fork-choice.md, but neither
 * the limits (1,024 blocks, 64 producers) nor the effects that tell a reader what to do.
 *
 * A producer is a master, and a head event is its record of its node's head, safe and finalized blocks. The
 * base is the block from which the feed starts. The floor is the block at or below which nothing is undone.
 */
import { type BlockRef, sameBlock } from '#ethereum/chain/block/block-ref.ts'
import type { FeedRecord, FramePart, HeadEvent, Rebase } from '#cluster/feed/records/records.ts'

export interface Decisions {
  head: BlockRef
  safe: BlockRef
  finalized: BlockRef
  floor: BlockRef
  leader: string | undefined
  /** The first block with a frame whose delta differs from that of the block's first complete frame. */
  mismatch: BlockRef | undefined
}

interface ReferenceState extends Decisions {
  /** The highest number that the head has had. */
  top: number
  readonly allowRewind: boolean
  /** The canonical chain, from the base up to the head. */
  chain: readonly BlockRef[]
  /** The floor's number before the record at each position. */
  readonly floors: number[]
}

type Positioned<Body> = FeedRecord & { readonly position: number; readonly body: Body }

/** Returns the decisions after the last record. The first record must be a generation record. */
export function decideSlowly(records: readonly FeedRecord[]): Decisions {
  const [first] = records
  if (first?.body.kind !== 'generation') throw new Error('a history must begin with a generation record')

  const { genesisHash, startBlock, settings } = first.body
  let { base } = first.body
  /** Frames and head events up to this position are void. */
  let voidTo = 0
  const finalized = startBlock?.finalized ?? { number: 0, hash: genesisHash }
  const now: ReferenceState = {
    head: base,
    safe: startBlock?.safe ?? { number: 0, hash: genesisHash },
    finalized,
    floor: base,
    leader: undefined,
    top: base.number,
    allowRewind: settings.allowRewind === true,
    chain: [base],
    floors: [base.number],
    mismatch: undefined,
  }

  for (let end = 2; end <= records.length; end++) {
    now.floors.push(now.floor.number)
    const all = acceptedRecords(records.slice(0, end))
    const record = all.find(({ position }) => position === end - 1)

    if (
      record?.body.kind === 'rebase' &&
      startBlock !== undefined &&
      isRebaseValid(now, record.producer, record.body, all)
    ) {
      base = record.body.base
      voidTo = record.position
      rebase(now, record.body)
    }

    const accepted = all.filter(({ body, position }) => position > voidTo || body.kind === 'heartbeat')
    const before = accepted.filter(({ position }) => position < end - 1)
    if (record === undefined) continue
    if (!now.allowRewind) detectMismatch(now, record, accepted)
    decide(now, base, accepted, before, record)
  }
  return now
}

/**
 * Returns the records that count. A producer raises its epoch at each restart, and each process has a random
 * incarnation. A record counts if it has the producer's latest epoch at the time, and that epoch's first
 * incarnation.
 */
function acceptedRecords(records: readonly FeedRecord[]): Positioned<FeedRecord['body']>[] {
  return records
    .map((record, position) => ({ ...record, position }))
    .filter(({ producer, epoch, incarnation, position }) => {
      const own = records.slice(0, position + 1).filter((each) => each.producer === producer)
      const newest = Math.max(...own.map((each) => each.epoch))
      const first = own.find((each) => each.epoch === newest)
      return epoch === newest && first?.incarnation === incarnation
    })
}

/**
 * Checks whether the master `own` may move the base past a gap: the head is still the one before the gap, the
 * new base is above every head so far, and every other master is either not serving or silent.
 */
function isRebaseValid(
  { head, top }: ReferenceState,
  own: string,
  { after, base }: Rebase,
  accepted: AcceptedRecords,
): boolean {
  const isServing = (id: string): boolean => {
    const records = accepted.filter(({ producer }) => producer === id)
    const heartbeats = records.flatMap(({ body }) => (body.kind === 'heartbeat' ? [body] : []))
    return heartbeats.at(-1)?.phase === 'serving' && !isSilent(id, accepted)
  }

  const others = new Set(accepted.map(({ producer }) => producer).filter((id) => id !== own))
  return sameBlock(after, head) && base.number > top && ![...others].some(isServing)
}

/** Compares a frame with the first one of its block, when it begins and when it is complete. */
function detectMismatch(
  now: ReferenceState,
  { body }: AcceptedRecords[number],
  accepted: AcceptedRecords,
): void {
  const frames = completeFrames(accepted)
  const completes = frames.length > completeFrames(accepted.slice(0, -1)).length
  if (body.kind !== 'framePart' || (body.index > 0 && !completes)) return

  const first = frames.find(({ block }) => sameBlock(block, body.block))
  // A frame is refused if its block is at or below the floor.
  const wasAccepted = first !== undefined && first.block.number > (now.floors[first.position] as number)
  if (wasAccepted && first.deltaHash !== body.deltaHash) now.mismatch ??= body.block
}

/** Continues at the new base. The safe and finalized heads are capped at the base, and never move back. */
function rebase(now: ReferenceState, { base, startBlock }: Rebase): void {
  const capped = (block: BlockRef | undefined) => (block && block.number >= base.number ? base : block)
  const highest = (...blocks: (BlockRef | undefined)[]): BlockRef =>
    blocks.reduce((a, b) => (b && b.number > (a as BlockRef).number ? b : a)) as BlockRef

  now.finalized = highest(capped(now.finalized), capped(startBlock.finalized))
  if (startBlock.safe !== undefined || now.safe.number > 0)
    now.safe = highest(now.finalized, capped(now.safe), capped(startBlock.safe))
  Object.assign(now, { head: base, floor: base, top: base.number, leader: undefined, chain: [base] })
}

type AcceptedRecords = readonly Positioned<FeedRecord['body']>[]

/**
 * Evaluates the head events that `record` makes due. A head event is due when it is read, at each heartbeat
 * of its producer, and when the last missing frame between its head and the base arrives.
 */
function decide(
  now: ReferenceState,
  base: BlockRef,
  accepted: AcceptedRecords,
  before: AcceptedRecords,
  record: AcceptedRecords[number],
): void {
  const frames = completeFrames(accepted)
  const framesBefore = completeFrames(before)
  const isReady = (event: Positioned<HeadEvent>): boolean => {
    if (event === record) return true
    if (record.body.kind === 'heartbeat') return event.producer === record.producer
    // Select the events that lacked a frame before this record, which may have supplied it.
    return chainOf(event.body.head, base, framesBefore) === undefined
  }

  for (const event of newestEvents(accepted).filter(isReady)) {
    const path = chainOf(event.body.head, base, frames)
    if (path !== undefined) evaluateSlowly(now, event, path, now.chain, accepted)
  }
}

/** Returns the latest head event of each producer. */
function newestEvents(accepted: AcceptedRecords): Positioned<HeadEvent>[] {
  const events = accepted.filter((each): each is Positioned<HeadEvent> => each.body.kind === 'headEvent')
  return events.filter(
    ({ producer, position }) =>
      !events.some((other) => other.producer === producer && other.position > position),
  )
}

/** Returns the blocks from the base up to `block`, or undefined if a frame is missing. */
function chainOf(block: BlockRef, base: BlockRef, frames: readonly FramePart[]): BlockRef[] | undefined {
  const path: BlockRef[] = []
  let at = block
  while (!sameBlock(at, base)) {
    const frame = frames.find((each) => sameBlock(each.block, at)) // the first frame of a block counts
    if (frame === undefined) return undefined
    path.unshift(at)
    at = { number: at.number - 1, hash: frame.parent }
  }
  return [base, ...path]
}

/**
 * Returns the complete frames, in the order of their last parts. All parts must be consecutive within one
 * epoch of one producer.
 */
function completeFrames(accepted: AcceptedRecords): (FramePart & { readonly position: number })[] {
  return accepted.flatMap(({ body, producer, epoch, position }) => {
    if (body.kind !== 'framePart' || body.index !== body.count - 1) return []
    const parts = accepted.filter(
      (each): each is Positioned<FramePart> =>
        each.body.kind === 'framePart' &&
        each.producer === producer &&
        each.epoch === epoch &&
        each.position <= position,
    )

    const own = parts.slice(-body.count).map((each) => each.body)
    const isInOrder = own.every(
      (each, index) => each.index === index && each.frameDigest === body.frameDigest,
    )
    if (!isInOrder || own.length !== body.count) return []
    return [{ ...(own[0] as FramePart), position }]
  })
}

/**
 * Applies one head event. Numbers in comments refer to the rules of the specification.
 *
 * @param path the chain from the base up to the event's head
 * @param old the canonical chain before the event
 */
function evaluateSlowly(
  now: ReferenceState,
  { producer, body: event }: Positioned<HeadEvent>,
  path: readonly BlockRef[],
  old: readonly BlockRef[],
  accepted: AcceptedRecords,
): void {
  const [base] = path
  // Count any block below the base as part of the chain, because the feed has no frames there.
  const on = (chain: readonly BlockRef[], block: BlockRef): boolean =>
    block.number < (base as BlockRef).number || chain.some((each) => sameBlock(each, block))

  const isKnown = on(old, event.head)
  if (!isKnown && !on(path, now.floor)) return // 1
  if (isKnown ? isRewind() : moves()) {
    now.head = event.head
    now.leader = producer
    now.top = Math.max(now.top, event.head.number)
    now.chain = path
  }

  const { chain } = now
  const { safe, finalized } = event
  if (finalized && on(chain, finalized) && finalized.number > now.finalized.number) now.finalized = finalized
  const hasSafe = safe !== undefined || now.safe.number > 0
  if (!on(chain, now.safe)) now.safe = safe && on(chain, safe) ? safe : now.finalized
  else if (safe && on(chain, safe) && movesSafe(safe)) now.safe = safe
  if (hasSafe && now.safe.number < now.finalized.number) now.safe = now.finalized
  if (now.finalized.number > now.floor.number) now.floor = now.finalized

  function movesSafe({ number }: BlockRef): boolean {
    const phases = new Map(
      accepted.flatMap((each) =>
        each.body.kind === 'heartbeat' ? [[each.producer, each.body.phase] as const] : [],
      ),
    )
    const serving = [...phases.keys()].filter((id) => phases.get(id) === 'serving' && !isSilent(id, accepted))
    const isNotServing = phases.has(producer) && phases.get(producer) !== 'serving'
    if (number > now.safe.number)
      return !isNotServing || (serving.length === 0 && sameBlock(event.head, now.head))

    const higher = newestEvents(accepted).filter(({ body }) => body.safe && body.safe.number > number)
    return (
      number < now.safe.number &&
      event.head.number >= now.safe.number &&
      serving.includes(producer) &&
      !higher.some((each) => serving.includes(each.producer))
    )
  }

  function isRewind(): boolean {
    const { number } = event.head
    return (
      now.allowRewind && producer === now.leader && number >= now.floor.number && number < now.head.number // 2
    )
  }

  function moves(): boolean {
    if (on(path, now.head)) return true // 3

    const finalizesAnother =
      event.finalized !== undefined &&
      event.finalized.number > now.floor.number &&
      !on(old, event.finalized) &&
      on(path, event.finalized)
    if (finalizesAnother || producer === now.leader) return true // 4a, 4b
    if (event.head.number > now.head.number && isLeaderDown(now, accepted)) return true // 4c
    return event.head.number >= now.top + 2 // 4d
  }
}

function isLeaderDown({ leader }: Decisions, accepted: AcceptedRecords): boolean {
  if (leader === undefined) return true
  const heartbeats = accepted.filter(({ body }) => body.kind === 'heartbeat')
  const own = heartbeats.filter(({ producer }) => producer === leader).at(-1)?.body
  if (own?.kind !== 'heartbeat' || own.phase !== 'serving') return true
  return isSilent(leader, accepted)
}

/** Checks whether another master has sent three heartbeats since this one's last record. */
function isSilent(id: string, accepted: AcceptedRecords): boolean {
  const last = Math.max(...accepted.filter(({ producer }) => producer === id).map(({ position }) => position))
  const since = accepted.filter(({ body, position }) => body.kind === 'heartbeat' && position > last)
  return since.some(
    (heartbeat) => since.filter(({ producer }) => producer === heartbeat.producer).length >= 3,
  )
}
