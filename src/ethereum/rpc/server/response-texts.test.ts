import assert from 'node:assert/strict'
import test from 'node:test'
import { Semaphore } from '#base/lib/semaphore.ts'
import { collectBody } from '#base/io/net/http.ts'
import type { Call } from './envelope.ts'
import { textsOf } from './response-texts.ts'

/** Buffers a response of 60 pieces of 10 bytes. */
async function outcomeOf(
  quota: Semaphore,
  signal = new AbortController().signal,
  method = 'eth_getLogs',
): Promise<string> {
  let left = 60
  let isCancelled = false
  const stream = {
    next: () => (left-- > 0 ? ['0123456789'] : undefined),
    cancel: () => void (isCancelled = true),
  }
  const {
    texts: [text = []],
    release,
  } = await textsOf({ jsons: [stream] }, () => [{ idText: '1', method } as Call], {
    quota,
    signal,
    callerKey: 7,
  })
  const bytes = await collectBody({ body: text })
  release?.()
  if (isCancelled) return `error ${JSON.parse(String.fromCharCode(...bytes)).error.code}`
  return `${bytes.length} bytes${'next' in text ? ', streamed' : ''}`
}

test('textsOf streams concurrent long responses over the shared quota, and then releases it', async () => {
  const quota = new Semaphore(1_000, { fairShare: true })
  const crowd = await Promise.all([1, 2, 3].map(() => outcomeOf(quota)))
  assert.deepEqual(crowd, Array(3).fill('600 bytes, streamed'))
  assert.equal(await outcomeOf(quota), '600 bytes')
})

test('textsOf stops buffering a response once the connection is lost', async () => {
  assert.equal(
    await outcomeOf(new Semaphore(1_000, { fairShare: true }), AbortSignal.abort()),
    'error -32005',
  )
})

test('textsOf does not invite a retry of a method that may have side effects', async () => {
  const quota = new Semaphore(1_000, { fairShare: true })
  assert.equal(await outcomeOf(quota, AbortSignal.abort(), 'eth_sendBundle'), 'error -32002')
})

test('textsOf omits `sent` when errors replace a batch, so a filter does not advance', async () => {
  const broken = { next: () => Promise.reject(new Error('lost')), cancel() {} }
  const collector = {
    signal: new AbortController().signal,
    callerKey: 'a' as never,
    quota: new Semaphore(1, { fairShare: true }),
  }
  const { sent } = await textsOf({ jsons: ['[]', broken], sent: assert.fail }, () => [], collector)
  assert.equal(sent, undefined)
})
