import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import * as fc from 'fast-check'
import '#test/support/wasm.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { bigintTo, equalBytes, fromHex, toHex } from '#base/lib/bytes.ts'
import { faultCode } from '#base/lib/fault.ts'
import type { AccountChange, Delta, StateChanges } from './delta.ts'
import { accountAt, checkDelta, hashKeys, makeDelta, makeHashedDelta, slotAt } from './delta-builder.ts'
import { deltaBytes, deltaHash } from './delta-hash.ts'

interface Vector {
  name: string
  accounts: { address: string; nonce?: string; balance: string; codeHash: string }[]
  slots: { address: string; key: string; value: string }[]
  cleared: string[]
  codes: string[]
  bytes: string
  hash: string
}

const vectors = JSON.parse(
  readFileSync(join(import.meta.dirname, '..', 'testdata', 'delta-vectors.json'), 'utf8'),
) as Vector[]

function partsOf({ accounts, slots, cleared, codes }: Vector): StateChanges {
  return {
    accounts: accounts.map(({ address, nonce, balance, codeHash }) => ({
      address: fromHex(address),
      after:
        nonce === undefined
          ? undefined
          : { nonce: BigInt(nonce), balance: BigInt(balance), codeHash: fromHex(codeHash) },
    })),
    slots: slots.map(({ address, key, value }) => ({
      address: fromHex(address),
      key: fromHex(key),
      value: fromHex(value),
    })),
    cleared: cleared.map(fromHex),
    codes: codes.map(fromHex).map((code) => ({ hash: keccak256(code), code })),
  }
}

// Few distinct bytes, some of them high, so that order and equal prefixes matter.
const address = fc.tuple(fc.constantFrom(0x00, 0x7f, 0x80, 0xff), fc.nat(2)).map(([a, b]) => {
  const bytes = new Uint8Array(20)
  bytes[0] = a
  bytes[19] = b
  return bytes
})
const word = fc.tuple(fc.constantFrom(0x00, 0x80), fc.nat(3)).map(([a, b]) => {
  const bytes = new Uint8Array(32)
  bytes[0] = a
  bytes[31] = b
  return bytes
})
const code = fc.uint8Array({ minLength: 1, maxLength: 5 })
const hex = (bytes: Uint8Array): string => toHex(bytes)
const uint = (bits: number): fc.Arbitrary<bigint> => fc.bigInt({ min: 0n, max: 2n ** BigInt(bits) - 1n })

const after = fc.record({ nonce: uint(64), balance: uint(256), code: fc.option(code, { nil: undefined }) })
const someParts: fc.Arbitrary<StateChanges> = fc
  .record({
    accounts: fc.uniqueArray(fc.record({ address, after: fc.option(after, { nil: undefined }) }), {
      selector: (change) => hex(change.address),
      maxLength: 6,
    }),
    slots: fc.uniqueArray(fc.record({ address, key: word, value: word }), {
      selector: (change) => hex(change.address) + hex(change.key),
      maxLength: 8,
    }),
    cleared: fc.uniqueArray(address, { selector: hex, maxLength: 3 }),
  })
  .map(({ accounts, slots, cleared }) => ({
    accounts: accounts.map((change): AccountChange => {
      if (change.after === undefined) return { address: change.address, after: undefined }
      const { nonce, balance, code: bytes = new Uint8Array(0) } = change.after
      return { address: change.address, after: { nonce, balance, codeHash: keccak256(bytes) } }
    }),
    codes: accounts.flatMap((change) =>
      change.after?.code === undefined
        ? []
        : [{ hash: keccak256(change.after.code), code: change.after.code }],
    ),
    slots: slots.filter(({ address: of }) => !isDeleted(accounts, of)),
    cleared: cleared.filter((of) => isDeleted(accounts, of)),
  }))

function isDeleted(accounts: readonly { address: Uint8Array; after: unknown }[], of: Uint8Array): boolean {
  return accounts.some((change) => change.after === undefined && equalBytes(change.address, of))
}

test('deltaBytes and deltaHash match the published test vectors', () => {
  assert.ok(vectors.length >= 6)
  for (const vector of vectors) {
    const delta = makeDelta(partsOf(vector))
    checkDelta(delta)
    assert.equal(toHex(deltaBytes(delta)), vector.bytes, vector.name)
    assert.equal(toHex(deltaHash(delta)), vector.hash, vector.name)
  }
})

