import assert from 'node:assert/strict'
import test from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { Turns, type TurnTaker } from './turns.ts'

/** Each letter is a connection that has read. `s` is slow. In the result a capital is a send, and | ends the reading. */
async function orderOf(reads: string): Promise<string> {
  let [order, nowMs] = ['', 0]
  const turns = new Turns({ batchConnectionsMax: 4, batchDelayMaxMs: 1 }, () => nowMs)
  const takers: Record<string, TurnTaker> = {}
  for (const name of reads) {
    takers[name] ??= {
      take() {
        order += name
        if (name === 's') nowMs += 1
      },
      send: () => void (order += name.toUpperCase()),
    }
    turns.add(takers[name])
  }
  order += '|'
  await setImmediate()
  return order
}

for (const [fact, reads, order] of [
  ['connections that are read together are answered together', 'abc', '|abcABC'],
  ['a full turn is taken at once', 'abcde', 'abcdABCD|eE'],
  ['answers do not wait for more than one slow request', 'asb', '|asASbB'],
  ['a single client does not wait for a turn', 'aaaa', 'aaAAaAaA|'],
] as const)
  test(fact, async () => assert.equal(await orderOf(reads), order))
