import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { ACCOUNT_BYTES } from '#ethereum/chain/state-view.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { bigintTo, utf8 } from '#base/lib/bytes.ts'
import { decodeAccount } from '#store/rows/rows.ts'
import { makeAddress } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { type BaseReader, openBaseStore } from './base.ts'
import { transientAccountKey, transientSlotKey } from './hashed-keys.ts'

const FIRST = `0x${'01'.repeat(32)}` as BlockHash
const OTHER = `0x${'02'.repeat(32)}` as BlockHash
const [ALICE, NOBODY, STRANGER] = [1, 2, 3].map(makeAddress) as [Uint8Array, Uint8Array, Uint8Array]
const KEY = bigintTo(7n, 32)
const CODE = utf8('a code that takes more than one row '.repeat(100))
const ABSENT = new Uint8Array(0)
const HASH = keccak256(CODE)

test('the base store returns inserted values and distinguishes absent keys from missing ones', () => {
  const base = openBaseStore(memoryKeyValue())
  const account = new Uint8Array(ACCOUNT_BYTES).fill(5)
  base.insert(FIRST, [
    { kind: 'account', address: ALICE, account },
    { kind: 'account', address: NOBODY, account: undefined },
    { kind: 'slot', address: ALICE, slot: KEY, value: bigintTo(9n, 32) },
    { kind: 'slot', address: NOBODY, slot: KEY, value: new Uint8Array(32) },
    { kind: 'code', hash: HASH, code: CODE },
  ])
  reading(base.reader(FIRST), (reader) => {
    const out = new Uint8Array(ACCOUNT_BYTES)
    decodeAccount(reader.value(transientAccountKey(ALICE)) as Uint8Array, out)
    assert.deepEqual(out, account)
    assert.deepEqual(reader.value(transientAccountKey(NOBODY)), ABSENT)
    assert.equal(reader.value(transientAccountKey(STRANGER)), undefined)
    assert.deepEqual(reader.value(transientSlotKey(ALICE, KEY)), Uint8Array.of(9))
    assert.deepEqual(reader.value(transientSlotKey(NOBODY, KEY)), ABSENT)
    assert.equal(reader.value(transientSlotKey(STRANGER, KEY)), undefined)
    assert.deepEqual(reader.code(HASH), CODE)
    assert.equal(reader.code(KEY), undefined)
  })
})

test('the base store ignores rows of another start block and drops them on the next insert', () => {
  const base = openBaseStore(memoryKeyValue())
  base.insert(OTHER, [{ kind: 'account', address: ALICE, account: undefined }])
  reading(base.reader(FIRST), (reader) => assert.equal(reader.value(transientAccountKey(ALICE)), undefined))
  base.insert(FIRST, [{ kind: 'account', address: NOBODY, account: undefined }])
  reading(base.reader(FIRST), (reader) => {
    assert.equal(reader.value(transientAccountKey(ALICE)), undefined)
    assert.deepEqual(reader.value(transientAccountKey(NOBODY)), ABSENT)
  })
})

function reading(reader: BaseReader, read: (reader: BaseReader) => void): void {
  try {
    read(reader)
  } finally {
    reader.release()
  }
}