test('the example in docs/internals/feed.md matches deltaBytes and deltaHash', () => {
  const text = readFileSync(
    join(import.meta.dirname, '..', '..', '..', '..', 'docs', 'internals', 'feed.md'),
    'utf8',
  )
  const [, example = ''] = text.split('### A worked example')
  const [, layout = '', , hash = ''] = example.split('```')
  const shown = layout
    .trim()
    .split('\n')
    .map((line) => line.split(/\s{2,}/)[0]?.replaceAll(' ', ''))
  const address = fromHex(`0x11${'00'.repeat(18)}01`)
  const word = (value: bigint): Uint8Array => bigintTo(value, 32)
  const delta = makeDelta({
    accounts: [
      { address, after: { nonce: 7n, balance: 10n ** 18n, codeHash: keccak256(new Uint8Array(0)) } },
    ],
    slots: [{ address, key: word(1n), value: word(42n) }],
    cleared: [],
    codes: [],
  })
  assert.equal(`0x${shown.join('')}`, toHex(deltaBytes(delta)))
  assert.equal(`0x${hash.trim()}`, toHex(deltaHash(delta)))
})

test('makeDelta is independent of the order of changes', async () => {
  const shuffled = someParts.chain((changes) =>
    fc.tuple(
      fc.constant(changes),
      fc.shuffledSubarray([...changes.accounts], { minLength: changes.accounts.length }),
      fc.shuffledSubarray([...changes.slots], { minLength: changes.slots.length }),
      fc.shuffledSubarray([...changes.cleared], { minLength: changes.cleared.length }),
      fc.shuffledSubarray([...changes.codes], { minLength: changes.codes.length }),
    ),
  )
  await fc.assert(
    fc.property(shuffled, ([changes, accounts, slots, cleared, codes]) => {
      const delta = makeDelta(changes)
      checkDelta(delta)
      const other = makeDelta({ accounts, slots, cleared, codes })
      assert.deepEqual(other, delta)
      assert.ok(equalBytes(deltaHash(other), deltaHash(delta)))
    }),
  )
})

test('makeDelta preserves every change', async () => {
  await fc.assert(
    fc.property(someParts, (changes) => {
      const delta = makeDelta(changes)
      const byAddress = new Map(changes.accounts.map((change) => [hex(change.address), change.after]))
      for (let i = 0; i < delta.accounts.count; i++) {
        const { address: of, after: is } = accountAt(delta, i)
        assert.deepEqual(is, byAddress.get(hex(of)))
      }
      const bySlot = new Map(
        changes.slots.map((change) => [hex(change.address) + hex(change.key), hex(change.value)]),
      )
      for (let i = 0; i < delta.slots.count; i++) {
        const { address: of, key, value } = slotAt(delta, i)
        assert.equal(hex(value), bySlot.get(hex(of) + hex(key)))
      }
      assert.equal(delta.accounts.count, byAddress.size)
      assert.equal(delta.slots.count, bySlot.size)
    }),
  )
})

test('a delta has the same hash without its preimages, and has them only if all are known', async () => {
  await fc.assert(
    fc.property(someParts, fc.nat(), (changes, seed) => {
      const hashed = hashKeys(changes)
      const rows = [...hashed.accounts, ...hashed.slots, ...hashed.cleared]
      fc.pre(rows.length > 0)
      const row = rows[seed % rows.length] as object
      Object.assign(row, { ['key' in row && seed % 3 > 0 ? 'key' : 'address']: undefined })
      const { preimages, ...expected } = makeDelta(changes)
      assert.ok(preimages)
      assert.deepEqual(makeHashedDelta(hashed), expected)
      assert.deepEqual(deltaHash(expected), deltaHash(makeDelta(changes)))
    }),
  )
})

test('deltaHash changes if any byte of the delta changes', () => {
  const columns = (delta: Delta): Uint8Array[] => [
    delta.accounts.hashes, delta.accounts.exists, delta.accounts.nonces, delta.accounts.balances, delta.accounts.codeHashes,
    delta.slots.accountHashes, delta.slots.hashes, delta.slots.values, delta.cleared, ...delta.codes.flatMap(({ hash, code: bytes }) => [hash, bytes]),
  ] // biome-ignore format: one table
  for (const vector of vectors) {
    const delta = structuredClone(makeDelta(partsOf(vector)))
    const seen = new Set([toHex(deltaHash(delta))])
    let bytes = 0
    for (const column of columns(delta)) {
      for (let i = 0; i < column.length; i++) {
        const before = column[i] as number
        column[i] = before ^ 1
        seen.add(toHex(deltaHash(delta)))
        column[i] = before
        bytes++
      }
    }
    assert.equal(seen.size, bytes + 1, vector.name)
  }
})

