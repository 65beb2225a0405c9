import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import test from 'node:test'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { fromHex, toHex } from '#base/lib/bytes.ts'
import { decodeOutcome } from './fetch-outcome.ts'
import { splitOutcome } from './split-outcome.ts'

const ADDRESS = `0x${'11'.repeat(20)}`
const CODES = ['0x6001', '0x6002'] as const
const hashOf = (code: `0x${string}`) => toHex(keccak256(fromHex(code)))
const infoOf = (code: `0x${string}`) => ({ nonce: 1, balance: '0x0', code_hash: hashOf(code), code: null })
const revert = (account: unknown, storage: object, isWiped = false) => [
  [ADDRESS, { account, storage, wipe_storage: isWiped }],
]

test('splitOutcome follows an account that is created, written, destroyed and created again', () => {
  const bundle = {
    state: { [ADDRESS]: { info: infoOf(CODES[1]), storage: { '0x2': { present_value: '0x9' } } } },
    contracts: Object.fromEntries(CODES.map((code) => [hashOf(code), code])),
    reverts: [
      revert('DeleteIt', { '0x1': { Some: '0x0' } }),
      [],
      revert('DoNothing', { '0x1': { Some: '0x7' } }),
      revert({ RevertTo: infoOf(CODES[0]) }, { '0x1': { Some: '0x8' } }, true),
      revert('DeleteIt', { '0x2': 'Destroyed' }),
    ],
  }

  const blocks = splitOutcome({ bundle }, 5).map((outcome) =>
    decodeOutcome(outcome).map(({ claim: { exists, code, slots } }) => ({
      exists,
      code: code && toHex(code),
      slots: [...slots].map(([key, value]) => [Number(key), Number(toHex(value))]),
    })),
  )

  assert.deepEqual(blocks, [
    [{ exists: true, code: CODES[0], slots: [[1, 7]] }],
    [],
    [{ exists: true, code: undefined, slots: [[1, 8]] }],
    [{ exists: false, code: undefined, slots: [] }],
    [{ exists: true, code: CODES[1], slots: [[2, 9]] }],
  ])
})

test('splitOutcome rejects an outcome that lacks the reverts of a block', () => {
  assert.throws(() => splitOutcome({ bundle: { state: {}, reverts: [[]] } }, 2), { code: 'chain/malformed' })
})
