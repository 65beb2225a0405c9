import assert from 'node:assert/strict'
import test from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { RequestBatcher, type BatchedConnection } from './request-batcher.ts'

/**
 * Each letter of `reads` is a connection that has read data; `s` is slow. In the result a capital is a send,
 * and | marks the end of the reads.
 */
async function orderOf(reads: string): Promise<string> {
  let [order, nowMs] = ['', 0]
  const turns = new RequestBatcher({ batchConnectionsMax: 4, batchDelayMaxMs: 1 }, () => nowMs)
  const connections: Record<string, BatchedConnection> = {}
  for (const name of reads) {
    connections[name] ??= {
      take() {
        order += name
        if (name === 's') nowMs += 1
      },
      send: () => void (order += name.toUpperCase()),
    }
    turns.add(connections[name])
  }
  order += '|'
  await setImmediate()
  return order
}

for (const [title, reads, order] of [
  ['RequestBatcher handles connections that read together as one batch', 'abc', '|abcABC'],
  ['RequestBatcher runs a full batch immediately', 'abcde', 'abcdABCD|eE'],
  ['RequestBatcher delays responses for at most one slow request', 'asb', '|asASbB'],
  ['RequestBatcher does not delay a single client', 'aaaa', 'aaAAaAaA|'],
] as const)
  test(title, async () => assert.equal(await orderOf(reads), order))
