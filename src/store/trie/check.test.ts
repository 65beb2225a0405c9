import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import type { AccountChange, SlotChange } from '#ethereum/chain/delta/delta.ts'
import { stateRoot } from '#ethereum/chain/block/roots.ts'
import { EMPTY_CODE_HASH } from '#ethereum/chain/state-view.ts'
import { ACCOUNTS, branchKey } from '#ethereum/chain/trie/rows.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { bigintTo, concatBytes, fromHex, toHex } from '#base/lib/bytes.ts'
import type { KeyValue } from '#base/io/storage/key-value.ts'
import { openStore } from '#store/open-store.ts'
import { createChainBuilder, makeAddress } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { checkState, type CheckResult } from './check.ts'

const word = (n: number): Uint8Array => bigintTo(BigInt(n), 32)
const hashOf = (n: number): Uint8Array => keccak256(makeAddress(n))
const accounts: AccountChange[] = Array.from({ length: 300 }, (_, i) => ({
  address: makeAddress(i + 1),
  after: { nonce: 1n, balance: BigInt(i), codeHash: fromHex(EMPTY_CODE_HASH) },
}))
const slots: SlotChange[] = Array.from({ length: 900 }, (_, i) => ({
  address: makeAddress((i % 7) + 1),
  key: word(i),
  value: word(i + 1),
}))

function makeStore(trie: boolean, root = stateRoot(accounts, slots)): KeyValue {
  const kv = memoryKeyValue()
  const builder = createChainBuilder({ accounts, slots, stateRoot: root })
  openStore(kv, { compress: stored, trie }).initialise(builder.identity, builder.genesis)
  return kv
}

function check(kv: KeyValue): { verdict: CheckResult; reported: number } {
  const tx = kv.read()
  let reported = 0
  const verdict = checkState(tx, {
    onProgress(leaves, of) {
      assert.ok(Math.abs(of - accounts.length - slots.length) <= 1)
      reported = leaves
    },
  })
  tx.release()
  return { verdict, reported }
}

test('checkState accepts a correct store, with and without a trie', () => {
  for (const trie of [true, false]) {
    const { verdict, reported } = check(makeStore(trie))
    assert.ok(verdict.kind === 'equal')
    assert.equal(toHex(verdict.root), toHex(stateRoot(accounts, slots)))
    assert.deepEqual([verdict.accounts, verdict.slots], [300, 900])
    assert.ok(reported >= 1_000, 'progress must be reported during the check')
  }
})

test('checkState identifies a changed, missing or extra slot or account', () => {
  const slotKey = concatBytes(hashOf(3), keccak256(word(2)))
  const slotName = (n: number) =>
    new RegExp(`^slot hash ${toHex(keccak256(word(n)))} of account hash ${toHex(hashOf(3))}$`)
  const accountName = (n: number) => new RegExp(`^account hash ${toHex(hashOf(n))}$`)
  const damages: [string, (kv: KeyValue) => void, RegExp][] = [
    ['a slot', (kv) => kv.write((tx) => tx.put('storage', slotKey, Uint8Array.of(99))), slotName(2)],
    ['a missing slot', (kv) => kv.write((tx) => void tx.remove('storage', slotKey)), slotName(2)],
    [
      'a slot too many',
      (kv) =>
        kv.write((tx) =>
          tx.put('storage', concatBytes(hashOf(3), keccak256(word(1_000_000))), Uint8Array.of(1)),
        ),
      slotName(1_000_000),
    ],
    [
      'an account',
      (kv) => kv.write((tx) => tx.put('accounts', hashOf(9), Uint8Array.of(1, 1, 77))),
      accountName(9),
    ],
    [
      'an account too many',
      (kv) => kv.write((tx) => tx.put('accounts', hashOf(4_096), Uint8Array.of(1, 1, 77))),
      accountName(4_096),
    ],
    [
      'a missing row of the trie',
      (kv) => kv.write((tx) => void tx.remove('trie', branchKey(ACCOUNTS, Uint8Array.of(0x70), 1))),
      /^the branch at path 0x7 of the account trie$/,
    ],
  ]
  for (const [name, damage, where] of damages) {
    const kv = makeStore(true)
    damage(kv)
    const { verdict } = check(kv)
    assert.ok(verdict.kind === 'differs', name)
    assert.match(verdict.what, where, name)
  }
})

test('checkState without a trie detects a changed value by the root, and reports both roots', () => {
  const kv = makeStore(false)
  kv.write((tx) => tx.put('accounts', hashOf(9), Uint8Array.of(1, 1, 77)))
  const { verdict } = check(kv)
  assert.ok(verdict.kind === 'differs')
  assert.equal(verdict.what, 'the state root of block 0')
  assert.equal(verdict.expected, toHex(stateRoot(accounts, slots)))
})
