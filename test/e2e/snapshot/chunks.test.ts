import assert from 'node:assert/strict'
import test from 'node:test'
import { compareBytes, concatBytes, equalBytes, toHex } from '#base/lib/bytes.ts'
import { createPrng, type Prng } from '#base/lib/prng.ts'
import { checksum } from '#base/io/node/checksum/crc32c.ts'
import type { Row } from '#base/io/storage/key-value.ts'
import type { ObjectFiles } from '#base/io/storage/object-store.ts'
import { writeLayers } from '#cluster/snapshot/create/layers.ts'
import { kindOf } from '#store/chunks/keys.ts'
import { createLookup } from '#store/chunks/lookup.ts'
import { bytesOf, type Manifest, type Run } from '#store/chunks/manifest.ts'
import type { SortedRows } from '#store/chunks/sorted-rows.ts'
import { walkLayeredStore } from './layered-store-walk.ts'
import { memoryRepository } from './memory-objects.ts'

/** Generates rows with keys of all three lengths and long common prefixes. */
function randomRows(prng: Prng, count: number): Row[] {
  const rows = new Map<string, Row>()
  while (rows.size < count) {
    const owner = new Uint8Array(32).with(prng.pick([0, 31]), prng.between(0, 40))
    const key = concatBytes(owner, prng.bytes(prng.pick([0, 1, 32, 32])))
    rows.set(toHex(key), {
      key,
      value: prng.bytes(count > 100 && prng.chance(0.002) ? 20_000 : prng.between(1, 140)),
    })
  }
  return [...rows.values()].sort((a, b) => compareBytes(a.key, b.key))
}

test('layers return the last written state, by key and as a stream, and stay below half the size of the base', async () => {
  const prng = createPrng(1)
  const { repository, chunks } = memoryRepository(300_000)
  let rows = randomRows(prng, 5_000)
  let layers: readonly Run[] = []
  const depths: number[] = []
  for (const share of [0, 0.1, 0.02, 0.004, 0.001, 0.1, 0.9]) {
    rows = rows.map((row) => (prng.chance(share) ? { ...row, value: prng.bytes(prng.pick([0, 200])) } : row))
    const present = rows.filter(({ value }) => value.length > 0)
    layers = await writeLayers([present], layers, { repository, base: repository, step: async () => {} })
    const read = chunks()((await repository.publish({ layers } as Manifest)).id)
    assert.ok(rows.every(({ key, value }) => equalBytes(read(key) as Uint8Array, value)))
    assert.deepEqual(await collect(repository.state(layers)), present)
    assert.ok(bytesOf(layers.slice(1).flat()) <= bytesOf(layers[0] as Run) / 2)
    depths.push(layers.length)
  }
  assert.deepEqual(depths, [1, 2, 3, 4, 4, 2, 1])
})

test('a lookup of an account or a slot reads only pages that lie within one page of the disk', async () => {
  const prng = createPrng(3)
  const rows = randomRows(prng, 20_000).map(({ key }) => ({
    key,
    value: prng.bytes(
      kindOf(key) === 'code' && prng.chance(0.05) ? prng.between(1, 12_000) : prng.between(1, 64),
    ),
  }))
  const { repository, objects } = memoryRepository(300_000)
  const layers = [await repository.writeRun([rows], 'none')]
  const read: ObjectFiles['read'] = (name, offset, into) => {
    assert.ok((offset % 4_096) + into.length <= 4_096, `${into.length} bytes at ${offset}`)
    return objects.read(name, offset, into)
  }
  const lookUp = createLookup(layers, { locations: [{ ...objects, read }], checksum, onMissing: assert.fail })
  for (const { key, value } of rows) if (kindOf(key) !== 'code') assert.deepEqual(lookUp(key), value)
})

test('any changed byte of a chunk or manifest fails its hash check, and a lookup then misses instead of returning wrong data', async () => {
  const { repository, chunks, all, wanted } = memoryRepository(2_300)
  const rows = randomRows(createPrng(2), 28)
  const { id } = await repository.publish({
    layers: [await repository.writeRun([rows], 'filters')],
  } as never)
  for (const [name, { content }] of all)
    for (const [at, byte] of content.entries()) {
      content[at] = byte ^ (1 << (at % 8))
      const whole = repository.manifest(id).then(({ layers }) => collect(repository.state(layers)))
      await assert.rejects(whole, { code: 'snapshot/damaged' })
      const read = chunks()(id)
      assert.ok(rows.every(({ key, value }) => equalBytes(read(key) ?? value, value)))
      const isPadding =
        byte === 0 && content.subarray(at + 1, at + 2_048 - (at % 2_048)).every((one) => one === 0)
      assert.ok(wanted.delete(name) || isPadding, `byte ${at} of ${name} is noticed`)
      content[at] = byte
    }
})

test('a local layer on top of snapshots equals a flat store', async () => {
  let missed = 0
  for (let seed = 1; seed <= 6; seed++) {
    const { rebases, sweeps, missing } = await walkLayeredStore(seed, 1_000)
    assert.ok(rebases > 3 && sweeps > 3, `seed ${seed} rebases and sweeps`)
    missed += missing
  }
  assert.ok(missed > 0, 'some slots must be read before a clearing that the base snapshot includes')
})

async function collect(stream: SortedRows): Promise<Row[]> {
  const all: Row[] = []
  for await (const rows of stream) all.push(...rows)
  return all
}
