import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Fault } from '#base/lib/fault.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { createCallTracker } from './calls.ts'
import { createBestEffortCalls } from './cancellable-calls.ts'
import type { ExecutionClient } from './client.ts'
import { createResponsePacer } from './response-pacer.ts'

const TIME_MAX_MS = 1_000

/** Creates a node that responds to `fast` immediately, rejects `wrong`, fails `lost` and never responds to `slow`. */
function client(onEnd: () => void): ExecutionClient {
  return {
    request: async (_, [how]) => {
      if (how === 'slow') return new Promise(() => {})
      if (how === 'lost') throw new Fault('master/client-timeout', 'no answer')
      return how === 'fast' ? { result: 7 } : { error: { code: -32000, message: 'reverted' } }
    },
    call: () => assert.fail('a refusal is no fault here'),
    connected: () => true,
    async run(onHead, signal) {
      onHead()
      await new Promise<void>((end) => signal.addEventListener('abort', () => end()))
      onEnd()
    },
  }
}

test('BestEffortCalls closes the connection at the timeout and keeps the results that arrived', async () => {
  for (const isDialled of [true, false]) {
    const clock = createVirtualClock()
    let ended = 0
    const brief = createBestEffortCalls(() => client(() => ended++), { isPersistent: isDialled, clock })
    const pending = brief.request(
      'eth_createAccessList',
      [['fast'], ['slow'], ['wrong'], ['lost'], ['fast']],
      TIME_MAX_MS,
    )
    await clock.advance(TIME_MAX_MS - 1)
    assert.equal(ended, 0)
    await clock.advance(1)
    assert.deepEqual(await pending, [7, undefined, undefined, undefined, 7])
    assert.equal(ended, isDialled ? 1 : 0)
    assert.deepEqual(await brief.request('eth_createAccessList', [['fast'], ['wrong']], TIME_MAX_MS), [
      7,
      undefined,
    ])
  }
})

test('large responses take turns across connections, and delay neither small ones nor lost ones', async () => {
  const clock = createVirtualClock()
  let parsedMs = 0
  // Each parse seems to take 10 ms.
  const pacer = createResponsePacer({ after: clock.after, nowMs: () => (parsedMs += 10) })
  const settled: string[] = []
  const respond = async (name: string, mib: number) => {
    const calls = createCallTracker({ timeoutMs: TIME_MAX_MS, pacer }, clock, async () => {})
    calls.request('eth_getLogs', []).then(
      () => settled.push(`${name} at ${clock.nowMs() - startMs}`),
      () => settled.push(`${name} lost`),
    )
    await clock.advance(0)
    calls.receive(JSON.stringify({ id: 1, result: 'x'.repeat(mib * 2 ** 20) }), 1)
    return calls
  }
  const startMs = clock.nowMs()
  await respond('first', 2)
  const cancelled = await respond('second', 4)
  await respond('third', 1)
  await respond('small', 0.5)
  cancelled.failAll(new Fault('master/client-lost', 'closed'))
  await clock.advance(39)
  assert.deepEqual(settled, ['first at 0', 'small at 0', 'second lost'])
  await clock.advance(2)
  assert.equal(settled[3], 'third at 40')
})
