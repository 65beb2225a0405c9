import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import type { ByteParts } from '#base/lib/bytes.ts'
import { toCallerKey } from '#base/lib/fairness/caller-key.ts'
import { compressResponses, type ContentCoder } from './content-coding.ts'
import type { HttpRequest, HttpResponse } from './http.ts'

/** Creates a handler whose responses have 100 bytes, and whose compressions end only when the test says so. */
function rig() {
  const state = { handled: 0, taken: 0, running: [] as (() => void)[] }
  const coder: ContentCoder = {
    codings: ['gzip'],
    choose: () => 'gzip',
    cached: () => undefined,
    compress: () => new Promise<ByteParts>((resolve) => state.running.push(() => resolve(['coded']))),
    encode: (_, source) => source,
  }
  const respond = (): HttpResponse => {
    state.handled++
    const headers = { 'content-type': 'application/json' }
    return { status: 200, headers, body: 'x'.repeat(100), taken: () => state.taken++ }
  }
  const handle = compressResponses(respond, {
    coder,
    bytesMin: 10,
    concurrencyMax: 1,
    queuedBytesMax: 1_000,
    callerKeyOf: ({ remote }) => toCallerKey(remote),
  })

  const send = async (own: Partial<HttpRequest> = {}) => {
    const { signal } = new AbortController()
    const head = { method: 'POST', target: '/', headers: { 'accept-encoding': 'gzip' }, remote: 'a' }
    return (await handle({ ...head, body: Uint8Array.of(1), signal, ...own })) as HttpResponse
  }
  const finish = async (): Promise<void> => {
    for (await nextTurn(); state.running.length > 0; await nextTurn()) state.running.shift()?.()
  }
  return { state, send, finish }
}

test('compressResponses holds back the requests of a caller whose responses fill the queue, and compresses all', async () => {
  const { state, send, finish } = rig()
  const flood = Array.from({ length: 100 }, () => send())
  await nextTurn()
  assert.deepEqual([state.handled, state.running.length], [8, 1])

  // Another caller, a health check and a request for plain text do not wait.
  const others = [send({ remote: 'b' }), send({ body: new Uint8Array() })]
  assert.equal((await send({ headers: {} })).headers['content-encoding'], undefined)
  assert.equal(state.handled, 11)

  await finish()
  for (const { headers, body } of await Promise.all([...flood, ...others]))
    assert.deepEqual([headers['content-encoding'], body], ['gzip', ['coded']])
  assert.equal(state.taken, 102)
})

test('compressResponses does no further work for callers that have disconnected, and frees their responses', async () => {
  const { state, send } = rig()
  const controllers = Array.from({ length: 20 }, () => new AbortController())
  const responses = controllers.map(({ signal }) => send({ signal }))
  for (const controller of controllers.toReversed()) controller.abort()
  state.running.shift()?.()

  await Promise.all(responses)
  assert.deepEqual([state.handled, state.taken, state.running.length], [8, 8, 0])
})
