import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import '#test/support/wasm.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { concatBytes, equalBytes, toHex, utf8 } from '#base/lib/bytes.ts'
import { faultCode } from '#base/lib/fault.ts'
import { addLogs, bloomMayContain, logsBloom } from './bloom.ts'
import type { Receipt } from './receipt.ts'
import { decodeReceipt, encodeReceipt } from './receipt-rlp.ts'
import { decodeRlp, encodeRlp, type RlpItem } from '#ethereum/chain/codec/rlp.ts'
import { receiptsRootAndBloom } from '#ethereum/chain/block/roots.ts'
import { orderedTrieRoot } from '#ethereum/chain/trie/trie-root.ts'

const bytes = (length: number): fc.Arbitrary<Uint8Array> =>
  fc.uint8Array({ minLength: length, maxLength: length })
/** With a prototype, because decoded objects have one. */
const record = <T>(fields: { [K in keyof T]: fc.Arbitrary<T[K]> }): fc.Arbitrary<T> =>
  fc.record(fields, { noNullPrototype: true }) as fc.Arbitrary<T>
const log = record({
  address: bytes(20),
  topics: fc.array(bytes(32), { maxLength: 4 }),
  data: fc.uint8Array({ maxLength: 70 }),
})
const receipt: fc.Arbitrary<Receipt> = record({
  type: fc.nat(4),
  outcome: fc.oneof(
    record({ status: fc.constantFrom(0 as const, 1 as const) }),
    record({ stateRoot: bytes(32) }),
  ),
  cumulativeGasUsed: fc.bigInt({ min: 0n, max: 2n ** 64n - 1n }),
  logs: fc.array(log, { maxLength: 4 }),
})

test('receipts round-trip through their consensus encoding', async () => {
  await fc.assert(fc.property(receipt, (made) => assert.deepEqual(decodeReceipt(encodeReceipt(made)), made)))
})

test('receiptsRootAndBloom matches encoding each receipt separately', async () => {
  await fc.assert(
    fc.property(fc.array(receipt, { maxLength: 6 }), (receipts) => {
      const { root, bloom } = receiptsRootAndBloom(receipts)
      assert.ok(equalBytes(root, orderedTrieRoot(receipts.map(encodeReceipt))))
      assert.ok(equalBytes(bloom, logsBloom(receipts.flatMap(({ logs }) => logs))))
    }),
    { numRuns: 50 },
  )
})

test('decodeReceipt rejects malformed receipts', () => {
  const address = new Uint8Array(20)
  const list = decodeRlp(
    encodeReceipt({ type: 0, outcome: { status: 1 }, cumulativeGasUsed: 21_000n, logs: [] }),
  ) as RlpItem[]
  const wrong: Record<string, RlpItem[]> = {
    'a status of 2': list.with(0, Uint8Array.of(2)),
    'a root of 31 bytes': list.with(0, new Uint8Array(31).fill(1)),
    'a bloom of 255 bytes': list.with(2, new Uint8Array(255)),
    'a fifth topic': list.with(3, [
      [address, [1, 2, 3, 4, 5].map(() => new Uint8Array(32)), new Uint8Array(0)],
    ]),
    'a log with a fourth field': list.with(3, [[address, [], new Uint8Array(0), new Uint8Array(0)]]),
    'a fifth field': [...list, new Uint8Array(0)],
  }
  for (const [what, item] of Object.entries(wrong)) {
    assert.throws(
      () => decodeReceipt(encodeRlp(item)),
      (error) => faultCode(error) === 'chain/malformed',
      what,
    )
  }
  const wrapped = concatBytes(Uint8Array.of(0), encodeRlp(list))
  assert.throws(
    () => decodeReceipt(wrapped),
    (error) => faultCode(error) === 'chain/malformed',
    'type 0 in an envelope',
  )
})

const logOf = (address: Uint8Array) => ({ address, topics: [], data: new Uint8Array(0) })

test('a bloom contains every added value and sets three bits for it', async () => {
  await fc.assert(
    fc.property(fc.array(fc.uint8Array({ maxLength: 32 }), { minLength: 1, maxLength: 20 }), (values) => {
      const bloom = new Uint8Array(256)
      const both = new Uint8Array(256)
      addLogs(bloom, values.map(logOf), both)
      assert.ok(values.every((value) => bloomMayContain(bloom, value)))
      const bits = bloom.reduce((sum, byte) => sum + byte.toString(2).replaceAll('0', '').length, 0)
      assert.ok(bits >= 1 && bits <= 3 * values.length)
      assert.ok(equalBytes(both, bloom))
    }),
  )
})

test('the bloom of 100 fixed strings has the known hash', () => {
  const bloom = logsBloom(
    Array.from({ length: 100 }, (_, i) => logOf(utf8(`xxxxxxxxxx data ${i} yyyyyyyyyyyyyy`))),
  )
  assert.equal(toHex(keccak256(bloom)), '0xc8d3ca65cdb4874300a9e39475508f23ed6da09fdbc487f89a2dcf50b09eb263')
})

test('a bloom does not depend on the values that were hashed before', async () => {
  // These share an entry of the cache, and some are prefixes of others.
  const near = fc.tuple(fc.nat(2), fc.constantFrom(2, 3, 20, 32, 33)).map(([first, length]) => {
    const value = new Uint8Array(length).fill(7)
    return length > 2 && first > 0 ? value.fill(first, 0, 1) : value
  })
  await fc.assert(
    fc.property(fc.array(fc.oneof(near, fc.uint8Array({ maxLength: 3 }))), (values) => {
      for (const value of values) {
        const hash = new DataView(keccak256(value).buffer)
        const bits = [0, 2, 4].reduce((all, at) => all | (1n << BigInt(hash.getUint16(at) % 2048)), 0n)
        assert.equal(BigInt(toHex(logsBloom([logOf(value)]))), bits)
      }
    }),
  )
})
