import assert from 'node:assert/strict'
import { test } from 'node:test'
import '#test/support/wasm.ts'
import { silent } from '#base/io/logger.ts'
import { isStream } from '#base/io/net/http.ts'
import { utf8 } from '#base/lib/bytes.ts'
import { markCached } from '#base/lib/cached-bytes.ts'
import type { RpcResponse } from '#ethereum/rpc/server/response.ts'
import { openHarness, requestOf, rpc } from '#gateway/testing/harness.ts'
import { echoHead, headAt, type StubReplica, startStubReplica } from '#gateway/testing/stub-replica.ts'

const ACCOUNT = `0x${'11'.repeat(20)}`
const BALANCE = rpc('eth_getBalance', [ACCOUNT, 'latest'])
const callOf = (n: number) => rpc('eth_call', [{ to: ACCOUNT, gas: `0x${n.toString(16)}` }, 'latest'])
const NEVER = () => new Promise<never>(() => {})

type Options = Parameters<typeof openHarness>[0]
const echo: StubReplica['respond'] = (body, { head }) => echoHead(body, head)

/** Starts a gateway beside one replica, and a remote replica of the same name. Both respond synchronously. */
async function open(own: Partial<Options['replicas'][number]> = {}, more: Partial<Options> = {}) {
  const replica = { name: 'twin', respond: () => undefined }
  const stage = await openHarness({ replicas: [{ ...replica, ...own }, replica], hasLocal: true, ...more })
  const [local, remote] = stage.replicas as [StubReplica, StubReplica]
  for (const one of stage.replicas) one.respond = echo

  const counts = () => stage.replicas.map(({ received }) => received.length)
  return Object.assign(stage, { local, remote, counts })
}

function encoded(result: Uint8Array, free?: () => void): RpcResponse {
  const parts = ['{"jsonrpc":"2.0","id":1,"result":', result, '}']
  return { batch: false, items: [{ kind: 'encoded', parts }], block: headAt(5).head, ...(free && { free }) }
}

const resultOf = (length: number): Uint8Array => utf8(`"0x${'a'.repeat(length)}"`)

test('the replica in the thread serves reads and batches at the served head, without a promise', async () => {
  await using stage = await open({}, { cacheBytes: 100_000 })

  for (const body of [BALANCE, BALANCE, callOf(1), [BALANCE, callOf(2)]]) {
    const response = stage.gateway.handle(requestOf(body))
    assert(!(response instanceof Promise))
    assert.equal(response.headers['x-block-number'], '105')
  }
  assert.deepEqual(stage.counts(), [4, 0])
})

test('a repeated call to the replica in the thread is served from the cache', async () => {
  await using stage = await open({}, { cacheBytes: 100_000 })

  for (let i = 0; i < 5; i++) assert.equal((await stage.post(callOf(1))).json.result, 105)
  assert.deepEqual(stage.counts(), [2, 0])
})

test('reads leave the thread while its replica lacks the head, and return afterwards', async () => {
  await using stage = await open()

  stage.remote.apply(headAt(6))
  await stage.clock.advance(1_000)
  assert.equal((await stage.post(BALANCE)).json.result, 106)
  assert.deepEqual(stage.counts(), [0, 1])

  stage.local.apply(headAt(6))
  await stage.clock.advance(50)
  for (let i = 0; i < 4; i++) await stage.post(BALANCE)
  assert.deepEqual(stage.counts(), [4, 1])
})

for (const [name, own] of Object.entries({
  index: { holds: 'index' },
  'on-demand': { isOnDemand: true },
} as const))
  test(`a balance leaves the thread of an ${name} replica, and a block does not`, async () => {
    await using stage = await open(own)

    for (let i = 0; i < 4; i++) await stage.post(BALANCE)
    for (let i = 0; i < 3; i++) await stage.post(rpc('eth_getBlockByNumber', ['latest', false]))
    assert.deepEqual(stage.counts(), [3, 4])
  })

test('traces have no preference for the replica in the thread', async () => {
  await using stage = await open({ name: 'z' })

  for (let i = 0; i < 4; i++) await stage.post(rpc('debug_traceBlockByNumber', ['latest']))
  assert.deepEqual(stage.counts(), [0, 4])
})

const FAILURES = {
  throws() {
    throw new Error('broken')
  },
  rejects: () => Promise.reject(new Error('broken')),
}
for (const [how, respond] of Object.entries(FAILURES))
  test(`a read is logged and retried elsewhere if the handler in the thread ${how}`, async () => {
    const errors: unknown[] = []
    await using stage = await open({
      log: { ...silent, error: (_, fields) => errors.push(fields?.['error']) },
    })
    stage.local.respond = respond

    assert.equal((await stage.post(BALANCE)).json.result, 105)
    assert.deepEqual([stage.counts(), errors], [[1, 1], ['broken']])
  })

