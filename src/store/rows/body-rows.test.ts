import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import test from 'node:test'
import type { Compressor } from '#io/compress.ts'
import { u32 } from '#store/codec/bytes.ts'
import { putParts } from '#store/parts.ts'
import { createChainBuilder, makeAddress } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { bodyValue, readBody, readGroup } from './body-rows.ts'

for (const count of [0, 1, 32, 33, 64, 200])
  test(`readBody and readGroup decode a body of ${count} transactions`, () => {
    const withdrawals = [{ index: 1n, validatorIndex: 2n, address: makeAddress(3), amount: 4n }]
    const frame = createChainBuilder().next({ logs: Array.from({ length: count }, () => []), withdrawals })
    const [{ senders }, transactions] = [frame.block, frame.block.transactions.map(({ raw }) => raw)]
    const value = bodyValue(frame, stored)
    memoryKeyValue().write((tx) => {
      putParts(tx, 'bodies', u32(1), value)
      assert.deepEqual(readBody(tx, 1, stored)?.body, { senders, transactions, ommers: [], withdrawals })
      let expanded = 0
      const counting: Compressor = {
        ...stored,
        decompress: (_, packed) => ((expanded += packed.length), packed),
      }
      for (let group = 0; group < 9; group++) {
        const found = readGroup(tx, { number: 1, group }, counting)
        assert.deepEqual(found.transactions, transactions.slice(32 * group, 32 * group + 32))
        assert.deepEqual(found.senders, senders.slice(32 * group, 32 * group + 32))
      }
      if (count > 32) assert.ok(expanded < value.length, 'each group is expanded once')
    })
  })
