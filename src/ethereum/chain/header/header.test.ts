import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { fromHex, toHex } from '#base/lib/bytes.ts'
import { Fault, faultCode } from '#base/lib/fault.ts'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { headerFromJson } from './header-json.ts'
import {
  headerFromFields,
  headerFromRlp,
  type HeaderFields,
  knownHeaderFromRlp,
  timestampIn,
} from './header-rlp.ts'
import { decodeRlp, encodeRlp, type RlpItem } from '#ethereum/chain/codec/rlp.ts'
import { ommersHash } from '#ethereum/chain/block/roots.ts'
import { EMPTY_TRIE_ROOT } from '#ethereum/chain/trie/trie-root.ts'

/** Mainnet's first block. */
const MAINNET: HeaderFields = {
  parentHash: `0x${'00'.repeat(32)}` as BlockHash,
  ommersHash: fromHex('0x1dcc4de8dec75d7aab85b567b6ccd41ad312451b948a7413f0a142fd40d49347'),
  beneficiary: new Uint8Array(20),
  stateRoot: fromHex('0xd7f8974fb5ac78d9ac099b9ad5018bedc2ce0a72dad1827a1709da30580f0544'),
  transactionsRoot: fromHex(EMPTY_TRIE_ROOT),
  receiptsRoot: fromHex(EMPTY_TRIE_ROOT),
  logsBloom: new Uint8Array(256),
  difficulty: 17_179_869_184n,
  number: 0,
  gasLimit: 5_000n,
  gasUsed: 0n,
  timestamp: 0,
  extraData: fromHex('0x11bbe8db4e347b4e8c937c1c8370e4b5ed33adb3db69cbdb7a38e1e50b1b82fa'),
  mixHash: new Uint8Array(32),
  nonce: fromHex('0x0000000000000042'),
}
const MAINNET_HASH: string = '0xd4e56740f876aef8c010b86a40d5f56745a118d0906a34e69aec8c0db1cb8fa3'

const LATER = {
  baseFeePerGas: 7n,
  withdrawalsRoot: fromHex(EMPTY_TRIE_ROOT),
  blobGasUsed: 0n,
  excessBlobGas: 131_072n,
  parentBeaconBlockRoot: new Uint8Array(32).fill(1),
  requestsHash: new Uint8Array(32).fill(2),
  blockAccessListHash: new Uint8Array(32).fill(3),
  slotNumber: 12n,
} as const

/** In the form of eth_getBlockByHash. */
function asJson(fields: HeaderFields, hash: string): Record<string, unknown> {
  const names: Record<string, string> = { ommersHash: 'sha3Uncles', beneficiary: 'miner' }
  const hexOf = (value: Uint8Array | string | number | bigint): string => {
    if (value instanceof Uint8Array) return toHex(value)
    return typeof value === 'string' ? value : `0x${value.toString(16)}`
  }
  const entries = Object.entries(fields).map(([name, value]) => [names[name] ?? name, hexOf(value)])
  return { ...Object.fromEntries(entries), hash, size: '0x21c', transactions: [], uncles: [] }
}

const rejectedAs = (code: string) => (error: unknown) => faultCode(error) === code

test('timestampIn finds the timestamp for any length of the preceding fields', () => {
  for (const timestamp of [0, 1, 127, 128, 255, 256, 1_700_000_000, 2 ** 40])
    for (const more of [
      {},
      { gasLimit: 2n ** 63n, gasUsed: 127n, number: 2 ** 50, difficulty: 2n ** 200n },
    ]) {
      const { rlp } = headerFromFields({ ...MAINNET, ...more, timestamp })
      assert.equal(timestampIn(rlp), timestamp)
    }
})

test('headerFromFields reproduces the mainnet genesis hash', () => {
  assert.equal(headerFromFields(MAINNET).hash, MAINNET_HASH)
  assert.deepEqual(ommersHash([]), MAINNET.ommersHash)
})

