/**
 * Tests parameter decoding against geth's error messages. test/conformance has about 900 more cases recorded
 * from geth.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import '#test/support/wasm.ts'
import { bigintFrom, fromHex, toHex } from '#base/lib/bytes.ts'
import { callObject } from './call-object.ts'
import { RpcFailure } from '#ethereum/rpc/server/errors.ts'
import { logFilter } from './filter.ts'
import { quantity } from './geth-hex.ts'
import { blockOverrides, stateOverrides } from './overrides.ts'
import { simulationRequest } from './simulation.ts'
import {
  address,
  type BlockSelector,
  blockSelector,
  hash32,
  LATEST,
  numberSelector,
  optional,
  readParams,
  required,
  slotsByAddress,
  storageKey,
} from './params.ts'

const A = `0x${'aa'.repeat(20)}`
const H = `0x${'bb'.repeat(32)}`

function rejectionOf(read: () => unknown): { code: number; message: string } {
  try {
    read()
  } catch (error) {
    assert.ok(error instanceof RpcFailure, String(error))
    return { code: error.error.code, message: error.error.message }
  }
  return assert.fail('it is refused')
}

const balance = (params: unknown) =>
  readParams(params, required(address), optional<BlockSelector>(blockSelector, LATEST))
const one = (read: (value: unknown, index: number) => unknown, value: unknown) => () => read(value, 0)

const rejections: readonly [what: string, read: () => unknown, message: string][] = [
  ['missing', () => balance([]), 'missing value for required argument 0'],
  ['null is missing', () => balance([null]), 'missing value for required argument 0'],
  ['too many', () => balance([A, 'latest', 1]), 'too many arguments, want at most 2'],
  [
    'the first wrong one first',
    () => balance([A, 'x', 1]),
    'invalid argument 1: hex string without 0x prefix',
  ],
  ['not a list', () => balance({}), 'non-array args'],
  ['no 0x', one(hash32, 'bb'), into('hex string without 0x prefix', 'common.Hash')],
  ['odd length', one(hash32, '0xb'), into('hex string of odd length', 'common.Hash')],
  [
    'wrong length',
    one(address, '0x00'),
    'invalid argument 0: hex string has length 2, want 40 for common.Address',
  ],
  ['bad digit', one(address, `0x${'zz'.repeat(20)}`), into('invalid hex string', 'common.Address')],
  ['no text', one(address, 5), into('non-string', 'common.Address')],
  ['no digits', one(numberSelector, '0x'), 'invalid argument 0: hex string "0x"'],
  ['leading zero', one(numberSelector, '0x01'), 'invalid argument 0: hex number with leading zero digits'],
  ['above 64 bits', one(numberSelector, `0x1${'0'.repeat(16)}`), 'invalid argument 0: hex number > 64 bits'],
  [
    'above 63 bits',
    one(numberSelector, '0x8000000000000000'),
    'invalid argument 0: block number larger than int64',
  ],
  [
    'hash and number',
    one(blockSelector, { blockHash: H, blockNumber: '0x1' }),
    'invalid argument 0: cannot specify both BlockHash and BlockNumber, choose one or the other',
  ],
  [
    'filter: hash and range',
    one(logFilter, { blockHash: H, fromBlock: '0x1' }),
    'invalid argument 0: cannot specify both BlockHash and FromBlock/ToBlock, choose one or the other',
  ],
  ['filter: bad topic', one(logFilter, { topics: [5] }), 'invalid argument 0: invalid topic(s)'],
  [
    'filter: five topics',
    one(logFilter, { topics: [null, null, null, null, null] }),
    'invalid argument 0: exceed max topics',
  ],
  ['storage key: bad digit', () => storageKey('0xasdf'), 'invalid hex in storage key: "0xasdf"'],
  [
    'storage key: too long',
    () => storageKey(`0x${'0'.repeat(65)}`),
    `storage key too long (want at most 32 bytes): "0x${'0'.repeat(65)}"`,
  ],
  [
    'call: bad quantity',
    one(callObject, { value: 'x' }),
    into('hex string without 0x prefix', '*hexutil.Big'),
  ],
  // geth counts the bytes of the JSON text, and reads numbers from left to right.
  [
    'escapes count with their written length',
    one(address, `0x${'0'.repeat(39)}"`),
    into('hex string of odd length', 'common.Address'),
  ],
  [
    'characters beyond ASCII count their bytes',
    one(hash32, `0x${'0'.repeat(63)}\u00e9`),
    into('hex string of odd length', 'common.Hash'),
  ],
  [
    'a number with an invalid digit before it is too large',
    one(numberSelector, `0x1${'0'.repeat(15)}g0000`),
    'invalid argument 0: invalid hex string',
  ],
  [
    'a number that is too large before its invalid digit',
    one(numberSelector, `0x1${'0'.repeat(16)}g`),
    'invalid argument 0: hex number > 64 bits',
  ],
  ['names in any case, as Go reads them', one(blockSelector, { BLOCKHASH: '0x' }), into('object', 'string')],
  [
    'call: the first invalid field in the text is reported',
    one(callObject, { gas: 'x', from: '0x00' }),
    into('hex string without 0x prefix', 'hexutil.Uint64'),
  ],
  [
    'call: a wrong kind is reported before a later invalid text',
    one(callObject, { accessList: 5, to: '0x00' }),
    'invalid argument 0: json: cannot unmarshal number into Go struct field TransactionArgs.accessList of type types.AccessList',
  ],
  [
    'call: an access list with a missing field',
    one(callObject, { accessList: [null] }),
    "invalid argument 0: missing required field 'address' for AccessTuple",
  ],
  [
    'call: a sidecar is read',
    one(callObject, { proofs: ['0x00'] }),
    'invalid argument 0: hex string has length 2, want 96 for kzg4844.Proof',
  ],
  [
    'overrides: an invalid key is reported before its value',
    one(stateOverrides, { x: { balance: 'y' } }),
    'invalid argument 0: hex string without 0x prefix',
  ],
  [
    'filter: alternatives after a null are not checked',
    one(logFilter, { topics: [[null, 5], 5] }),
    'invalid argument 0: invalid topic(s)',
  ],
  [
    'slots: an invalid key is reported before a wrong kind',
    one(slotsByAddress, { '0x11': 5 }),
    'invalid argument 0: hex string has length 2, want 40 for Address',
  ],
  [
    'simulation: a field of a call is named with its path in the block, as the request spells it',
    one(simulationRequest, { blockStateCalls: [{ Calls: [{}, { accessList: 1 }] }] }),
    'invalid argument 0: json: cannot unmarshal number into Go struct field .Calls.1.accessList of type types.AccessList',
  ],
  [
    'simulation: a quantity decodes itself, so its field is not named',
    one(simulationRequest, { blockStateCalls: [{ blockOverrides: { withdrawals: [{ index: 1 }] } }] }),
    into('non-string', 'hexutil.Uint64'),
  ],
  [
    'simulation: a block that is no object',
    one(simulationRequest, { blockStateCalls: ['x'] }),
    'invalid argument 0: json: cannot unmarshal string into Go value of type struct { BlockOverrides jsontext.Value; StateOverrides map[common.Address]jsontext.Value; Calls []ethapi.TransactionArgs }',
  ],
  ['call: no object', one(callObject, 'x'), into('string', 'ethapi.TransactionArgs')],
  ['overrides: no object', one(stateOverrides, 5), into('number', 'override.StateOverride')],
]

function into(what: string, type: string): string {
  return `invalid argument 0: json: cannot unmarshal ${what} into Go value of type ${type}`
}

for (const [what, read, message] of rejections) {
  test(`parameter decoding returns geth's error: ${what}`, () => {
    assert.deepEqual(rejectionOf(read), { code: -32602, message })
  })
}

test('callObject decodes every field', () => {
  const call = callObject(
    {
      from: A,
      to: A,
      gas: '0x1',
      maxFeePerGas: '0x2',
      maxPriorityFeePerGas: '0x3',
      value: '0x4',
      nonce: '0x5',
      data: '0x06',
      chainId: '0x7',
      accessList: [{ address: A, storageKeys: [H] }],
      maxFeePerBlobGas: '0x8',
      blobVersionedHashes: [H],
      authorizationList: [{ chainId: '0x1', address: A, nonce: '0x2', yParity: '0x1', r: '0x3', s: '0x4' }],
      other: 'ignored',
    },
    0,
  )
  const bytes = (value: unknown): unknown => (value instanceof Uint8Array ? toHex(value) : value)
  const text = JSON.stringify(call, (_key, value: unknown) =>
    typeof value === 'bigint' ? `${value}n` : bytes(value),
  )
  assert.deepEqual(JSON.parse(text), {
    from: A,
    to: A,
    gas: '1n',
    maxFeePerGas: '2n',
    maxPriorityFeePerGas: '3n',
    value: '4n',
    nonce: '5n',
    input: '0x06',
    chainId: '7n',
    accessList: [{ address: A, storageKeys: [H] }],
    maxFeePerBlobGas: '8n',
    blobVersionedHashes: [H],
    authorizationList: [{ chainId: '1n', address: A, nonce: '2n', yParity: 1, r: '3n', s: '4n' }],
  })
})

test('stateOverrides lower-cases addresses, and blockOverrides maps fields to Drover’s names', () => {
  const state = stateOverrides(
    { [A.toUpperCase().replace('0X', '0x')]: { balance: '0x5', stateDiff: { [H]: H } } },
    0,
  )
  assert.deepEqual([...state.keys()], [A])
  const [override] = state.values()
  assert.equal(override?.balance, 5n)
  assert.equal(toHex(override?.stateDiff?.get(H as `0x${string}`) as Uint8Array), H)
  assert.deepEqual(blockOverrides({ number: '0x5', time: '0x6', baseFeePerGas: '0x7' }, 0), {
    number: 5,
    timestamp: 6,
    baseFee: 7n,
  })
})

test('blockSelector accepts a tag, a number, a hash or an EIP-1898 object', () => {
  const hash = { kind: 'hash', hash: H, requireCanonical: false }
  assert.deepEqual(blockSelector('safe', 0), { kind: 'tag', tag: 'safe' })
  assert.deepEqual(blockSelector('0x10', 0), { kind: 'number', number: 16 })
  assert.deepEqual(blockSelector(H.toUpperCase().replace('0X', '0x'), 0), hash)
  assert.deepEqual(blockSelector({ blockNumber: 'latest' }, 0), LATEST)
  assert.deepEqual(blockSelector({ blockHash: H, requireCanonical: true }, 0), {
    ...hash,
    requireCanonical: true,
  })
})

test('decoders return the values of quantities and storage keys', async () => {
  await fc.assert(
    fc.property(fc.bigInt({ min: 0n, max: 2n ** 256n - 1n }), (n) => {
      const text = `0x${n.toString(16)}`
      assert.equal(quantity(text, 256, { index: 0, type: 't' }), n)
      assert.equal(bigintFrom(storageKey(text)), n)
      assert.equal(bigintFrom(storageKey(text.slice(2))), n)
    }),
  )
})

test('decoders match field names case-insensitively and keep block numbers above 2^53 exact', () => {
  assert.deepEqual(callObject({ FROM: A, GaS: '0x5' }, 0), { from: fromHex(A), gas: 5n })
  assert.deepEqual(blockSelector({ blocknumber: '0x5' }, 0), { kind: 'number', number: 5 })
  assert.deepEqual(numberSelector('0x7fffffffffffffff', 0), {
    kind: 'number',
    number: Number.MAX_SAFE_INTEGER,
    exact: 2n ** 63n - 1n,
  })
})

test('blockOverrides rejects numbers above the supported range', () => {
  const above = (override: object): string => rejectionOf(() => blockOverrides(override, 0)).message
  assert.match(above({ number: `0x${(2n ** 53n).toString(16)}` }), /"Number" of 2\^53/)
  assert.match(above({ baseFeePerGas: `0x${(2n ** 64n).toString(16)}` }), /"BaseFeePerGas" of 2\^64/)
  assert.match(above({ blobBaseFee: `0x${(2n ** 128n).toString(16)}` }), /"BlobBaseFee" of 2\^128/)
  assert.deepEqual(blockOverrides({ Time: `0x${(2n ** 53n - 1n).toString(16)}` }, 0), {
    timestamp: Number.MAX_SAFE_INTEGER,
  })
})
