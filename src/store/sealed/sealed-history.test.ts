import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { checksum } from '#base/io/node/checksum/crc32c.ts'
import { installPrebuiltWasm } from '#service/runtime/wasm.ts'
import { faultCode } from '#base/lib/fault.ts'
import { putSealedSegment, rowsOfSegment } from '#cluster/snapshot/repository/history.ts'
import { noCompression } from '#sim/storage/no-compression.ts'
import { openStore } from '#store/open-store.ts'
import { withView } from '#store/store.ts'
import { EAGER_MERGES } from '#store/testing/eager-merges.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { changesOf, type Command, command, FIRST_NUMBER, Model } from '#store/testing/state-model.ts'
import { memoryRepository } from '#test/e2e/snapshot/memory-objects.ts'
import { readSegment } from './read-segment.ts'
import { createChainOpener } from './sealed-history.ts'
import { type Chain, topOf } from './segment.ts'
import { mergedDraft, mergeSegmentRows } from './segment-builder.ts'

installPrebuiltWasm()

const slices = { isOver: () => false, pause: async () => {} }

type Step =
  | Command
  | { kind: 'seal'; blocks: number }
  | { kind: 'merge'; at: number; count: number }
  | { kind: 'pruneRows'; keep: number }

const step: fc.Arbitrary<Step> = fc.oneof(
  { weight: 8, arbitrary: command.filter(({ kind }) => kind !== 'prune') },
  { weight: 2, arbitrary: fc.record({ kind: fc.constant('seal'), blocks: fc.integer({ min: 1, max: 5 }) }) },
  {
    weight: 1,
    arbitrary: fc.record({
      kind: fc.constant('merge'),
      at: fc.nat(2),
      count: fc.integer({ min: 2, max: 4 }),
    }),
  },
  { weight: 2, arbitrary: fc.record({ kind: fc.constant('pruneRows'), keep: fc.nat(2) }) },
)

/** A store that seals its history, beside the model and a twin that does not. */
class Sealing {
  readonly model = new Model()
  readonly files = memoryRepository(300)
  readonly kv = memoryKeyValue()
  readonly twinModel = new Model()
  readonly twin = openStore(memoryKeyValue(), { compress: noCompression })
  store = this.open()
  chain: Chain = []
  hasHashedFrames = false

  constructor() {
    for (const store of [this.store, this.twin])
      store.initialise(this.model.builder.identity, this.model.builder.genesis)
  }

  open() {
    const { objects, wanted } = this.files
    const openChain = createChainOpener({
      locations: [objects],
      checksum,
      onMissing: (name) => wanted.add(name),
    })
    return openStore(this.kv, { compress: noCompression, policy: EAGER_MERGES, openChain })
  }

  get top(): number {
    return this.chain.length > 0 ? topOf(this.chain) : FIRST_NUMBER
  }

  get head(): number {
    return withView(this.store, (view) => view.heads.head.number)
  }

  async run(each: Step): Promise<void> {
    const { model, store, files } = this
    if (each.kind === 'reopen') {
      this.store = this.open()
    } else if (each.kind === 'seal') {
      const last = Math.min(this.head, this.top + each.blocks)
      if (last > this.top) this.publish([...this.chain, await this.seal(store, this.top + 1, last)])
    } else if (each.kind === 'merge') {
      const inputs = this.chain.slice(each.at, each.at + each.count)
      if (inputs.length < 2) return

      const rows = mergeSegmentRows(inputs.map((one) => rowsOfSegment(one, files.repository)))
      const merged = await putSealedSegment(mergedDraft(inputs), rows, { ...files, slices })
      // A store may learn a deleted slot's plain key after it has sealed that slot by its hash.
      if (!this.hasHashedFrames)
        assert.deepEqual(merged, await this.seal(this.twin, merged.first, merged.last.number))
      this.publish(this.chain.toSpliced(each.at, inputs.length, merged))
    } else if (each.kind === 'pruneRows') {
      if (this.chain.length > 0)
        model.commit(store, (writer) => writer.pruneSealedRows(this.top - each.keep, 3))
    } else if (!each.kind.startsWith('undo') || this.head > this.top) {
      this.hasHashedFrames ||= each.kind === 'apply' && !each.hasPreimages
      model.run(store, each)
      this.twinModel.run(this.twin, each)
    }
  }

  async seal(store: typeof this.store, first: number, last: number) {
    const builder = await readSegment(store, { first, last }, slices)
    return putSealedSegment(builder.draft(1), builder.rows(), { ...this.files, slices })
  }

  publish(chain: Chain): void {
    this.chain = chain
    this.model.commit(this.store, (writer) => writer.setSealed({ chain, from: 0 }))
  }

  compare(): void {
    this.model.compare(this.store)
    for (let number = FIRST_NUMBER + 1; number <= this.head; number++) {
      const [ours, twins] = [this.store, this.twin].map((store) =>
        withView(store, (view) => changesOf(view, number)),
      )
      assert.deepEqual(ours, twins, `the changes of block ${number}`)
    }
  }
}

const steps = fc.array(step, { minLength: 10, maxLength: 45, size: 'max' })

test('state and changes match the model before and after sealing, and a merged segment equals a sealed one', async () => {
  const property = fc.asyncProperty(steps, fc.boolean(), async (all, isPlain) => {
    const sealing = new Sealing()
    for (const each of all) {
      await sealing.run(isPlain && each.kind === 'apply' ? { ...each, hasPreimages: true } : each)
      sealing.compare()
    }
  })
  await fc.assert(property, { numRuns: Number(process.env.RUNS ?? 25) })
})

test('a flipped bit in a segment is reported, and never changes a result', async () => {
  const sealing = new Sealing()
  const applied = (await fc.sample(command, { numRuns: 40, seed: 1 })).filter(({ kind }) => kind === 'apply')
  for (const each of [...applied, { kind: 'seal', blocks: 99 }, { kind: 'pruneRows', keep: 0 }] as const)
    await sealing.run(each)

  let reported = 0
  for (const [name, { content }] of sealing.files.all)
    for (let at = 0; at < content.length; at += 1 + (content.length >> 2)) {
      content[at] = Number(content[at]) ^ 1
      sealing.store = sealing.open()
      sealing.files.wanted.clear()
      try {
        sealing.compare()
      } catch (error) {
        assert.equal(faultCode(error), 'history/unavailable', String(error))
        assert.deepEqual([...sealing.files.wanted], [name])
        reported++
      }
      content[at] = Number(content[at]) ^ 1
    }
  assert.ok(reported >= sealing.files.all.size)
})