test('the result of a read during which the replica disconnects is freed, and the read is retried elsewhere', async () => {
  await using stage = await open()
  let freed = 0
  stage.local.respond = () => {
    stage.local.port.local.disconnect()
    return encoded(resultOf(10_000), () => freed++)
  }

  assert.equal((await stage.post(BALANCE)).json.result, 105)
  assert.deepEqual([stage.counts(), freed], [[1, 1], 1])
})

test('a slow read in the thread is hedged, and then cancelled', async () => {
  await using stage = await open()
  let signal: AbortSignal | undefined
  stage.local.respond = (_, context) => {
    signal = context.signal
    return NEVER()
  }

  assert.equal((await stage.post(BALANCE)).json.result, 105)
  await stage.clock.advance(10)
  assert.equal(signal?.aborted, true)
})

test('a call in the thread ends at its deadline', async () => {
  await using stage = await open({}, { timeoutMs: 1_000 })
  stage.local.respond = NEVER

  assert.equal((await stage.post(callOf(1))).json.error.code, -32002)
  await stage.clock.advance(10)
  assert.equal(stage.local.port.inFlight(), 0)
})

test('a draining replica finishes the call of its own thread, and its successor is called directly', async () => {
  await using stage = await open()
  stage.local.respond = (body, context) => stage.clock.sleep(2_000).then(() => echo(body, context))
  const running = stage.begin(callOf(1))
  let isDrained = false
  void stage.local.port.drain().done.then(() => (isDrained = true))

  await stage.post(BALANCE)
  await stage.clock.advance(1_000)
  assert.deepEqual([stage.counts(), isDrained], [[1, 1], false])
  await stage.clock.advance(2_000)
  assert.deepEqual([(await running).json.result, isDrained], [105, true])

  await stage.local.port.close()
  stage.replicas[0] = Object.assign(await startStubReplica({ address: 'r0:1', at: headAt(5) }, stage), {
    respond: echo,
  })
  await stage.clock.advance(5_000)
  assert(!(stage.gateway.handle(requestOf(BALANCE)) instanceof Promise))
})

test('the replica in the thread does not count as silent when its status is late', async () => {
  await using stage = await open()
  void stage.local.block(5_000)

  await stage.clock.advance(3_000)
  await stage.post(BALANCE)
  assert.deepEqual(stage.counts(), [1, 0])
})

test('heavy calls spill over from a queue in the thread, and light reads stay', async () => {
  await using stage = await open()
  stage.local.respond = NEVER

  for (let n = 1; n <= 6; n++) void stage.begin(callOf(n))
  await stage.clock.advance(5)
  assert.deepEqual(stage.counts(), [4, 2])

  stage.local.respond = echo
  for (let i = 0; i < 3; i++) await stage.post(BALANCE)
  assert.deepEqual(stage.counts(), [7, 2])
})

test('heavy calls stay in the thread while the other replica has half as many', async () => {
  await using stage = await open()
  for (const replica of stage.replicas) replica.respond = NEVER

  for (let n = 1; n <= 30; n++) void stage.begin(callOf(n))
  await stage.clock.advance(5)
  assert.deepEqual(stage.counts(), [20, 10])
})

test('a long result is passed on uncopied, and is freed once when it has been sent', async () => {
  await using stage = await open()
  const result = resultOf(100_000)
  let freed = 0
  stage.local.respond = () => encoded(result, () => freed++)

  const { body, taken } = await stage.gateway.handle(requestOf(BALANCE))
  assert(Array.isArray(body) && body.includes(result))
  assert.equal(freed, 0)
  taken?.()
  taken?.()
  assert.equal(freed, 1)
})

test('a result of megabytes is streamed, unless it is cached', async () => {
  await using stage = await open()
  const result = resultOf(2_000_000)
  stage.local.respond = () => encoded(result)

  const streamed = await stage.post(callOf(1))
  assert.deepEqual([isStream(streamed.body), streamed.json.result.length], [true, 2_000_002])

  markCached(result, () => {})
  const { body } = await stage.post(callOf(1))
  assert(Array.isArray(body) && body.includes(result))
})

test('a short result in parts becomes a string, in which the gateway looks for "not found"', async () => {
  await using stage = await open()
  stage.local.respond = () => encoded(utf8('null'))

  assert.equal((await stage.post(BALANCE)).body, '{"jsonrpc":"2.0","id":1,"result":null}')
})
