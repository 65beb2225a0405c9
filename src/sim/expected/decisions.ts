/**
 * Reference implementation of fork choice. It applies the rules in docs/fork-choice.md to the feed's records,
 * but takes the chain from the block builder instead of from frames. It is independent of the production fork
 * choice, so it detects any change in that code's behaviour.
 */
import type { BlockRef } from '#chain/block/block-ref.ts'
import { assert } from '#lib/assert.ts'
import type { LogRecord } from '#io/record-log/record-log.ts'
import type { Checked, FeedRecord, Fence, HeadEvent, Rebase } from '#feed/records/records.ts'
import type { BuiltBlock } from '#sim/client/block-builder.ts'
import { ancestorAt } from '#sim/client/consensus.ts'
import { decodeRecord } from '#feed/codec/record.ts'

export interface Decided {
  readonly head: BuiltBlock
  readonly safe: BuiltBlock
  readonly finalized: BuiltBlock
}

export interface Decisions {
  /** Returns the decision after the record at this position. */
  after(position: number): Decided
  /** Positions of the records that changed the decision, in ascending order. */
  readonly changes: readonly number[]
  /**
   * Returns the position of the record that first completed this block's frame with this delta, since the
   * last fence or rebase.
   */
  wholeAt(hash: string, deltaHash: string): number | undefined
  readonly end: number
}

type Find = (hash: string) => BuiltBlock | undefined

/**
 * A producer is identified by its ID alone: after a restart, its earlier head event counts until it sends a
 * newer one.
 */
interface Producer {
  epoch: number
  incarnation: bigint
  event: { readonly event: HeadEvent; readonly position: number } | undefined
  serving: boolean
  beats: number[]
  lastPosition: number
  /**
   * Progress of the frame that the producer is sending. A frame is complete once all its parts have arrived
   * in order from one incarnation.
   */
  parts: { readonly digest: string; readonly heard: number } | undefined
  rebase?: Rebase
}

export function decide(records: readonly LogRecord[], find: Find): Decisions {
  const first = firstOf(records, find)
  assert(first !== undefined, 'the feed must start at a simulated block')
  const judge = new Judge(find, first)
  const states: Decided[] = []
  const changes: number[] = []
  for (const { position, bytes } of records) {
    assert(position === states.length, 'records must be consecutive from position 0')
    const before = judge.now
    judge.take(position, decodeRecord(bytes))
    if (judge.now !== before || position === 0) changes.push(position)
    states.push(judge.now)
  }
  return {
    after: (position) => states[position] as Decided,
    changes,
    wholeAt: (hash, deltaHash) => judge.wholeAt.get(hash + deltaHash),
    end: states.length,
  }
}

/** Returns the feed's start block. In the simulation it is always finalized from the outset. */
export function firstOf([beginning]: readonly LogRecord[], find: Find): BuiltBlock | undefined {
  const body = beginning && decodeRecord(beginning.bytes).body
  return body?.kind === 'generation' ? find(body.base.hash) : undefined
}

class Judge {
  now: Decided
  readonly wholeAt = new Map<string, number>()
  readonly #find: Find
  /** The feed's most recent base block. */
  #first: BuiltBlock
  #whole = new Set<BuiltBlock>()
  readonly #producers = new Map<string, Producer>()
  #leader: string | undefined
  #top: number
  #cluster: string | undefined
  #agree = 1
  /** True if a fence has invalidated the head's frame. */
  #isVoid = false
  /** For each valid complete frame, its delta hash and the execution clients that produced the same delta. */
  readonly #deltas = new Map<BuiltBlock, { readonly hash: string; readonly clients: Set<unknown> }>()
  #dispute: { readonly block: BuiltBlock; readonly by: string } | undefined
  readonly #fenced = new Map<string, number>()

  constructor(find: Find, first: BuiltBlock) {
    this.now = { head: first, safe: first, finalized: first }
    this.#find = find
    this.#first = first
    this.#top = first.number
    this.#whole.add(first)
  }

