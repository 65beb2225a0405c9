import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Call } from '#ethereum/rpc/server/envelope.ts'
import { BatchResponses } from './batch-responses.ts'

const call = { idText: '1', notification: false } as Call
const TEN_MB = { kind: 'encoded', parts: [new Uint8Array(10_000_001)] } as const

for (const [bytesMax, served, rest] of [
  [25_000_000, 3, -32003],
  [100_000_000, 6, 'forward'],
] as const)
  test(`with a limit of ${bytesMax} bytes, a gateway gets ${served} responses of 10 MB, and then ${rest}`, () => {
    const responses = new BatchResponses(true, bytesMax)
    let count = 0
    while (!responses.isFull) responses.setWithinLimit(count++, TEN_MB, call)

    const { items } = responses.toResponse({ number: 1, hash: '0x' as never }, 1)
    assert.deepEqual(items, Array(served).fill(TEN_MB))
    const { item, errorCode } = responses.skip(call)
    assert.equal(errorCode ?? item.kind, rest)
  })
