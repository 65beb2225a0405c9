/**
 * Reference implementation of fork choice. It applies the rules in docs/internals/fork-choice.md to the feed's records,
 * but takes the chain from the block builder instead of from frames. It is independent of the production fork
 * choice, so it detects any change in that code's behaviour.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { assert } from '#base/lib/assert.ts'
import type { LogRecord } from '#base/io/record-log/record-log.ts'
import type { FeedRecord, FramePart, HeadEvent, Rebase } from '#cluster/feed/records/records.ts'
import type { BuiltBlock } from '#sim/client/block-builder.ts'
import { ancestorAt } from '#sim/client/consensus.ts'
import { decodeRecord } from '#cluster/feed/codec/record.ts'
import { isHealFrame } from '#ethereum/chain/block/frame.ts'

export interface Decision {
  readonly head: BuiltBlock
  readonly safe: BuiltBlock
  readonly finalized: BuiltBlock
}

export interface Decisions {
  /** Returns the decision after the record at this position. */
  after(position: number): Decision
  /** Positions of the records that changed the decision, in ascending order. */
  readonly changes: readonly number[]
  /**
   * Returns the position of the record that first completed this block's frame with this delta, since the
   * last rebase.
   */
  completedAt(hash: string, deltaHash: string): number | undefined
  readonly end: number
}

type FindBlock = (hash: string) => BuiltBlock | undefined

/**
 * A producer is identified by its ID alone: after a restart, its earlier head event counts until it sends a
 * newer one.
 */
interface Producer {
  epoch: number
  incarnation: bigint
  event: { readonly event: HeadEvent; readonly position: number } | undefined
  serving: boolean
  heartbeats: number[]
  lastPosition: number
  /**
   * Progress of the frame that the producer is sending. A frame is complete once all its parts have arrived
   * in order from one incarnation.
   */
  parts: { readonly digest: string; readonly received: number } | undefined
}

export function replayForkChoice(records: readonly LogRecord[], find: FindBlock): Decisions {
  const first = startBlockOfFeed(records, find)
  assert(first !== undefined, 'the feed must start at a simulated block')
  const forkChoice = new ReferenceForkChoice(find, first)
  const states: Decision[] = []
  const changes: number[] = []
  for (const { position, bytes } of records) {
    assert(position === states.length, 'records must be consecutive from position 0')
    const before = forkChoice.current
    forkChoice.apply(position, decodeRecord(bytes))
    if (forkChoice.current !== before || position === 0) changes.push(position)
    states.push(forkChoice.current)
  }
  return {
    after: (position) => states[position] as Decision,
    changes,
    completedAt: (hash, deltaHash) => forkChoice.completedAt.get(hash + deltaHash),
    end: states.length,
  }
}

/** Returns the feed's start block. In the simulation it is always finalized from the outset. */
export function startBlockOfFeed(
  [firstRecord]: readonly LogRecord[],
  find: FindBlock,
): BuiltBlock | undefined {
  const body = firstRecord && decodeRecord(firstRecord.bytes).body
  return body?.kind === 'generation' ? find(body.base.hash) : undefined
}

class ReferenceForkChoice {
  current: Decision
  readonly completedAt = new Map<string, number>()
  readonly #find: FindBlock
  /** The feed's most recent base block. */
  #base: BuiltBlock
  #completeBlocks = new Set<BuiltBlock>()
  readonly #producers = new Map<string, Producer>()
  #leader: string | undefined
  #highest: number
  #cluster: string | undefined
  #healingTo = -1

  constructor(find: FindBlock, first: BuiltBlock) {
    this.current = { head: first, safe: first, finalized: first }
    this.#find = find
    this.#base = first
    this.#highest = first.number
    this.#completeBlocks.add(first)
  }

