import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import '#test/support/wasm.ts'
import { concatBytes, equalBytes, fromHex, toHex } from '#base/lib/bytes.ts'
import { Fault, faultCode } from '#base/lib/fault.ts'
import { decodeRlp, encodeRlp, type RlpItem } from '#ethereum/chain/codec/rlp.ts'
import { rlpOf } from '#ethereum/chain/codec/rlp-fields.ts'
import { createdAddress, recoverSender } from './sender.ts'
import { anyTransaction } from '#ethereum/chain/testing/any-transaction.ts'
import {
  decodeTransaction,
  encodeTransaction,
  signingHash,
  type TransactionFields,
  yParityOf,
} from './transaction-rlp.ts'

/** The example of EIP-155. */
const EIP155 = fromHex(
  '0xf86c098504a817c800825208943535353535353535353535353535353535353535880de0b6b3a76400008025a028ef61340bd939bc2195fe537567866003e1a15d3c71ff63e1590620aa636276a067cbe9d8997f761aecb703304b3800ccf555c9f3dc64214b297fb1966a3b6d83',
)
const SENDER = '0x9d8a62f656a8d1615c1294fd71e9cfb3e4855a4f'
const ORDER = 0xfffffffffffffffffffffffffffffffebaaedce6af48a03bbfd25e8cd0364141n

const code = (run: () => unknown): string | undefined => {
  try {
    run()
  } catch (error) {
    return faultCode(error) ?? String(error)
  }
  return 'nothing was thrown'
}

test('transactions of every type round-trip through their encoding', async () => {
  await fc.assert(
    fc.property(anyTransaction, (unencoded) => {
      const raw = encodeTransaction(unencoded)
      const { raw: kept, hash, ...fields } = decodeTransaction(raw)
      assert.ok(equalBytes(kept, raw))
      assert.equal(hash.length, 32)
      assert.deepEqual(fields, unencoded)
    }),
    { numRuns: 300 },
  )
})

test('signingHash and recoverSender match the EIP-155 example', () => {
  const transaction = decodeTransaction(EIP155)
  assert.equal(transaction.type, 0)
  assert.equal(transaction.chainId, 1n)
  assert.equal(
    toHex(signingHash(transaction)),
    '0xdaf5a779ae972f972197303d7b574746c7ef83eadac0f2791ad23db92e4c8e53',
  )
  assert.equal(toHex(recoverSender(transaction) ?? assert.fail('a sender')), SENDER)
})

test('recoverSender accepts a high s value only under Frontier rules (EIP-2)', () => {
  const transaction = decodeTransaction(EIP155)
  assert.equal(transaction.type, 0)
  const other = { ...transaction, s: ORDER - transaction.s, v: transaction.v ^ 3n }
  assert.equal(yParityOf(other), 1 - yParityOf(transaction))
  assert.equal(recoverSender(other), undefined)
  assert.equal(recoverSender(other, 'homestead'), undefined)
  assert.equal(toHex(recoverSender(other, 'frontier') ?? assert.fail('a sender')), SENDER)
})

test('recoverSender rejects an r or s that is zero or beyond the curve order', () => {
  const transaction = decodeTransaction(EIP155)
  for (const wrong of [{ r: 0n }, { s: 0n }, { r: ORDER }, { s: ORDER }]) {
    assert.equal(recoverSender({ ...transaction, ...wrong }, 'frontier'), undefined)
  }
})

test('decodeTransaction rejects a v that encodes no parity', () => {
  const list = decodeRlp(EIP155) as RlpItem[]
  for (const v of [0n, 1n, 26n, 29n, 34n]) {
    assert.equal(
      code(() => decodeTransaction(encodeRlp(list.with(6, rlpOf(v))))),
      'chain/malformed',
      `v ${v}`,
    )
  }
})

test('decodeTransaction rejects unknown types and reports the type', () => {
  for (const type of [5, 0x6a, 0x7d]) {
    assert.throws(
      () => decodeTransaction(Uint8Array.of(type, 0xc0)),
      (error) =>
        error instanceof Fault &&
        error.code === 'chain/unknown-transaction-type' &&
        error.detail['type'] === type,
    )
  }
  for (const raw of ['0x', '0x00c0', '0x80', '0xb8'])
    assert.equal(
      code(() => decodeTransaction(fromHex(raw))),
      'chain/malformed',
      raw,
    )
})

test('decodeTransaction rejects a blob transaction with its sidecar', () => {
  const blob: TransactionFields = {
    type: 3, chainId: 1n, nonce: 0n, maxPriorityFeePerGas: 1n, maxFeePerGas: 1n, gasLimit: 21_000n, to: new Uint8Array(20), value: 0n,
    data: new Uint8Array(0), accessList: [], maxFeePerBlobGas: 1n, blobVersionedHashes: [], v: 0n, r: 1n, s: 1n,
  } // biome-ignore format: one table
  const signed = decodeRlp(encodeTransaction(blob).subarray(1))
  const network = concatBytes(Uint8Array.of(3), encodeRlp([signed, [], [], []]))
  assert.throws(() => decodeTransaction(network), /network form, with a sidecar/)
})

test('decodeTransaction rejects extra, missing and wrongly sized fields', () => {
  const list = decodeRlp(EIP155) as RlpItem[]
  const wrong = {
    'a tenth field': [...list, Uint8Array.of(1)],
    'eight fields': list.slice(0, 8),
    'a recipient of 19 bytes': list.with(3, new Uint8Array(19)),
    'a nonce with a leading zero': list.with(0, Uint8Array.of(0, 9)),
    'a nonce over 64 bits': list.with(0, new Uint8Array(9).fill(1)),
    'a list as data': list.with(5, []),
  }
  for (const [what, item] of Object.entries(wrong)) {
    assert.equal(
      code(() => decodeTransaction(encodeRlp(item))),
      'chain/malformed',
      what,
    )
  }
})

test('createdAddress derives the address from the creator and nonce', () => {
  const creator = fromHex('0x6ac7ea33f8831ea9dcc53393aaa88b25a785dbf0')
  assert.equal(toHex(createdAddress(creator, 0n)), '0xcd234a471b72ba2f1ccf0a70fcaba648a5eecd8d')
  assert.equal(toHex(createdAddress(creator, 1n)), '0x343c43a37d37dff08ae8c4a11544c718abb4fcf8')
})
