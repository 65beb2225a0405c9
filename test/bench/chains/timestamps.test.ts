import assert from 'node:assert/strict'
import test from 'node:test'
import type { Header } from '#ethereum/chain/header/header.ts'
import { headerFromFields, headerFromRlp } from '#ethereum/chain/header/header-rlp.ts'
import { fromHex, toHex } from '#base/lib/bytes.ts'
import '#test/support/wasm.ts'
import { firstHeader } from '#test/bench/m1/blocks.ts'
import { Timestamps } from './timestamps.ts'

const START = 1_800_000_000

/** Returns eleven headers that are twelve seconds apart, and their rewriting to blocks of 200 ms. */
function rewriteChain(): { originals: Header[]; timestamps: Timestamps } {
  let parent = headerFromFields(firstHeader())
  const originals = Array.from({ length: 11 }, (_, i) => {
    const timestamp = START - 1_000 + 12 * i
    parent = headerFromFields({ ...parent, parentHash: parent.hash, number: parent.number + 1, timestamp })
    return parent
  })
  const raw = originals.map(({ rlp }) => toHex(rlp))
  return { originals, timestamps: new Timestamps(raw, { firstMs: 1_000 * START, blockMs: 200 }) }
}

test('Timestamps rewrites raw headers into a chain with five blocks to a timestamp', () => {
  const { originals, timestamps } = rewriteChain()

  const headers = originals.map(({ rlp }) => headerFromRlp(fromHex(timestamps.fromGeth(toHex(rlp)))))

  const hashes = headers.map(({ hash }) => hash)
  assert.deepEqual(
    headers.map(({ timestamp }) => timestamp - START),
    [0, 0, 0, 0, 0, 1, 1, 1, 1, 1, 2],
  )
  assert.deepEqual(
    headers.map(({ parentHash }) => parentHash),
    [originals[0]?.parentHash, ...hashes.slice(0, -1)],
  )
  assert.deepEqual(
    timestamps.toGeth(hashes),
    originals.map(({ hash }) => hash),
  )
})

test('Timestamps rewrites the block of a nested log, and leaves other hashes alone', () => {
  const { originals, timestamps } = rewriteChain()
  const { hash } = originals[5] as Header
  const receiptsOf = (blockHash: string, time: number) => [
    { blockHash, logs: [{ blockHash, blockTimestamp: `0x${time.toString(16)}`, topics: [hash] }] },
  ]

  assert.deepEqual(timestamps.fromGeth(receiptsOf(hash, 1)), receiptsOf(timestamps.hashOf(hash), START + 1))
})
