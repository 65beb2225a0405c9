import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import test from 'node:test'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import { concatBytes } from '#base/lib/bytes.ts'
import type { ReadTx, WriteTx } from '#base/io/storage/key-value.ts'
import { encodeBody } from '#store/codec/body.ts'
import { u32 } from '#store/codec/bytes.ts'
import { LogRow } from '#store/log-index/log-rows.ts'
import { getRange, replaceParts } from '#store/parts.ts'
import { readBlockSummary, readRawBlock, readStoredReceipt, readStoredReceipts } from '#store/stored-block.ts'
import { createChainBuilder, makeAddress } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { groupOf, pack, readBody, readGroup } from './body-rows.ts'
import { putBlock, sinkInto } from './chain-rows.ts'

const withdrawals = [{ index: 1n, validatorIndex: 2n, address: makeAddress(3), amount: 4n }]
/** So many transactions that the index does not fit in the first row. */
const MANY = 3_100

for (const count of [0, 1, 32, 33, 64, 200])
  for (const release of ['this', 'an earlier'])
    test(`the parts of a block of ${count} transactions, written by ${release} release, equal the whole`, () =>
      withBlock(count, (tx, frame) => {
        if (release !== 'this' && count > 32) writeWithoutIndex(tx, frame)
        const { senders } = frame.block
        const transactions = frame.block.transactions.map(({ raw }) => raw)
        assert.deepEqual(readBody(tx, 1, stored)?.body, { senders, transactions, ommers: [], withdrawals })
        for (let group = 0; group < 9; group++) {
          const found = readGroup(tx, { number: 1, group }, stored)
          assert.deepEqual(found.transactions, transactions.slice(32 * group, 32 * group + 32))
          assert.deepEqual(found.senders, senders.slice(32 * group, 32 * group + 32))
        }
        const size = readRawBlock(tx, 1, stored)?.size
        assert.deepEqual(readBlockSummary(tx, 1, stored), {
          transactionCount: count,
          ommers: [],
          size,
          withdrawals,
        })
        const receipts = readStoredReceipts(tx, 1, { compress: stored })
        for (let index = 0; index < count + 70; index++)
          assert.deepEqual(receiptAt(tx, index), receipts?.[index])
      }))

test('reading a summary, a group or a receipt of a large block gets only a few rows', () =>
  withBlock(MANY, (tx) => {
    const bounded = (): Reads => {
      let gets = 0
      return {
        get: (table, key) => (assert.ok(++gets <= 8), tx.get(table, key)),
        seek: (table, key) => tx.seek(table, key),
        next: (table) => tx.next(table),
      }
    }
    assert.equal(readBlockSummary(bounded(), 1, stored)?.transactionCount, MANY)
    assert.equal(readGroup(bounded(), { number: 1, group: 90 }, stored).transactions.length, 32)
    const receipts = readStoredReceipts(tx, 1, { compress: stored })
    for (let index = 0; index < MANY; index += 31)
      assert.deepEqual(receiptAt(bounded(), index), receipts?.[index])
  }))

type Reads = Pick<ReadTx, 'get' | 'seek' | 'next'>

function receiptAt(tx: Reads, index: number) {
  return readStoredReceipt(tx, { number: 1, index }, { compress: stored, logRow: new LogRow() })
}

function withBlock(count: number, check: (tx: WriteTx, frame: Frame) => void): void {
  const logs = Array.from({ length: count }, (_, i) =>
    Array.from({ length: i % 3 }, (_, j) => ({
      address: makeAddress(i),
      topics: [],
      data: Uint8Array.of(j),
    })),
  )
  const frame = createChainBuilder().next({ logs, withdrawals })
  memoryKeyValue().write((tx) => {
    putBlock(sinkInto(tx), frame, stored)
    check(tx, frame)
  })
}

function writeWithoutIndex(tx: WriteTx, { block }: Frame): void {
  const count = Math.ceil(block.transactions.length / 32)
  const groups = Array.from({ length: count }, (_, i) =>
    pack(
      encodeBody({
        ...(i === count - 1 ? block : { header: block.header, ommers: [] }),
        ...groupOf(block, i),
      }),
    ),
  )
  let at = 44 + 4 * count
  const numbers = [count, at, ...groups.map(({ length }) => (at += length))]
  const start = getRange(tx, 'bodies', u32(1), { from: 0, to: 36 })
  replaceParts(tx, 'bodies', u32(1), concatBytes(start, ...numbers.map(u32), ...groups))
}
