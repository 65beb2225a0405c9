import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import test from 'node:test'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import { bigintTo } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import { estimateChangeBytes } from './block-size-estimate.ts'
import { assertClose, estimatedOverUsed } from './testing/estimate-error.ts'
import { createChainBuilder, makeAddress } from './testing/frame-builder.ts'
import { stored } from './testing/stored.ts'

const NONE = new Uint8Array()
const TOKEN = makeAddress(1)

/** Adds the previous values to a frame that changes only slots. Each slot was `value` before. */
function withBefore(frame: Frame, value: bigint): Frame {
  const slotValues = new Uint8Array(frame.delta.slots.values.length)
  for (let at = 0; at < slotValues.length; at += 32) slotValues.set(bigintTo(value, 32), at)
  return { ...frame, before: { exists: NONE, nonces: NONE, balances: NONE, codeHashes: NONE, slotValues } }
}

const CHAINS = [
  { name: 'nearly empty blocks', blocks: 500, transactions: 1, logs: 0, dataBytes: 0, slots: 3 },
  { name: 'token transfers', blocks: 40, transactions: 50, logs: 2, dataBytes: 32, slots: 100 },
  { name: 'long logs', blocks: 40, transactions: 4, logs: 5, dataBytes: 2_500, slots: 40 },
]

for (const { name, blocks, transactions, logs, dataBytes, slots } of CHAINS)
  test(`the estimates are close to a real store for ${name}`, async () => {
    const random = createPrng(name)
    const chain = createChainBuilder()
    const list = <T>(length: number, make: () => T): T[] => Array.from({ length }, make)
    const log = () => ({
      address: TOKEN,
      topics: list(3, () => random.bytes(32)),
      data: random.bytes(dataBytes),
    })
    const slot = () => ({ address: TOKEN, key: random.bytes(32), value: bigintTo(10n ** 20n, 32) })
    const next = () =>
      chain.next({ logs: list(transactions, () => list(logs, log)), slots: list(slots, slot) })

    assertClose(await estimatedOverUsed(list(blocks, () => withBefore(next(), 10n ** 19n))))
  })

test('estimateChangeBytes counts a row only for a key that no other frame changes, and a leaf only for a new one', () => {
  const chain = createChainBuilder()
  const write = (key: bigint, before: bigint, after: bigint): Frame =>
    withBefore(
      chain.next({ slots: [{ address: TOKEN, key: bigintTo(key, 32), value: bigintTo(after, 32) }] }),
      before,
    )

  const changes = estimateChangeBytes([write(1n, 0n, 5n), write(1n, 5n, 0n), write(2n, 5n, 6n)], stored)
  assert.deepEqual(
    changes.map(({ state, leaves }) => [state > 0, leaves]),
    [
      [false, 1],
      [false, -1],
      [true, 0],
    ],
  )
})
