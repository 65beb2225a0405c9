import assert from 'node:assert/strict'
import { test } from 'node:test'
import { openScope } from '#lib/scope.ts'
import { createVirtualClock } from '#io/testing/virtual-clock.ts'
import { followClient } from './client.ts'

test('followClient coalesces head notifications while the execution client is slow to respond', async () => {
  await using scope = openScope('test')
  const clock = createVirtualClock()
  const received: [numbers: number[], at: number][] = []
  let [head, reads] = [1, 0]
  let notice = (): void => {}
  const call = async (_method: string, [which]: readonly unknown[]): Promise<unknown> => {
    const number = which === 'latest' ? head : Number(which)
    if (which === 'latest' && ++reads === 2) await clock.sleep(1_000)
    return { number, hash: `${number}`, parentHash: `${number - 1}`, timestamp: 0, transactions: [] }
  }
  const client = { call, connected: () => true, run: async (onHead: () => void) => void (notice = onHead) }
  const startMs = clock.nowMs()
  const time = (): number => clock.nowMs() - startMs
  followClient(
    { client, time, onBlocks: (blocks, at) => received.push([blocks.map((one) => one.number), at]) },
    scope,
  )
  for (; head <= 5; head++) {
    await clock.advance(100)
    notice()
    await clock.advance(100)
  }
  head = 5
  await clock.advance(2_000)
  assert.deepEqual(received, [
    [[2], 300],
    [[3, 4, 5], 900],
  ])
  assert.equal(reads, 3)
})