test('deltaHash covers the entry counts', () => {
  const address20 = new Uint8Array(20).fill(7)
  const empty = makeDelta({ accounts: [], slots: [], cleared: [], codes: [] })
  const cleared = makeDelta({ accounts: [], slots: [], cleared: [address20], codes: [] })
  const slots = { ...empty, slots: { ...empty.slots, count: 1, accountHashes: cleared.cleared } }
  assert.notEqual(toHex(deltaHash(cleared)), toHex(deltaHash(slots)))
})

test('makeDelta asserts on duplicate changes', () => {
  const changes = partsOf(vectors.at(-1) as Vector)
  for (const twice of ['accounts', 'slots', 'cleared'] as const) {
    assert.throws(
      () => makeDelta({ ...changes, [twice]: [...changes[twice], ...changes[twice]] }),
      /strict order/,
      twice,
    )
  }
})

test('checkDelta rejects non-canonical deltas', () => {
  const everything = (): Delta => structuredClone(makeDelta(partsOf(vectors.at(-1) as Vector)))
  const deleted = everything().accounts.exists.indexOf(0)
  const rows = (bytes: Uint8Array, width: number): Uint8Array => {
    const first = bytes.slice(0, width)
    const second = bytes.slice(width, 2 * width)
    bytes.set(second)
    bytes.set(first, width)
    return bytes
  }
  const spoil: Record<string, (delta: Delta) => Delta | Uint8Array | void> = {
    'accounts out of order': (delta) => rows(delta.accounts.hashes, 32),
    'slots out of order': (delta) => rows(delta.slots.accountHashes, 32),
    'an account twice': (delta) => delta.accounts.hashes.copyWithin(32, 0, 32),
    'existence of 2': (delta) => void (delta.accounts.exists[0] = 2),
    'a nonce of an absent account': (delta) => void (delta.accounts.nonces[8 * deleted] = 1),
    'a code hash of an absent account': (delta) => void (delta.accounts.codeHashes[32 * deleted] = 1),
    'a column too short': (delta) => ({
      ...delta,
      accounts: { ...delta.accounts, balances: delta.accounts.balances.slice(1) },
    }),
    'a count too high': (delta) => ({ ...delta, slots: { ...delta.slots, count: delta.slots.count + 1 } }),
    'half a cleared address': (delta) => ({ ...delta, cleared: delta.cleared.slice(10) }),
    'a cleared account that is not listed': (delta) => ({ ...delta, cleared: new Uint8Array(32) }),
    'a cleared account that exists': (delta) => void (delta.accounts.exists[deleted] = 1),
    'a slot of a deleted account': (delta) => ({
      ...delta,
      slots: { count: 1, accountHashes: delta.cleared, hashes: delta.cleared, values: delta.cleared },
    }),
    'a code with another hash': (delta) => void (delta.codes[0] as { code: Uint8Array }).code.fill(9),
    'a code of no account': (delta) => ({
      ...delta,
      codes: [{ hash: keccak256(Uint8Array.of(9)), code: Uint8Array.of(9) }],
    }),
    'no code listed as code': (delta) => ({
      ...delta,
      codes: [{ hash: keccak256(new Uint8Array(0)), code: new Uint8Array(0) }],
    }),
    'a code twice': (delta) => ({ ...delta, codes: [...delta.codes, ...delta.codes] }),
    'a code hash of 31 bytes': (delta) => ({
      ...delta,
      codes: delta.codes.map((each) => ({ ...each, hash: each.hash.slice(1) })),
    }),
  }
  checkDelta(everything())
  for (const [what, change] of Object.entries(spoil)) {
    const delta = everything()
    const changed = change(delta)
    const spoiled = changed === undefined || changed instanceof Uint8Array ? delta : changed
    assert.throws(
      () => checkDelta(spoiled),
      (error) => faultCode(error) === 'chain/delta',
      what,
    )
  }
})