  apply(position: number, record: FeedRecord): void {
    this.#cluster ??= record.cluster
    if (record.cluster !== this.#cluster) return
    const producer = this.#producerOf(record)
    if (producer === undefined) return
    producer.lastPosition = position
    const { body } = record
    if (body.kind === 'headEvent') {
      producer.event = { event: body, position }
      this.#evaluate(record.producer, body)
    } else if (body.kind === 'heartbeat') {
      producer.serving = body.phase === 'serving'
      producer.heartbeats.push(position)
      if (producer.event !== undefined) this.#evaluate(record.producer, producer.event.event)
    } else if (body.kind === 'rebase') {
      this.#restart(record.producer, body)
    } else if (body.kind === 'framePart') {
      this.#addPart(record.producer, body, position)
    }
  }

  #addPart(id: string, part: FramePart, position: number): void {
    const producer = this.#producers.get(id) as Producer
    const { index, count, frameDigest: digest } = part
    const isNext =
      index === 0
        ? !this.#isRefused(part)
        : producer.parts?.digest === digest && producer.parts.received === index
    producer.parts = isNext ? { digest, received: index + 1 } : undefined
    if (producer.parts?.received !== count || this.#isRefused(part)) return
    const key = part.block.hash + part.deltaHash
    if (!this.completedAt.has(key)) this.completedAt.set(key, position)
    this.#complete(this.#block(part.block.hash), part)
  }

  /** Applies the rules for frames in and after a gap that is healed. */
  #isRefused({ block: { hash }, level }: FramePart): boolean {
    const block = this.#block(hash)
    const floor = Math.max(this.current.finalized.number, this.#base.number)
    const hasParent = this.#completeBlocks.has(block.parent as BuiltBlock)
    if (!isHealFrame(level))
      return this.#healingTo >= floor && (!hasParent || block.number <= this.#healingTo + 1)
    const hasChild = [...this.#completeBlocks].some(({ parent }) => parent === block)
    return !hasParent || block.number <= floor || (level === 'healing' && hasChild)
  }

  #producerOf({ producer: id, epoch, incarnation }: FeedRecord): Producer | undefined {
    const known = this.#producers.get(id)
    if (known !== undefined && epoch === known.epoch)
      return incarnation === known.incarnation ? known : undefined
    if (known !== undefined && epoch < known.epoch) return undefined
    if (known !== undefined) return Object.assign(known, { epoch, incarnation, parts: undefined })
    const fresh = {
      epoch,
      incarnation,
      event: undefined,
      serving: false,
      heartbeats: [],
      lastPosition: 0,
      parts: undefined,
    }
    this.#producers.set(id, fresh)
    return fresh
  }

  /**
   * Restarts the feed after a gap, provided that the rebase continues from the head and no other master is
   * serving.
   */
  #restart(id: string, rebase: Rebase): void {
    const { after, base, startBlock } = rebase
    const { head, safe, finalized } = this.current
    if (after.hash !== head.hash || base.number <= this.#highest || this.#othersServe(id)) return
    const first = this.#block(base.hash)
    const higherOf = (ref: BlockRef | undefined, before: BuiltBlock): BuiltBlock => {
      const theirs = ref && (ref.number < base.number ? this.#block(ref.hash) : first)
      return theirs !== undefined && theirs.number > before.number ? theirs : before
    }
    const final = higherOf(startBlock.finalized, finalized)
    const safeNow = higherOf(startBlock.safe, safe)
    const isRaised = safeNow.number <= final.number && (startBlock.safe !== undefined || safe.number > 0)
    this.current = { head: first, finalized: final, safe: isRaised ? final : safeNow }
    this.#base = first
    this.#completeBlocks = new Set([first])
    this.#healingTo = -1
    this.completedAt.clear()
    this.#highest = base.number
    this.#leader = undefined
    for (const producer of this.#producers.values())
      Object.assign(producer, { event: undefined, parts: undefined })
  }

  #othersServe(id: string): boolean {
    return this.#serving().some(([other]) => other !== id)
  }

  #serving(): [string, Producer][] {
    const all = [...this.#producers]
    return all.filter(
      ([other, { serving, lastPosition }]) =>
        serving &&
        !all.some(
          ([third, { heartbeats }]) =>
            third !== other && heartbeats.filter((at) => at > lastPosition).length >= 3,
        ),
    )
  }

  /** Adds a block's first frame, then evaluates the head events that were pending. */
  #complete(block: BuiltBlock, { level }: FramePart): void {
    if (this.#completeBlocks.has(block)) return
    const waited = [...this.#producers]
      .flatMap(([id, { event }]) => (event === undefined ? [] : [{ id, ...event }]))
      .filter(({ event }) => !this.#hasCompleteChain(this.#block(event.head.hash)))
      .toSorted((a, b) => a.position - b.position)
    this.#completeBlocks.add(block)
    if (level === 'healing') this.#healingTo = Math.max(this.#healingTo, block.number)
    for (const { id, event } of waited) this.#evaluate(id, event)
  }

  #hasCompleteChain(block: BuiltBlock): boolean {
    for (let at = block; at !== this.#base; at = at.parent)
      if (!this.#completeBlocks.has(at) || at.parent === undefined) return false
    return true
  }

  #evaluate(id: string, event: HeadEvent): void {
    const proposed = this.#block(event.head.hash)
    if (!this.#hasCompleteChain(proposed)) return
    const { finalized } = this.current
    const isKnown = isOnChain(this.current.head, proposed)
    if (!isKnown && !(isOnChain(proposed, finalized) && isOnChain(proposed, this.#base))) return // rule 1
    let { head } = this.current
    if (!isKnown && this.#movesHead(id, event, proposed)) {
      head = proposed
      this.#leader = id
      this.#highest = Math.max(this.#highest, proposed.number)
    }
    this.#updateFinality(id, event, head)
  }

  #movesHead(id: string, event: HeadEvent, proposed: BuiltBlock): boolean {
    const { head, finalized } = this.current
    if (isOnChain(proposed, head)) return true // rule 3
    const theirs = event.finalized && this.#block(event.finalized.hash)
    if (
      theirs !== undefined &&
      theirs.number > finalized.number &&
      !isOnChain(head, theirs) &&
      isOnChain(proposed, theirs)
    )
      return true // 4a
    return (
      id === this.#leader || // 4b
      (proposed.number > head.number && this.#isLeaderDown()) || // 4c
      proposed.number >= this.#highest + 2 // 4d
    )
  }

  #isLeaderDown(): boolean {
    const leader = this.#leader === undefined ? undefined : this.#producers.get(this.#leader)
    if (leader === undefined || !leader.serving) return true
    return [...this.#producers.values()].some(
      (other) => other !== leader && other.heartbeats.filter((at) => at > leader.lastPosition).length >= 3,
    )
  }

  #movesSafe(id: string, event: HeadEvent, head: BuiltBlock): boolean {
    const from = this.current.safe.number
    const to = event.safe?.number ?? 0
    const own = this.#producers.get(id) as Producer
    const serving = this.#serving().map(([, producer]) => producer)
    if (to > from)
      return (
        own.serving || own.heartbeats.length === 0 || (serving.length === 0 && event.head.hash === head.hash)
      )
    const highest = Math.max(...serving.map((each) => each.event?.event.safe?.number ?? 0))
    return serving.includes(own) && event.head.number >= from && to === highest
  }

  #updateFinality(id: string, event: HeadEvent, head: BuiltBlock): void {
    let { safe, finalized } = this.current
    const onChain = (ref: HeadEvent['safe']): BuiltBlock | undefined => {
      const block = ref && this.#block(ref.hash)
      return block !== undefined && isOnChain(head, block) ? block : undefined
    }
    const theirFinal = onChain(event.finalized)
    if (theirFinal !== undefined && theirFinal.number > finalized.number) finalized = theirFinal
    const theirSafe = onChain(event.safe)
    if (!isOnChain(head, safe)) safe = theirSafe ?? finalized
    else if (theirSafe !== undefined && this.#movesSafe(id, event, head)) safe = theirSafe
    const hasSafe = event.safe !== undefined || this.current.safe.number > 0
    if (hasSafe && safe.number < finalized.number) safe = finalized
    const { current } = this
    if (head !== current.head || safe !== current.safe || finalized !== current.finalized)
      this.current = { head, safe, finalized }
  }

  #block(hash: string): BuiltBlock {
    const block = this.#find(hash)
    assert(block !== undefined, 'masters must refer only to simulated blocks')
    return block
  }
}

/** Reports whether `block` is on the chain that ends in `tip`. */
export function isOnChain(tip: BuiltBlock, block: BuiltBlock): boolean {
  return ancestorAt(tip, block.number) === block
}
