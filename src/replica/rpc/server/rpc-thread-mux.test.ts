import assert from 'node:assert/strict'
import test from 'node:test'
import { Channel, type ChannelMailbox, type ChannelMessage } from '#base/io/channel.ts'
import type { ApplierMethods, RpcThreadMethods, ApplierNotification } from '#store/progress/shared-status.ts'
import { createRpcThreadMux } from './rpc-thread-mux.ts'

/**
 * A fake RPC thread: the applier's end of its mailbox, the messages it received, and a way to send requests.
 */
function thread() {
  const received: ApplierNotification[] = []
  const handlers: ((message: ChannelMessage) => void)[] = []
  const mailbox = (own: number): ChannelMailbox => ({
    post: (message) => handlers[1 - own]?.(message),
    onMessage: (handler) => void (handlers[own] = handler),
  })
  const channel = new Channel<RpcThreadMethods, ApplierMethods>(mailbox(0))
  channel.serve({ update: (update) => void received.push(update) })
  return { end: mailbox(1), received, request: () => channel.request('feedEnd', undefined) }
}

test('the multiplexer broadcasts each head change to every RPC thread', () => {
  const { all, add } = createRpcThreadMux()
  const threads = [thread(), thread()]
  for (const { end } of threads) add(end)
  all.post({ kind: 'opened' })
  all.post({ kind: 'moved' })
  for (const { received } of threads) assert.deepEqual(received, [{ kind: 'opened' }, { kind: 'moved' }])
})

test('a replacement RPC thread is notified that the store is open, but not of earlier messages', () => {
  const { all, add } = createRpcThreadMux()
  const old = thread()
  const young = thread()
  const remove = add(old.end)
  all.post({ kind: 'opened' })
  all.post({ kind: 'moved' })
  remove()
  add(young.end)
  all.post({ kind: 'moved' })
  assert.deepEqual(young.received, [{ kind: 'opened' }, { kind: 'moved' }])
  assert.deepEqual(old.received, [{ kind: 'opened' }, { kind: 'moved' }])
})

test('a feed-end reply goes only to the requesting thread', async () => {
  const { all, add } = createRpcThreadMux()
  const first = thread()
  const second = thread()
  add(first.end)
  add(second.end)
  assert.equal(await first.request(), undefined, 'the applier has not started')
  const replies: ((next: number) => void)[] = []
  all.serve({ feedEnd: () => new Promise((resolve) => replies.push(resolve)) })
  const ends = Promise.all([first.request(), second.request()])
  replies[1]?.(20)
  replies[0]?.(10)
  assert.deepEqual(await ends, [10, 20])
})
