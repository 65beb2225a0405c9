import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Fault } from '#lib/fault.ts'
import { createVirtualClock } from '#io/testing/virtual-clock.ts'
import { createBestEffortCalls } from './cancellable-calls.ts'
import type { ExecutionClient } from './client.ts'

const TIME_MAX_MS = 1_000

/**
 * Creates a client that responds to `fast` immediately, rejects `wrong`, fails `lost` and never responds to
 * `slow`.
 */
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
