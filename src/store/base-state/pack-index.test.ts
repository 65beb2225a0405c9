import assert from 'node:assert/strict'
import { test } from 'node:test'
import { compareBytes, toHex } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { indexPacks, packNumber } from './pack-index.ts'

test('packNumber finds the pack of every key, even if keys are prefixes of each other', () => {
  const prng = createPrng('index')
  const draw = (): Uint8Array => prng.bytes(prng.between(1, 12)).map((byte) => byte % 3)
  for (let round = 0; round < 50; round++) {
    const distinct = new Map(Array.from({ length: 500 }, draw).map((key) => [toHex(key), key]))
    const keys = [...distinct.values()].sort(compareBytes)
    const packs: Uint8Array[][] = []
    while (keys.length > 0) packs.push(keys.splice(0, prng.between(1, 5)))
    const ends = packs.map((pack) => ({ first: pack[0] as Uint8Array, last: pack.at(-1) as Uint8Array }))
    const kv = memoryKeyValue()
    kv.write((tx) => {
      indexPacks(tx, 0, ends.slice(0, round))
      indexPacks(tx, round, ends.slice(round))
    })
    const tx = kv.read()
    packs.forEach((pack, number) => pack.forEach((key) => assert.equal(packNumber(tx, key), number)))
    assert.equal(packNumber(tx, Uint8Array.of(3)), undefined)
  }
})
