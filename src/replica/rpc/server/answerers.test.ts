import assert from 'node:assert/strict'
import test from 'node:test'
import type { Mailbox } from '#io/mailbox.ts'
import { joinAnswerers } from './answerers.ts'
import type { AnswererAsks, ApplierNews } from '#store/progress/shared-status.ts'

/**
 * A fake RPC thread: the applier's end of its mailbox, the messages it received, and a way to send requests.
 */
function thread() {
  const heard: ApplierNews[] = []
  let take: (ask: AnswererAsks) => void = () => {}
  const end: Mailbox<ApplierNews, AnswererAsks> = {
    post: (news) => void heard.push(news),
    onMessage: (handler) => void (take = handler),
  }
  return { end, heard, ask: (nonce: number) => take({ kind: 'askFeedEnd', nonce }) }
}

test('the multiplexer broadcasts each head change to every RPC thread', () => {
  const { all, add } = joinAnswerers()
  const threads = [thread(), thread()]
  for (const { end } of threads) add(end)
  all.post({ kind: 'opened' })
  all.post({ kind: 'moved' })
  for (const { heard } of threads) assert.deepEqual(heard, [{ kind: 'opened' }, { kind: 'moved' }])
})

test('a replacement RPC thread is notified that the store is open, but not of earlier messages', () => {
  const { all, add } = joinAnswerers()
  const [old, young] = [thread(), thread()]
  const remove = add(old.end)
  all.post({ kind: 'opened' })
  all.post({ kind: 'moved' })
  remove()
  add(young.end)
  all.post({ kind: 'moved' })
  assert.deepEqual(young.heard, [{ kind: 'opened' }, { kind: 'moved' }])
  assert.deepEqual(old.heard, [{ kind: 'opened' }, { kind: 'moved' }])
})

test("a feed-end reply goes only to the requesting thread, with that thread's nonce", () => {
  const { all, add } = joinAnswerers()
  const [first, second] = [thread(), thread()]
  const asks: AnswererAsks[] = []
  all.onMessage((ask) => asks.push(ask))
  add(first.end)
  add(second.end)
  first.ask(1)
  second.ask(1)
  const [one, other] = asks.map(({ nonce }) => nonce)
  assert.notEqual(one, other)
  all.post({ kind: 'feedEnd', nonce: other as number, next: 20 })
  assert.deepEqual(first.heard, [])
  assert.deepEqual(second.heard, [{ kind: 'feedEnd', nonce: 1, next: 20 }])
  all.post({ kind: 'feedEnd', nonce: one as number, next: undefined })
  assert.deepEqual(first.heard, [{ kind: 'feedEnd', nonce: 1, next: undefined }])
})