  take(position: number, record: FeedRecord): void {
    this.#cluster ??= record.cluster
    if (record.cluster !== this.#cluster || this.#fenced.has(record.producer)) return
    if (position === 0 && record.body.kind === 'generation') this.#agree = record.body.settings.agree
    const producer = this.#producerOf(record)
    if (producer === undefined) return
    producer.lastPosition = position
    const { body } = record
    if (body.kind === 'headEvent') {
      producer.event = { event: body, position }
      for (const said of body.checked) this.#compare(record.producer, said)
      this.#changing(record.producer, () => {
        for (const { block } of body.checked)
          this.#deltas.get(this.#block(block.hash))?.clients.add(body.client)
      })
    } else if (body.kind === 'fence') {
      this.#fence(body)
    } else if (body.kind === 'beat') {
      producer.serving = body.phase === 'serving'
      producer.beats.push(position)
      if (producer.event !== undefined) this.#judge(record.producer, producer.event.event)
    } else if (body.kind === 'rebase') {
      this.#restart(record.producer, body)
    } else if (body.kind === 'framePart') {
      const { index, count, frameDigest: digest } = body
      const isNext = index === 0 || (producer.parts?.digest === digest && producer.parts.heard === index)
      producer.parts = isNext ? { digest, heard: index + 1 } : undefined
      if (index === 0 || producer.parts?.heard === count) this.#compare(record.producer, body)
      if (producer.parts?.heard !== count) return
      const key = body.block.hash + body.deltaHash
      if (!this.wholeAt.has(key)) this.wholeAt.set(key, position)
      this.#complete(this.#block(body.block.hash), body.deltaHash)
    }
  }

  #producerOf({ producer: id, epoch, incarnation }: FeedRecord): Producer | undefined {
    const known = this.#producers.get(id)
    if (known !== undefined && epoch === known.epoch)
      return incarnation === known.incarnation ? known : undefined
    if (known !== undefined && epoch < known.epoch) return undefined
    if (known !== undefined) return Object.assign(known, { epoch, incarnation, parts: undefined })
    const fresh = {
      ...{ epoch, incarnation, event: undefined, serving: false },
      ...{ beats: [], lastPosition: 0, parts: undefined },
    }
    this.#producers.set(id, fresh)
    return fresh
  }

  /**
   * Restarts the feed after a gap, provided that the rebase continues from the head and no other master is
   * serving.
   */
  #restart(id: string, rebase: Rebase): void {
    const { after, base, living } = rebase
    const { head, safe, finalized } = this.now
    if (after.hash !== head.hash || base.number <= this.#top || this.#othersServe(id)) return
    if (this.#dispute !== undefined || !this.#isAgreed(id, rebase)) return
    const first = this.#block(base.hash)
    const mark = (ref: BlockRef | undefined, before: BuiltBlock): BuiltBlock => {
      const theirs = ref && (ref.number < base.number ? this.#block(ref.hash) : first)
      return theirs !== undefined && theirs.number > before.number ? theirs : before
    }
    const final = mark(living.finalized, finalized)
    const safeNow = mark(living.safe, safe)
    this.now = { head: first, finalized: final, safe: safeNow.number > final.number ? safeNow : final }
    this.#first = first
    this.#whole = new Set([first])
    this.#deltas.clear()
    this.wholeAt.clear()
    this.#isVoid = false
    this.#top = base.number
    this.#leader = undefined
    for (const producer of this.#producers.values())
      Object.assign(producer, { event: undefined, parts: undefined })
  }

  #othersServe(id: string): boolean {
    const all = [...this.#producers]
    const others = all.filter(
      ([other, { serving, lastPosition }]) =>
        other !== id &&
        serving &&
        !all.some(
          ([third, { beats }]) => third !== other && beats.filter((at) => at > lastPosition).length >= 3,
        ),
    )
    return others.length >= this.#agree
  }

  #isAgreed(id: string, rebase: Rebase): boolean {
    Object.assign(this.#producers.get(id) as Producer, { rebase })
    const same = [...this.#producers.values()]
      .map((producer) => producer.rebase)
      .filter((each) => each?.after.hash === rebase.after.hash && each.base.hash === rebase.base.hash)
    return new Set(same.map((each) => each?.client)).size >= this.#agree
  }

  #compare(by: string, said: Checked): void {
    const block = this.#block(said.block.hash)
    if ((this.#deltas.get(block)?.hash ?? said.deltaHash) !== said.deltaHash) this.#dispute ??= { block, by }
  }

  /** Applies a fence. Only canonical blocks below the fenced range keep their frames. */
  #fence({ master, from }: Fence): void {
    if ((this.#fenced.get(master) ?? Number.POSITIVE_INFINITY) <= from) return
    this.#fenced.set(master, from)
    const kept = Math.max(from - 1, this.now.finalized.number, this.#first.number)
    for (const block of this.#whole) {
      if (block.number <= kept && isOn(this.now.head, block)) continue
      this.#whole.delete(block)
      this.#deltas.delete(block)
    }
    if (this.#dispute && (this.#dispute.by === master || !this.#whole.has(this.#dispute.block)))
      this.#dispute = undefined
    this.#isVoid ||= !this.#whole.has(this.now.head)
    this.wholeAt.clear()
    this.#producers.delete(master)
    for (const producer of this.#producers.values())
      Object.assign(producer, { event: undefined, parts: undefined })
  }

  #complete(block: BuiltBlock, deltaHash: string): void {
    if (this.#whole.has(block) || this.#dispute !== undefined) return
    this.#changing(undefined, () => {
      this.#whole.add(block)
      this.#deltas.set(block, { hash: deltaHash, clients: new Set() })
    })
  }

  /**
   * Applies a change to frames or votes, then evaluates the head events that were pending and that of
   * producer `fresh`.
   */
  #changing(fresh: string | undefined, change: () => void): void {
    const waited = [...this.#producers]
      .flatMap(([id, { event }]) => (event === undefined ? [] : [{ id, ...event }]))
      .filter(({ id, event }) => id === fresh || !this.#isWhole(this.#block(event.head.hash)))
      .toSorted((a, b) => a.position - b.position)
    change()
    for (const { id, event } of waited) this.#judge(id, event)
  }

  #lacksVotes(block: BuiltBlock): boolean {
    return this.#agree > 1 && (this.#deltas.get(block)?.clients.size ?? 0) < this.#agree
  }

  #isWhole(block: BuiltBlock): boolean {
    for (let at = block; at !== this.#first; at = at.parent)
      if (!this.#whole.has(at) || this.#lacksVotes(at) || at.parent === undefined) return false
    return true
  }

  #judge(id: string, event: HeadEvent): void {
    const named = this.#block(event.head.hash)
    if (!this.#isWhole(named) || this.#dispute !== undefined) return
    if (this.#isVoid && named.number < this.now.head.number) return
    const { finalized } = this.now
    const isKnown = isOn(this.now.head, named)
    if (!isKnown && !(isOn(named, finalized) && isOn(named, this.#first))) return // rule 1
    let { head } = this.now
    if (this.#isVoid || (!isKnown && this.#moves(id, event, named))) {
      this.#isVoid = false
      head = named
      this.#leader = id
      this.#top = Math.max(this.#top, named.number)
    }
    this.#mark(event, head)
  }

  #moves(id: string, event: HeadEvent, named: BuiltBlock): boolean {
    const { head, finalized } = this.now
    if (isOn(named, head)) return true // rule 3
    const theirs = event.finalized && this.#block(event.finalized.hash)
    if (
      theirs !== undefined &&
      theirs.number > finalized.number &&
      !isOn(head, theirs) &&
      isOn(named, theirs)
    )
      return true // 4a
    return (
      id === this.#leader || // 4b
      (named.number > head.number && this.#isGone()) || // 4c
      named.number >= this.#top + 2 // 4d
    )
  }

  #isGone(): boolean {
    const leader = this.#leader === undefined ? undefined : this.#producers.get(this.#leader)
    if (leader === undefined || !leader.serving) return true
    return [...this.#producers.values()].some(
      (other) => other !== leader && other.beats.filter((at) => at > leader.lastPosition).length >= 3,
    )
  }

  #mark(event: HeadEvent, head: BuiltBlock): void {
    let { safe, finalized } = this.now
    const onChain = (ref: HeadEvent['safe']): BuiltBlock | undefined => {
      const block = ref && this.#block(ref.hash)
      return block !== undefined && isOn(head, block) ? block : undefined
    }
    const theirFinal = onChain(event.finalized)
    if (theirFinal !== undefined && theirFinal.number > finalized.number) finalized = theirFinal
    const theirSafe = onChain(event.safe)
    if (!isOn(head, safe)) safe = theirSafe ?? finalized
    else if (theirSafe !== undefined && theirSafe.number > safe.number) safe = theirSafe
    if (safe.number < finalized.number) safe = finalized
    const { now } = this
    if (head !== now.head || safe !== now.safe || finalized !== now.finalized)
      this.now = { head, safe, finalized }
  }

  #block(hash: string): BuiltBlock {
    const block = this.#find(hash)
    assert(block !== undefined, 'masters must refer only to simulated blocks')
    return block
  }
}

/** Reports whether `block` is on the chain that ends in `tip`. */
export function isOn(tip: BuiltBlock, block: BuiltBlock): boolean {
  return ancestorAt(tip, block.number) === block
}
