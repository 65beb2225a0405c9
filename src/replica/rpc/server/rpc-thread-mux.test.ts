import assert from 'node:assert/strict'
import test from 'node:test'
import type { Mailbox } from '#io/mailbox.ts'
import { createRpcThreadMux } from './rpc-thread-mux.ts'
import type { RpcThreadRequest, ApplierNotification } from '#store/progress/shared-status.ts'

/**
 * A fake RPC thread: the applier's end of its mailbox, the messages it received, and a way to send requests.
 */
function thread() {
  const received: ApplierNotification[] = []
  let take: (request: RpcThreadRequest) => void = () => {}
  const end: Mailbox<ApplierNotification, RpcThreadRequest> = {
    post: (update) => void received.push(update),
    onMessage: (handler) => void (take = handler),
  }
  return { end, received, request: (nonce: number) => take({ kind: 'requestFeedEnd', nonce }) }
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
  const [old, young] = [thread(), thread()]
  const remove = add(old.end)
  all.post({ kind: 'opened' })
  all.post({ kind: 'moved' })
  remove()
  add(young.end)
  all.post({ kind: 'moved' })
  assert.deepEqual(young.received, [{ kind: 'opened' }, { kind: 'moved' }])
  assert.deepEqual(old.received, [{ kind: 'opened' }, { kind: 'moved' }])
})

test("a feed-end reply goes only to the requesting thread, with that thread's nonce", () => {
  const { all, add } = createRpcThreadMux()
  const [first, second] = [thread(), thread()]
  const requests: RpcThreadRequest[] = []
  all.onMessage((request) => requests.push(request))
  add(first.end)
  add(second.end)
  first.request(1)
  second.request(1)
  const [one, other] = requests.map(({ nonce }) => nonce)
  assert.notEqual(one, other)
  all.post({ kind: 'feedEnd', nonce: other as number, next: 20 })
  assert.deepEqual(first.received, [])
  assert.deepEqual(second.received, [{ kind: 'feedEnd', nonce: 1, next: 20 }])
  all.post({ kind: 'feedEnd', nonce: one as number, next: undefined })
  assert.deepEqual(first.received, [{ kind: 'feedEnd', nonce: 1, next: undefined }])
})
