import assert from 'node:assert/strict'
import test from 'node:test'
import { silent } from '#base/io/logger.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import type { ClientHead } from './client/fetch.ts'
import { type PollParts, pollClient } from './poll-client.ts'
import { NodeHead } from './status/node-head.ts'

/** Follows 100 blocks, and returns how often the finalized block was read. */
async function finalityReads(blockMs: number): Promise<number> {
  const clock = createVirtualClock()
  const nodeHead = new NodeHead()
  const head = { number: '0x0', timestamp: '0x1', hash: `0x${'11'.repeat(32)}` }
  let reads = 0
  const request = async (_: string, [tag]: string[]) => {
    if (tag === 'finalized') reads++
    return { result: head }
  }

  const parts = {
    options: { heartbeatMs: 1_000 },
    deps: { client: { request }, clock, log: silent },
    nodeHead,
    blockTime: { ms: () => blockMs },
    statusSource: { changed() {}, finality: () => undefined },
    stage: () => ({ kind: 'joining' }),
  }
  void pollClient(parts as unknown as PollParts, new AbortController().signal)

  for (let number = 1; number <= 100; number++) {
    nodeHead.setLatest({ number } as ClientHead, 0)
    await clock.advance(blockMs)
  }
  return reads
}

test('pollClient reads finality after each block, but after every second one at five blocks a second', async () => {
  assert.equal(await finalityReads(450), 101)
  assert.equal(await finalityReads(200), 51)
})