test('headers of every fork round-trip through RLP and JSON', () => {
  const names = Object.keys(LATER) as (keyof typeof LATER)[]
  for (let count = 0; count <= names.length; count++) {
    const fields = {
      ...MAINNET,
      ...Object.fromEntries(names.slice(0, count).map((name) => [name, LATER[name]])),
    }
    const header = headerFromFields(fields)
    const { hash, rlp, ...read } = headerFromRlp(header.rlp)
    assert.deepEqual(read, fields)
    assert.equal(hash, header.hash)
    assert.deepEqual(headerFromJson(asJson(fields, hash)), header)
    assert.equal(count === 0, hash === MAINNET_HASH)
    assert.equal(rlp.length, header.rlp.length)
  }
})

test('headerFromFields rejects a gap in the optional fields', () => {
  assert.throws(() => headerFromFields({ ...MAINNET, blobGasUsed: 0n }), rejectedAs('chain/malformed'))
})

test('headerFromJson rejects a hash mismatch and lists the unknown fields', () => {
  const json = { ...asJson(MAINNET, MAINNET_HASH), gasUsed: '0x1', l1BlockNumber: '0x2', sendRoot: '0x' }
  assert.throws(
    () => headerFromJson(json),
    (error) =>
      error instanceof Fault &&
      error.code === 'chain/header-mismatch' &&
      /\(l1BlockNumber, sendRoot\)/.test(error.message),
  )
  assert.throws(
    () => headerFromJson(asJson(MAINNET, MAINNET_HASH.replace('d4', 'd5'))),
    rejectedAs('chain/header-mismatch'),
  )
})

test('headerFromJson rejects malformed JSON and names the field', () => {
  const wrong: Record<string, unknown> = {
    number: null, gasLimit: '21000g', difficulty: `0x${'f'.repeat(65)}`, timestamp: '0x20000000000000', logsBloom: '0x00', miner: '0x1',
    parentHash: undefined, gasUsed: -1, nonce: {},
  } // biome-ignore format: one table
  for (const [field, value] of Object.entries(wrong)) {
    assert.throws(
      () => headerFromJson({ ...asJson(MAINNET, MAINNET_HASH), [field]: value }),
      (error) =>
        error instanceof Fault && error.code === 'chain/malformed' && error.detail['field'] === field,
      field,
    )
  }
  for (const value of [null, [], 'block', 7])
    assert.throws(() => headerFromJson(value), rejectedAs('chain/malformed'))
})

test('headerFromRlp rejects malformed headers', () => {
  const list = decodeRlp(headerFromFields({ ...MAINNET, ...LATER }).rlp) as RlpItem[]
  const wrong: RlpItem[] = [
    list.slice(0, 12),
    list.with(0, new Uint8Array(31)),
    list.with(8, new Uint8Array(8).fill(255)),
    list.with(12, new Uint8Array(102_401)),
    new Uint8Array(60),
  ]
  for (const item of wrong) assert.throws(() => headerFromRlp(encodeRlp(item)), rejectedAs('chain/malformed'))
})

test('headerFromRlp keeps a header of unknown layout, which knownHeaderFromRlp rejects', () => {
  const known = headerFromFields({ ...MAINNET, ...LATER })
  const list = decodeRlp(known.rlp) as RlpItem[]
  assert.equal(known.hasUnknownFields, undefined)
  for (const item of [
    list.slice(0, 14),
    [...list, new Uint8Array(0)],
    list.with(6, new Uint8Array(0)),
    list.with(14, new Uint8Array(65)),
    list.with(15, [list[15] as RlpItem]),
    list.with(17, new Uint8Array(9).fill(1)),
  ]) {
    const rlp = encodeRlp(item)
    const { hasUnknownFields, stateRoot, ...header } = headerFromRlp(rlp)
    assert.deepEqual([hasUnknownFields, stateRoot, header.rlp], [true, known.stateRoot, rlp])
    assert.throws(() => knownHeaderFromRlp(rlp), rejectedAs('chain/malformed'))
  }
})
