import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import test from 'node:test'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import { toHex } from '#base/lib/bytes.ts'
import { createMemoryRecordLog } from '#base/io/testing/memory-record-log.ts'
import { createFeedMachine } from '#cluster/feed/fork-choice/machine.ts'
import type { Generation, RecordBody } from '#cluster/feed/records/records.ts'
import { CompleteFrames } from '#cluster/feed/records/complete-frames.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import { stored } from '#store/testing/stored.ts'
import { encodeFrame, splitFrame } from '#cluster/feed/codec/frame.ts'
import { decodeRecord, encodeRecord } from '#cluster/feed/codec/record.ts'
import type { FeedFrame } from '#master/execute/messages.ts'
import { createFrameReader } from './feed-frames.ts'
import { FeedIndex } from './feed-index.ts'
import { OlderFrames } from './older-frames.ts'

/** A feed that indexes each record as it is appended. */
class Feed {
  readonly chain = createChainBuilder()
  readonly log = createMemoryRecordLog()
  readonly index = new FeedIndex()
  readonly base = refOf(this.chain.genesis.header)
  readonly #frames = createFrameReader(this.log.read)
  readonly #machine = createFeedMachine()
  readonly #whole = new CompleteFrames()
  #sequence = 0

  async begin(): Promise<void> {
    const { header, config } = this.chain.genesis
    const stateRoot = toHex(header.stateRoot)
    await this.append('m1', {
      kind: 'generation',
      chainId: config.chainId,
      genesisHash: header.hash,
      generation: 1,
      base: this.base,
      baseHeader: header.rlp,
      baseStateRoot: stateRoot,
      settings: {},
    })
  }
  async append(producer: string, body: RecordBody): Promise<void> {
    this.#sequence++
    const incarnation = { epoch: 1, incarnation: 1n, sequence: this.#sequence }
    const envelope = { schema: 2, cluster: 'test', producer, ...incarnation }
    const [position] = await this.log.append([encodeRecord({ ...envelope, body })])
    assert.ok(position !== undefined)
    const record = decodeRecord(encodeRecord({ ...envelope, body }))
    const effects = this.#machine.step(position, record)
    this.#whole.step(record)
    const heads = this.#machine.heads()
    assert.ok(heads)
    this.#whole.setHeads(heads)
    this.index.add(position, record, effects, heads, this.#whole.settledNumber())
  }
  /** Publishes a frame from both masters, with their parts interleaved. */
  async publish(frame: Frame, partBytes = 900_000): Promise<void> {
    const parts = partsOf(frame, partBytes)
    for (const part of parts) {
      await this.append('m1', part)
      await this.append('m2', part)
    }
  }
  head(frame: Frame, finalized?: Frame): Promise<void> {
    const marks = finalized && { finalized: refOf(finalized.block.header) }
    return this.append('m1', { kind: 'headEvent', head: refOf(frame.block.header), ...marks })
  }
  /** Opens a search for a master whose index begins at block `oldest`. */
  older(oldest: number, limits: ConstructorParameters<typeof OlderFrames>[2]) {
    const view = {
      base: () => ({ base: this.base }),
      heads: () => this.#machine.heads(),
      index: { oldest: () => oldest },
    } as unknown as ConstructorParameters<typeof OlderFrames>[1]
    const searches = { count: 0 }
    const bounds = () => (searches.count++, this.log.bounds())
    const older = new OlderFrames({ read: this.log.read, bounds }, view, limits)
    const hashOf = async (number: number) => {
      const position = await older.positionOf(number, new AbortController().signal)
      return position === undefined ? undefined : ((await this.#frames.at(position))?.block.hash ?? 'broken')
    }
    return { hashOf, searches }
  }
  async above(from: { number: number; hash: string }, count = 10_000): Promise<FeedFrame[]> {
    const found: FeedFrame[] = []
    for (const position of this.index.above(from as never, count)) {
      const frame = await this.#frames.at(position)
      assert.ok(frame)
      found.push(frame)
    }
    return found
  }
}

function partsOf(frame: Frame, partBytes: number) {
  const { header } = frame.block
  const named = { block: refOf(header), parent: header.parentHash, deltaHash: toHex(frame.deltaHash) }
  return splitFrame({ ...named, level: frame.level, bytes: encodeFrame(frame, stored) }, partBytes)
}

const numbers = (frames: readonly FeedFrame[]): number[] => frames.map(({ block }) => block.number)

test('FeedIndex finds the frames above a block in order, and they are reassembled from their parts', async () => {
  const feed = new Feed()
  await feed.begin()
  const frames: Frame[] = []
  for (let i = 0; i < 5; i++) {
    const frame = feed.chain.next()
    frames.push(frame)
    await feed.publish(frame, i % 2 === 0 ? 100 : 900_000)
  }
  assert.deepEqual(await feed.above(feed.base), [], 'no head has been named')
  await feed.head(frames[4] as Frame)
  const found = await feed.above(feed.base)
  assert.deepEqual(numbers(found), [1, 2, 3, 4, 5])
  for (const [i, { bytes }] of found.entries())
    assert.deepEqual(bytes, encodeFrame(frames[i] as Frame, stored))
  assert.deepEqual(numbers(await feed.above(refOf((frames[2] as Frame).block.header), 1)), [4])
  assert.deepEqual(await feed.above(refOf((frames[4] as Frame).block.header)), [])
})

test('FeedIndex returns only canonical frames, and none above a block of another branch', async () => {
  const feed = new Feed()
  await feed.begin()
  const one = feed.chain.next()
  const old = feed.chain.next({ parent: one, extra: 'old' })
  const two = feed.chain.next({ parent: one, extra: 'new' })
  const three = feed.chain.next({ parent: two })
  for (const frame of [one, old]) await feed.publish(frame)
  await feed.head(old)
  for (const frame of [two, three]) await feed.publish(frame)
  await feed.head(three)
  assert.deepEqual(numbers(await feed.above(refOf(one.block.header))), [2, 3])
  assert.deepEqual(await feed.above(refOf(old.block.header)), [])
  assert.equal((await feed.above(feed.base))[1]?.block.hash, two.block.header.hash)
})

test('FeedIndex returns the positions of finalized blocks, followed by those that can still reorg', async () => {
  const feed = new Feed()
  await feed.begin()
  const frames: Frame[] = []
  for (let i = 0; i < 1_300; i++) {
    const frame = feed.chain.next()
    frames.push(frame)
    for (const part of partsOf(frame, 900_000)) await feed.append('m1', part)
    if (i % 50 === 49) await feed.head(frame, frames[i - 20])
  }
  assert.ok(feed.index.settledTo() > 700)
  const found = await feed.above(refOf((frames[9] as Frame).block.header))
  assert.deepEqual(
    found.map(({ block }) => block.hash),
    frames.slice(10).map(({ block }) => block.header.hash),
  )
  assert.deepEqual(numbers(await feed.above(refOf((frames[1_290] as Frame).block.header), 2)), [1_292, 1_293])
})

test('OlderFrames finds every canonical frame that the feed retains, however few the index has', async () => {
  const feed = new Feed()
  await feed.begin()
  const chain: Frame[] = []
  let fifthAt = 0
  while (chain.length < 12) {
    const parent = chain.at(-1) ?? feed.chain.genesis
    const one = feed.chain.next({ parent })
    const two = feed.chain.next({ parent: one })
    if (chain.length === 4) fifthAt = (await feed.log.bounds()).next
    chain.push(one, two)
    // Siblings on both sides, a frame that is never completed, and a child before its parent.
    await feed.publish(feed.chain.next({ parent, extra: 'before' }))
    await feed.append('m1', partsOf(one, 100)[0] as RecordBody)
    await feed.publish(two)
    await feed.publish(one, 100)
    await feed.publish(feed.chain.next({ parent, extra: 'after' }))
    await feed.head(two)
  }
  const hashes = chain.map(({ block }) => block.header.hash)
  for (const windowRecords of [1, 7, 1_000])
    for (const positionsMax of [4, 1_000]) {
      const { hashOf, searches } = feed.older(11, { windowRecords, positionsMax })
      assert.equal(await hashOf(0), undefined)
      for (let number = 1; number <= 10; number++) assert.equal(await hashOf(number), hashes[number - 1])
      assert.equal(searches.count, Math.ceil(10 / positionsMax))
    }
  await feed.log.trim(fifthAt)
  const { hashOf, searches } = feed.older(11, { windowRecords: 7, positionsMax: 1_000 })
  assert.deepEqual([await hashOf(3), await hashOf(4), await hashOf(5)], [undefined, undefined, hashes[4]])
  assert.equal(searches.count, 1)
})

test('FeedIndex handles 200,000 blocks that are finalized in one step', () => {
  const index = new FeedIndex()
  const ref = (number: number) => ({ number, hash: hash(number) })
  const base = ref(0)
  const generation: Generation = {
    kind: 'generation',
    chainId: 1n,
    genesisHash: base.hash,
    generation: 1,
    base,
    baseHeader: new Uint8Array(),
    baseStateRoot: base.hash,
    settings: {},
  }
  const by = { schema: 2, cluster: 'test', producer: 'm1', epoch: 1, incarnation: 1n, sequence: 1 }
  const here = { head: base, safe: base, finalized: base }
  index.add(0, { ...by, body: generation }, [{ kind: 'adopted', cluster: 'test', generation }], here, 0)
  for (let number = 1; number <= 200_000; number++) {
    const named = { block: ref(number), parent: hash(number - 1), level: 'receipts' } as const
    const frame = { ...named, producer: 'm1', frameDigest: base.hash, deltaHash: base.hash }
    const part = { ...frame, kind: 'framePart', index: 0, count: 1, bytes: new Uint8Array() } as const
    index.add(number, { ...by, body: part }, [{ kind: 'frameComplete', frame }], here, 0)
  }
  const head = ref(200_000)
  const event = { kind: 'headEvent', head, finalized: head } as const
  index.add(200_001, { ...by, body: event }, [], { head, safe: head, finalized: head }, head.number)
  assert.equal(index.settledTo(), 200_000)
  assert.deepEqual(index.above(ref(150_000), 3), [150_001, 150_002, 150_003])
})

function hash(number: number): BlockHash {
  return `0x${number.toString(16).padStart(64, '0')}` as BlockHash
}
