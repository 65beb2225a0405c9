import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import { formatLog, formatTransactionReceipt } from 'viem'
import '#test/support/wasm.ts'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { anyTransaction } from '#ethereum/chain/testing/any-transaction.ts'
import { decodeTransaction, encodeTransaction } from '#ethereum/chain/transaction/transaction-rlp.ts'
import { transactionFromJson } from '#ethereum/chain/transaction/transaction-json.ts'
import type { Transaction } from '#ethereum/chain/transaction/transaction.ts'
import { logsBloom } from '#ethereum/chain/transaction/bloom.ts'
import type { Log } from '#ethereum/chain/transaction/receipt.ts'
import { bigintTo, concatBytes, fromUtf8, toHex } from '#base/lib/bytes.ts'
import { quantityOfBytes, quantityText } from './encode.ts'
import { JsonBytes } from './json-bytes.ts'
import { createLogContext, logJson, type RawLog, receiptJson, writeRawLog } from './receipt-bytes.ts'
import { transactionJson } from './transaction-bytes.ts'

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

function priceOf(transaction: Transaction, { baseFeePerGas = 0n }: Header): bigint {
  if ('gasPrice' in transaction) return transaction.gasPrice
  const price = baseFeePerGas + transaction.maxPriorityFeePerGas
  return price < transaction.maxFeePerGas ? price : transaction.maxFeePerGas
}

/** Returns the fields of `actual` that `expected` names, to compare the two. */
function fieldsLike(actual: object, expected: object): object {
  return Object.fromEntries(Object.keys(expected).map((name) => [name, Reflect.get(actual, name)]))
}

test('the JSON of any transaction decodes to its bytes, and has its price and position', async () => {
  await fc.assert(
    fc.property(anyTransaction, anyHeader, bytes(20), fc.nat(1_000), (unencoded, header, sender, index) => {
      const transaction = decodeTransaction(encodeTransaction(unencoded))
      const json = transactionJson(transaction, sender, header, index)
      assert.deepEqual(transactionFromJson(json), transaction)

      const expected = {
        blockHash: header.hash,
        blockNumber: quantityText(header.number),
        blockTimestamp: quantityText(header.timestamp),
        transactionIndex: quantityText(index),
        from: toHex(sender),
        gasPrice: quantityText(priceOf(transaction, header)),
        chainId: transaction.chainId === undefined ? undefined : quantityText(transaction.chainId),
        yParity: transaction.type === 0 ? undefined : quantityText(transaction.v),
      }
      assert.deepEqual(fieldsLike(json, expected), expected)
    }),
    { numRuns: 500 },
  )
})

test('a log has the same JSON whether it is decoded or in its row, and viem reads it back', async () => {
  const position = fc.record({
    transactionHash: bytes(32),
    transactionIndex: fc.nat(300),
    logIndex: fc.nat(3_000),
  })
  await fc.assert(
    fc.property(anyLog, anyHeader, position, (log, header, at) => {
      const json = logJson(log, createLogContext(header), at)
      assert.equal(
        written((out) => writeRawLog(out, createLogContext(header), inARow(log), at)),
        JSON.stringify(json),
      )
      assert.deepEqual(formatLog(json), {
        ...at,
        address: toHex(log.address),
        topics: log.topics.map((topic) => toHex(topic)),
        data: toHex(log.data),
        blockHash: header.hash,
        blockNumber: BigInt(header.number),
        blockTimestamp: BigInt(header.timestamp),
        transactionHash: toHex(at.transactionHash),
        removed: false,
      })
    }),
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

test('viem reads the values of any receipt back', async () => {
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
      const read = formatTransactionReceipt(receiptJson({ header, transaction, receipt, ...rest }))

      const { outcome, logs, firstLogIndex } = receipt
      const blobs =
        transaction.type === 3 && rest.blobGasPrice !== undefined
          ? transaction.blobVersionedHashes
          : undefined
      const expected = {
        transactionHash: toHex(transaction.hash),
        transactionIndex: rest.index,
        from: toHex(rest.sender),
        to: transaction.to === undefined ? null : toHex(transaction.to),
        gasUsed: receipt.gasUsed,
        cumulativeGasUsed: receipt.cumulativeGasUsed,
        contractAddress: contractAddress === undefined ? null : toHex(contractAddress),
        logsBloom: toHex(logsBloom(logs)),
        effectiveGasPrice: priceOf(transaction, header),
        status: 'status' in outcome ? ['reverted', 'success'][outcome.status] : null,
        root: 'stateRoot' in outcome ? toHex(outcome.stateRoot) : undefined,
        blobGasUsed: blobs && BigInt(blobs.length) << 17n,
        blobGasPrice: blobs && rest.blobGasPrice,
      }
      assert.deepEqual(fieldsLike(read, expected), expected)
      assert.deepEqual(
        read.logs.map(({ logIndex, data }) => [logIndex, data]),
        logs.map(({ data }, i) => [firstLogIndex + i, toHex(data)]),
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
