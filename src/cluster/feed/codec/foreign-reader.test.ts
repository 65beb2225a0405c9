/**
 * Reads a recorded frame like third-party software: with the generated types and docs/internals/feed.md, but without
 * Drover's codecs.
 */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import { zstdDecompressSync } from 'node:zlib'
import '#test/support/wasm.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import {
  DeltaSectionSchema,
  FrameSchema,
  type Section,
  TransactionsSectionSchema,
} from './gen/drover/feed/v1/feed_pb.js'
import { fromBinary } from './protobuf.ts'

const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex')

function open(section: Section | undefined): Uint8Array {
  assert.ok(section)
  assert.equal(section.codec, 'zstd')
  const raw = zstdDecompressSync(section.data)
  assert.equal(raw.length, section.rawLength)
  assert.equal(hex(keccak256(raw)), hex(section.digest))
  return raw
}

test('a recorded schema 2 frame can be decoded with only the generated types', () => {
  const frame = fromBinary(FrameSchema, readFileSync(join(import.meta.dirname, 'testdata', 'frame-v2.bin')))
  const transactions = fromBinary(TransactionsSectionSchema, open(frame.transactions))
  const delta = fromBinary(DeltaSectionSchema, open(frame.delta))

  assert.equal(
    hex(keccak256(frame.header)),
    '80ff4bcc419824bd390db2036cec7e10036fb2076e16e77811153b6c073101fb',
  )
  assert.equal(hex(frame.deltaHash), '9dbe550ce8e30167009ebd412a8ed8be19a0241a3fc313b1fbeb446c7efd199f')
  assert.equal(frame.sendersClaimed, true)
  const [length = 0] = transactions.lengths
  assert.equal(hex(keccak256(transactions.raw.subarray(0, length))), hex(transactions.hashes.subarray(0, 32)))
  assert.equal(hex(transactions.senders), `${'aa'.repeat(19)}09`)
  assert.equal(hex(delta.accountAddresses), `${'aa'.repeat(19)}01${'aa'.repeat(19)}02`)
  assert.deepEqual([...delta.accountExists], [1, 0])
  assert.equal(hex(delta.slotValues), '02'.padStart(64, '0'))
  assert.equal(frame.withdrawals?.amounts[0], 3n)

  // The delta's hash, by the layout in docs/internals/feed.md §3.
  const u32 = (...values: number[]): Buffer =>
    Buffer.concat(values.map((value) => Buffer.from([value >>> 24, value >>> 16, value >>> 8, value])))
  const parts = [
    Buffer.from('drover/delta/2'),
    u32(2, 1, 0, delta.codes.length),
    ...[
      ...[0, 20].map((at) => keccak256(delta.accountAddresses.subarray(at, at + 20))),
      delta.accountExists,
      delta.accountNonces,
      delta.accountBalances,
      delta.accountCodeHashes,
    ],
    ...[
      keccak256(delta.slotAddresses),
      keccak256(delta.slotKeys),
      delta.slotValues,
      delta.cleared,
      delta.codeHashes,
    ],
    u32(...delta.codes.map((code) => code.length)),
    ...delta.codes,
  ]
  assert.equal(hex(keccak256(Buffer.concat(parts))), hex(frame.deltaHash))
})
