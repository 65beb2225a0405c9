import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { BlockRef } from '#chain/block/block-ref.ts'
import { createPrng } from '#lib/prng.ts'
import type { ChainEvents } from '#rpc/subscriptions/chain-events.ts'
import { cursorText } from '#rpc/subscriptions/resume/cursor.ts'
import { SocketSubscriptions, HELD_BYTES_MAX } from './socket-subscriptions.ts'

test('a replay that exceeds the shared buffer gets a retryable error, and its connection stays open', async () => {
  const block = { number: 1, hash: `0x${'1'.repeat(64)}` } as BlockRef
  const served = { position: 1, head: block }
  const at = { from: served, to: served, block, isRemoved: false, logIndex: 0 }
  const missed = new Uint8Array(0.4 * HELD_BYTES_MAX)
  const events: Partial<ChainEvents> = {
    async resume(_id, _interest, { notify }) {
      notify(missed, at)
      return 'resumed'
    },
    close() {},
    finalized: () => block,
  }
  const subscriptions = new SocketSubscriptions({
    events: events as ChainEvents,
    random: createPrng(1),
    traces: {} as never,
    send: () => assert.fail('it is held'),
    onLost: assert.fail,
    gate: { client: 'a' as never, subscribe: () => undefined, ended() {} },
  })
  const params = ['logs', { cursor: cursorText(at) }]
  const resume = () =>
    subscriptions.handle({
      idText: '1',
      method: 'eth_subscribe',
      params,
      requestText: '',
      notification: false,
    })
  const responses = await Promise.all([resume(), resume(), resume()])
  assert.match(String(responses[2].json), /-32005/)
  assert.equal(subscriptions.release(responses.flatMap(({ newId }) => newId ?? [])).length, 2)
  assert.notEqual((await resume()).newId, undefined)
})
