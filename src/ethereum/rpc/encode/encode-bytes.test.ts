import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import '#test/support/wasm.ts'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { anyTransaction } from '#ethereum/chain/testing/any-transaction.ts'
import { decodeTransaction, encodeTransaction } from '#ethereum/chain/transaction/transaction-rlp.ts'
import type { Log } from '#ethereum/chain/transaction/receipt.ts'
import { bigintTo, concatBytes, fromUtf8, toHex } from '#base/lib/bytes.ts'
import {
  type Json,
  logJson,
  blockInfoOf,
  quantityOfBytes,
  quantityText,
  receiptJson,
  transactionJson,
} from './encode.ts'
import { JsonBytes } from './json-bytes.ts'
import {
  createLogContext,
  type RawLog,
  createReceiptContext,
  writeLog,
  writeRawLog,
  writeReceipt,
} from './receipt-bytes.ts'
import { createTransactionContext, writeTransaction } from './transaction-bytes.ts'

const bytes = (length: number): fc.Arbitrary<Uint8Array> =>
  fc.uint8Array({ minLength: length, maxLength: length })
const uint = (bits: number): fc.Arbitrary<bigint> => fc.bigInt({ min: 0n, max: 2n ** BigInt(bits) - 1n })

/** The fields of a header that these encoders read. */
const anyHeader = fc
  .record({
    hash: bytes(32).map((hash) => toHex(hash) as BlockHash),
    number: fc.nat(),
    timestamp: fc.nat(),
    baseFeePerGas: fc.option(uint(100), { nil: undefined }),
  })
  .map((header) => header as Header)

const anyLog = fc.record({
  address: bytes(20),
  topics: fc.array(bytes(32), { maxLength: 4 }),
  data: fc.uint8Array({ maxLength: 200 }),
})

const anyReceipt = fc.record({
  type: fc.nat(4),
  outcome: fc.oneof(
    fc.record({ status: fc.constantFrom(0 as const, 1 as const) }),
    fc.record({ stateRoot: bytes(32) }),
  ),
  cumulativeGasUsed: uint(64),
  gasUsed: uint(64),
  logs: fc.array(anyLog, { maxLength: 3 }),
  firstLogIndex: fc.nat(1_000),
  contractAddress: fc.option(bytes(20), { nil: undefined }),
})

function written(write: (out: JsonBytes) => void): string {
  const out = new JsonBytes()
  write(out)
  return fromUtf8(out.copy())
}

const text = (value: Json): string => JSON.stringify(value)

test('writeTransaction matches transactionJson for any transaction', async () => {
  await fc.assert(
    fc.property(anyTransaction, anyHeader, bytes(20), fc.nat(1_000), (unencoded, header, sender, index) => {
      const transaction = decodeTransaction(encodeTransaction(unencoded))
      const { raw, hash } = transaction
      assert.equal(
        written((out) =>
          writeTransaction(out, createTransactionContext(header), { raw, hash, sender, index }),
        ),
        text(transactionJson(transaction, sender, header, index)),
      )
    }),
    { numRuns: 500 },
  )
})

test('the byte encoding of a log matches logJson', async () => {
  await fc.assert(
    fc.property(
      anyLog,
      anyHeader,
      bytes(32),
      fc.nat(300),
      fc.nat(3_000),
      (log, header, hash, index, logIndex) => {
        const at = { transactionHash: hash, transactionIndex: index, logIndex }
        const expected = text(logJson(log, blockInfoOf(header), toHex(hash), index, logIndex))
        assert.equal(
          written((out) => writeLog(out, createLogContext(header), log, at)),
          expected,
        )
        assert.equal(
          written((out) => writeRawLog(out, createLogContext(header), inARow(log), at)),
          expected,
        )
      },
    ),
  )
})

/** Embeds a log between other bytes, as in a stored row. */
function inARow({ address, topics, data }: Log): RawLog {
  const before = new Uint8Array(7).fill(1)
  const bytes = concatBytes(before, address, ...topics, data, before)
  const addressAt = 7
  const topicsAt = 27
  const dataAt = 27 + 32 * topics.length
  const offsets = { addressAt, topicsAt, dataAt, dataTo: dataAt + data.length }
  return { bytes, topicCount: topics.length, ...offsets }
}

test('writeReceipt matches receiptJson for any receipt', async () => {
  const more = fc.record({
    sender: bytes(20),
    index: fc.nat(300),
    blobGasPrice: fc.option(uint(60), { nil: undefined }),
  })
  await fc.assert(
    fc.property(anyTransaction, anyHeader, anyReceipt, more, (unencoded, header, found, rest) => {
      const transaction = decodeTransaction(encodeTransaction(unencoded))
      const { contractAddress, ...always } = found
      const receipt = contractAddress === undefined ? always : { ...always, contractAddress }
      const { raw, hash } = transaction
      assert.equal(
        written((out) => writeReceipt(out, createReceiptContext(header), { raw, hash, receipt, ...rest })),
        text(receiptJson({ header, transaction, receipt, ...rest })),
      )
    }),
    { numRuns: 300 },
  )
})

test('quantities are encoded without leading zeros, and zero as 0x0', async () => {
  await fc.assert(
    fc.property(uint(256), (value) => {
      const expected = `"${quantityText(value)}"`
      assert.equal(
        written((out) => out.quantity(bigintTo(value, 32))),
        expected,
      )
      assert.equal(
        written((out) => out.integer(value)),
        expected,
      )
      assert.equal(quantityOfBytes(bigintTo(value, 40), 8, 40), quantityText(value))
    }),
  )
  assert.equal(
    written((out) => out.quantity(new Uint8Array())),
    '"0x0"',
  )
})
