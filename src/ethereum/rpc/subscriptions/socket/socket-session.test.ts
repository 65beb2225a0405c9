import assert from 'node:assert/strict'
import { test } from 'node:test'
import '#test/support/wasm.ts'
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { type ByteParts, fromUtf8, joinParts, utf8 } from '#base/lib/bytes.ts'
import { markCached } from '#base/lib/cached-bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import { silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { openScope } from '#base/lib/scope.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { readBody } from '#ethereum/rpc/server/envelope.ts'
import { errorText, resultText } from '#ethereum/rpc/server/errors.ts'
import { createGate } from '#ethereum/rpc/server/gate.ts'
import { createMemoryBudget, FIXED_BUDGET } from '#base/io/memory-budget.ts'
import type { BodyHandler } from '#ethereum/rpc/server/response-texts.ts'
import { createChainEvents } from '#ethereum/rpc/subscriptions/chain-events.ts'
import { subscriptionLimits } from '#ethereum/rpc/subscriptions/limits.ts'
import { HELD_BYTES_MAX } from './socket-subscriptions.ts'
import { createEventMetrics } from '#ethereum/rpc/subscriptions/metrics.ts'
import { WINDOW_INITIAL } from './inbox.ts'
import { sessionDeps, SocketSession } from './socket-session.ts'
import { createTestSocket, UPGRADE } from '#ethereum/rpc/subscriptions/testing/test-socket.ts'
import { DEFAULT_SETTINGS } from '#ethereum/rpc/server/settings.ts'

const block = (number: number): BlockRef => ({
  number,
  hash: `0x${String(number).padStart(64, '0')}` as BlockHash,
})
const call = (id: number, method: string, ...params: unknown[]) => ({ jsonrpc: '2.0', id, method, params })
const result = (id: number, value: unknown) => ({ jsonrpc: '2.0', id, result: value })

/** Each method's result is its name. */
const echo: BodyHandler = (body) => {
  const read = readBody(body)
  if (read.kind === 'rejected') return { jsons: [read.json] }

  const jsons = read.items.flatMap((item) => {
    if (item.kind === 'rejected') return [item.json]
    return item.call.notification ? [] : [resultText(item.call.idText, JSON.stringify(item.call.method))]
  })
  return { batch: read.batch, jsons }
}

const FRONTIER_HEADER = Object.fromEntries(
  'parentHash sha3Uncles miner stateRoot transactionsRoot receiptsRoot logsBloom difficulty gasLimit gasUsed timestamp mixHash nonce hash'
    .split(' ')
    .map((name) => [name, '0x0']),
)

function rig({ response = echo, callerRequestsMax = 10_000, extraData = '0x', budget = FIXED_BUDGET } = {}) {
  const scope = openScope('test')
  const meter = createMeterRegistry()
  const metrics = createEventMetrics(meter)
  const clock = createVirtualClock()
  const header = utf8(
    resultText('1', JSON.stringify({ ...FRONTIER_HEADER, number: '0x1', size: '0x2', extraData })),
  )
  const events = createChainEvents(
    {
      budget,
      clock,
      log: silent,
      metrics,
      request: async () => ({ batch: false, items: [{ kind: 'encoded', parts: [header] }] }),
    },
    scope,
  )
  const gate = createGate(
    { callerRequestsMax, bodyBytesMax: 1_000, requestTimeMaxMs: 30_000 },
    { budget, clock, isLowOnMemory: () => false, onWait() {} },
  )
  const deps = {
    settings: () => DEFAULT_SETTINGS,
    handle: response,
    events,
    gate,
    clock,
    random: createPrng('ids'),
    log: silent,
    metrics,
  }
  const shared = sessionDeps(deps)
  let ended = 0
  const open = (more: Partial<typeof shared> = {}) => {
    const socket = createTestSocket()
    new SocketSession(socket, gate.messagesOf(UPGRADE), { ...shared, ...more }, () => ended++)
    return socket
  }
  let position = 1
  events.served({ position, head: block(1), safe: block(0), finalized: block(0) })
  const grow = async (): Promise<void> => {
    const join = block(position)
    const head = block(position + 1)
    events.addMove({ position: ++position, change: { join, removed: [], added: [head] } })
    events.served({ position, head, safe: block(0), finalized: block(0) })
    await settle()
  }
  return { open, grow, events, clock, scope, meter, ended: () => ended }
}

/** Runs all pending callbacks. */
const settle = () => new Promise((later) => setImmediate(later))

/** Returns the subscription id in the last response. */
const idIn = (got: readonly unknown[]): string => (got.at(-1) as { result: string }).result
const notificationsOf = (got: readonly unknown[], id: string) =>
  got.filter((one) => (one as { params?: { subscription: string } }).params?.subscription === id)

test('SocketSession responds to requests and batches, but not to notifications', async () => {
  const { open, scope } = rig()
  const socket = open()
  socket.emitMessage(call(1, 'a'))
  socket.emitMessage([call(2, 'b'), { jsonrpc: '2.0', method: 'silent' }, call(3, 'c')])
  socket.emitMessage({ jsonrpc: '2.0', method: 'silent' })
  socket.emitMessage([{ jsonrpc: '2.0', method: 'silent' }])
  await settle()
  assert.deepEqual(socket.received, [result(1, 'a'), [result(2, 'b'), result(3, 'c')]])
  await scope.close()
})

test('SocketSession sends the response of a synchronous handler at once, without parsing the message', async (t) => {
  const { open, scope } = rig({ response: () => ({ jsons: [resultText('1', '"a"')] }) })
  const sent: ByteParts[] = []
  const socket = Object.assign(open(), { send: (message: ByteParts) => sent.push(message) })

  const parse = t.mock.method(JSON, 'parse')
  socket.emitMessage(call(1, 'eth_getBlockByNumber', 'latest', true))
  assert.deepEqual([sent, parse.mock.callCount()], [[[resultText('1', '"a"')]], 0])
  await scope.close()
})

test("SocketSession copies the bytes of a reusable buffer, but not a cache's", async () => {
  const cached = utf8('"cached"')
  const pooled = utf8('"pooled"')
  markCached(cached, () => {})
  const { open, scope } = rig({
    response: () => ({ batch: true, jsons: [[cached], [pooled]], free: () => pooled.fill(0) }),
  })
  const sent: ByteParts[] = []
  const socket = Object.assign(open(), { send: (message: ByteParts) => sent.push(message) })

  socket.emitMessage([call(1, 'a'), call(2, 'b')])
  assert.equal(fromUtf8(joinParts(sent.flat())), '["cached","pooled"]')
  assert.ok(sent.flat().includes(cached))
  await scope.close()
})

test('SocketSession finds a subscription call whose name is escaped', async () => {
  const { open, grow, scope } = rig()
  const socket = open()
  socket.emitMessage('{"jsonrpc":"2.0","id":1,"method":"eth_s\\u0075bscribe","params":["newHeads"]}')
  await settle()
  const id = idIn(socket.received)
  await grow()
  assert.equal(notificationsOf(socket.received, id).length, 1)
  await scope.close()
})

test('SocketSession sends each new head until the caller unsubscribes', async () => {
  const { open, grow, scope } = rig()
  const socket = open()
  const other = open()
  socket.emitMessage(call(1, 'eth_subscribe', 'newHeads'))
  await settle()
  const id = idIn(socket.received)
  assert.match(id, /^0x[1-9a-f][0-9a-f]{10,31}$/)
  await grow()
  const [notification] = notificationsOf(socket.received, id) as {
    params: { result: Record<string, unknown> }
  }[]
  assert.equal(notification?.params.result['number'], '0x1')
  assert.equal(notification.params.result['slotNumber'], null)
  assert.ok(!('size' in notification.params.result))
  other.emitMessage(call(2, 'eth_unsubscribe', id))
  socket.emitMessage(call(3, 'eth_unsubscribe', id))
  socket.emitMessage(call(4, 'eth_unsubscribe', id))
  await settle()
  const missing = { code: -32000, message: 'subscription not found' }
  assert.deepEqual(other.received, [{ jsonrpc: '2.0', id: 2, error: missing }])
  assert.deepEqual(socket.received.slice(-2), [result(3, true), { jsonrpc: '2.0', id: 4, error: missing }])
  await grow()
  assert.equal(notificationsOf(socket.received, id).length, 1)
  await scope.close()
})

test("SocketSession starts a batch's subscriptions before its reads, and responds before the first event", async () => {
  const slow = Promise.withResolvers<void>()
  const { open, grow, scope } = rig({
    response: async (body, caller) => {
      await slow.promise
      return echo(body, caller)
    },
  })
  const socket = open()
  const invalid = { jsonrpc: '1.0', id: 7 }
  socket.emitMessage([
    call(1, 'eth_blockNumber'),
    call(2, 'eth_subscribe', 'newHeads'),
    invalid,
    call(3, 'eth_subscribe', 'x'),
    call(4, 'b'),
  ])
  await grow()
  assert.equal(socket.received.length, 0)
  slow.resolve()
  await settle()
  const [responses, ...events] = socket.received as [{ id: number; result: string }[], ...unknown[]]
  assert.deepEqual(
    responses.map(({ id }) => id),
    [1, 2, 7, 3, 4],
  )
  assert.deepEqual([responses[0]?.result, responses[4]?.result], ['eth_blockNumber', 'b'])
  assert.equal(notificationsOf(events, responses[1]?.result ?? '').length, 1)
  await scope.close()
})

test("SocketSession starts and ends a batch's subscriptions only after the side effects before them", async () => {
  let sending = Promise.withResolvers<void>()
  const { open, grow, scope } = rig({
    response: async (body, caller) => {
      await sending.promise
      return echo(body, caller)
    },
  })
  const socket = open()
  const notification = { jsonrpc: '2.0', method: 'eth_sendRawTransaction' }
  socket.emitMessage([notification, call(1, 'eth_subscribe', 'newHeads'), call(2, 'eth_chainId')])
  await grow()
  sending.resolve()
  await settle()
  const [[{ result: id }, last]] = socket.received as [[{ result: string }, unknown]]
  assert.deepEqual([last, socket.received.length], [result(2, 'eth_chainId'), 1])

  sending = Promise.withResolvers()
  socket.emitMessage([call(3, 'eth_sendRawTransactionSync'), call(4, 'eth_unsubscribe', id)])
  await grow()
  sending.resolve()
  await settle()
  await grow()
  assert.equal(notificationsOf(socket.received, id).length, 1)
  assert.deepEqual(socket.received.at(-1), [result(3, 'eth_sendRawTransactionSync'), result(4, true)])
  await scope.close()
})

test('SocketSession sends cursors on request and resumes after one', async () => {
  const { open, grow, scope } = rig()
  const first = open()
  const second = open()
  first.emitMessage(call(1, 'eth_subscribe', 'newHeads', { cursor: true }))
  await settle()
  await grow()
  const { params } = first.received[2] as { params: { cursor: string } }
  await grow()
  second.emitMessage(call(2, 'eth_subscribe', 'newHeads', { cursor: params.cursor }))
  await settle()
  await grow()
  assert.deepEqual(
    second.received.map((message) => (message as { method?: string }).method),
    [undefined, 'eth_subscription', 'drover_cursor', 'eth_subscription'],
  )
  for (const cursor of ['x', 7, null]) second.emitMessage(call(3, 'eth_subscribe', 'logs', { cursor }))
  await settle()
  const errors = second.received
    .slice(4)
    .map((message) => (message as { error: { code: number } }).error.code)
  assert.deepEqual(
    errors.toSorted((a, b) => a - b),
    [-32602, -32602, -32602],
  )
  await scope.close()
})

test('SocketSession calls `sent` once a response is written, and not if the caller left before', async () => {
  let sent = 0
  const response: BodyHandler = async (body, caller) => ({
    ...(await echo(body, caller)),
    sent: () => sent++,
  })
  const { open, scope } = rig({ response })
  const socket = open()
  socket.emitMessage(call(1, 'a'))
  await settle()
  assert.equal(sent, 1)
  socket.unread = 10
  socket.emitMessage(call(2, 'b'))
  await settle()
  assert.equal(sent, 1)
  socket.unread = 0
  socket.emitMessage(call(3, 'c'))
  assert.equal(sent, 2, 'before the next request is answered')
  const disconnected = open()
  disconnected.emitMessage(call(4, 'd'))
  disconnected.disconnect()
  await settle()
  assert.equal(sent, 3)
  await scope.close()
})

test('SocketSession sends events but no response for eth_subscribe without an id', async () => {
  const { open, grow, scope } = rig()
  const socket = open()
  socket.emitMessage({ jsonrpc: '2.0', method: 'eth_subscribe', params: ['newHeads'] })
  await grow()
  assert.equal(socket.received.length, 1)
  await scope.close()
})

const LARGE = { extraData: '0'.repeat(HELD_BYTES_MAX / 2) }

test("SocketSession sends events at the caller's pace, and closes one only when memory is short", async () => {
  let isShort = false
  const budget = { ...FIXED_BUDGET, isExceeded: (bytes: number) => isShort && bytes > HELD_BYTES_MAX }
  const { open, grow, clock, scope, meter } = rig({ ...LARGE, budget })
  const slow = open()
  const stuck = open()
  for (const socket of [slow, stuck]) socket.emitMessage(call(1, 'eth_subscribe', 'newHeads'))
  await settle()
  const [resume] = [slow.stall(), stuck.stall()]
  for (let i = 0; i < 10; i++) await grow()
  assert.equal(slow.received.length, 2)
  resume()
  await clock.advance(3_600_000)
  await grow()
  await clock.advance(1)
  assert.deepEqual(stuck.closed, [])
  isShort = true
  await grow()
  await clock.advance(1)
  assert.deepEqual([slow.received.length, slow.closed], [13, []])
  assert.deepEqual(stuck.closed, [[1013, 'notifications are not read fast enough']])
  assert.match(meter.render(), /drover_websocket_disconnects_total\{reason="slow"\} 1/)
  await scope.close()
})

test("SocketSession answers a resume before a long replay ends, and sends the rest at the caller's pace", async () => {
  const { open, grow, scope } = rig(LARGE)
  const first = open()
  const second = open()
  first.emitMessage(call(1, 'eth_subscribe', 'newHeads', { cursor: true }))
  await settle()
  for (let i = 0; i < 10; i++) await grow()
  const { params } = first.received[2] as { params: { cursor: string } }
  const resume = second.stall()
  second.emitMessage(call(2, 'eth_subscribe', 'newHeads', { cursor: params.cursor }))
  await settle()
  assert.ok(second.received.length <= 4, `${second.received.length} messages`)
  resume()
  await settle()
  assert.equal(notificationsOf(second.received, (second.received[0] as { result: string }).result).length, 10)
  assert.deepEqual(second.closed, [])
  await scope.close()
})

test('SocketSession answers a batch with more long replays than may run at once', async () => {
  const { open, grow, clock, scope } = rig(LARGE)
  const first = open()
  const second = open()
  first.emitMessage(call(1, 'eth_subscribe', 'newHeads', { cursor: true }))
  await settle()
  for (let i = 0; i < 2; i++) await grow()
  const { params } = first.received[1] as { params: { cursor: string } }
  const length = 2 * subscriptionLimits.resumingMax.value
  second.emitMessage(
    Array.from({ length }, (_, id) => call(id, 'eth_subscribe', 'newHeads', { cursor: params.cursor })),
  )
  await settle()
  await clock.advance(100)
  assert.equal((second.received[0] as unknown[]).length, length)
  await scope.close()
})

test('SocketSession loses no event while a slow batch delays the id of its subscription', async () => {
  const slow = Promise.withResolvers<void>()
  const { open, grow, scope } = rig({
    ...LARGE,
    response: (...given) => slow.promise.then(() => echo(...given)),
  })
  const socket = open()
  socket.emitMessage([call(1, 'eth_call'), call(2, 'eth_subscribe', 'newHeads')])
  for (let i = 0; i < 6; i++) await grow()
  slow.resolve()
  await settle()
  assert.deepEqual([socket.received.length, socket.closed], [7, []])
  await scope.close()
})

test('SocketSession still responds to an invalid call when over a limit', async () => {
  const { open, scope } = rig({
    response: (body, caller) =>
      fromUtf8(body).includes('slow') ? new Promise(() => {}) : echo(body, caller),
    callerRequestsMax: 2,
  })
  const socket = open()
  socket.emitMessage(call(1, 'slow'))
  socket.emitMessage({ jsonrpc: '2.0', id: 2 })
  await settle()
  assert.deepEqual(socket.received, [
    { jsonrpc: '2.0', id: 2, error: { code: -32600, message: 'invalid request' } },
  ])
  await scope.close()
})

test('SocketSession times out each call with its own id after waiting at a limit', async () => {
  const { open, clock, scope } = rig({ response: () => new Promise(() => {}), callerRequestsMax: 1 })
  const socket = open()
  socket.emitMessage(call(1, 'slow'))
  socket.emitMessage([call(2, 'a'), call(3, 'b')])
  await clock.advance(29_999)
  assert.equal(socket.received.length, 0)
  await clock.advance(1)
  assert.deepEqual(
    (socket.received[0] as { id: number; error: { code: number } }[]).map(({ id, error }) => [
      id,
      error.code,
    ]),
    [
      [2, -32002],
      [3, -32002],
    ],
  )
  await scope.close()
})

/** Sends a burst of calls that each take this long, and returns how many of the second half ran at once. */
async function concurrencyOf(
  delayMs: number,
  resultBytes: number,
  callerRequestsMax: number,
): Promise<number> {
  const text = resultText('1', `"${'x'.repeat(resultBytes)}"`)
  const started: unknown[] = []
  let running = 0
  let most = 0
  const { open, clock, scope } = rig({
    callerRequestsMax,
    async response(body) {
      running++
      if (started.push(JSON.parse(fromUtf8(body)).id) > 200) most = Math.max(most, running)
      await clock.sleep(delayMs)
      running--
      return { jsons: [text] }
    },
  })
  const socket = Object.assign(open(), { send() {} })
  const ids = Array.from({ length: 400 }, (_, id) => id)
  for (const id of ids) socket.emitMessage(call(id, 'a'))
  socket.drain()
  await clock.advance(30 * delayMs)
  assert.deepEqual([started, running, socket.closed.length], [ids, 0, 1])
  await scope.close()
  return most
}

test("SocketSession runs a burst in order, within the caller's limit and a window for large responses", async () => {
  assert.equal(await concurrencyOf(100, 10, 100), 100)
  assert.equal(await concurrencyOf(100, 1024 * 1024, 100), 32)
})

test('SocketSession opens its window if all calls in it are waiting', async () => {
  const { open, clock, scope } = rig({
    response: (body, caller) =>
      fromUtf8(body).includes('slow') ? new Promise(() => {}) : echo(body, caller),
  })
  const socket = open()
  for (let id = 0; id < WINDOW_INITIAL; id++) socket.emitMessage(call(id, 'slow'))
  socket.emitMessage(call(999, 'a'))
  await clock.advance(1_100)
  assert.deepEqual(socket.received, [{ jsonrpc: '2.0', id: 999, result: 'a' }])
  await scope.close()
})

test('SocketSession lets a light read overtake calls that wait for the window or for the gate', async () => {
  for (const callerRequestsMax of [8, 512]) {
    const { open, scope } = rig({
      callerRequestsMax,
      response: (body, caller) =>
        fromUtf8(body).includes('slow') ? new Promise(() => {}) : echo(body, caller),
    })
    const sockets = [open(), open()]
    for (let id = 0; id < 2 * WINDOW_INITIAL; id++) sockets[0]?.emitMessage(call(id, 'slow'))
    for (const socket of sockets) {
      socket.emitMessage(call(999, 'eth_blockNumber'))
      await settle()
      assert.deepEqual(socket.received, [{ jsonrpc: '2.0', id: 999, result: 'eth_blockNumber' }])
    }
    await scope.close()
  }
})

for (const [name, callerRequestsMax] of [
  ['the gate', 8],
  ['the window', 512],
] as const)
  test(`SocketSession starts transactions in order, ahead of the calls that wait for ${name}`, async () => {
    const started: number[] = []
    const { open, clock, scope } = rig({
      callerRequestsMax,
      async response(body, caller) {
        const { id, method } = JSON.parse(fromUtf8(body))
        if (method !== 'eth_call') started.push(id)
        await clock.sleep(method === 'eth_call' ? 500 : 1)
        return echo(body, caller)
      },
    })
    const socket = open()
    const send = (id: number, raw = '0x01') =>
      socket.emitMessage({ jsonrpc: '2.0', id, method: 'eth_sendRawTransaction', params: [raw] })
    for (let id = 1_000; id < 2_000; id++) socket.emitMessage(call(id, 'eth_call'))

    // They are more than the spare slots, and start before any call has ended.
    const ids = Array.from({ length: 100 }, (_, id) => id)
    for (const id of ids) send(id)
    await clock.advance(200)
    assert.deepEqual(started.splice(0), ids)

    // A large transaction gets no spare slot, but one of the next ordinary ones, and is not overtaken.
    send(100, `0x${'01'.repeat(40_000)}`)
    send(101)
    await clock.advance(100)
    assert.deepEqual(started, [])
    await clock.advance(300)
    assert.deepEqual(started, [100, 101])
    await scope.close()
  })

test('SocketSession frees the place of a waiting message when its connection is lost', async () => {
  const { open, clock, scope } = rig({
    response: (body, caller) => clock.sleep(100).then(() => echo(body, caller)),
    callerRequestsMax: 1,
  })
  const sockets = [open(), open(), open()]
  for (const socket of sockets) socket.emitMessage(call(1, 'a'))
  sockets[1]?.disconnect()
  await clock.advance(200)
  assert.deepEqual(
    sockets.map(({ received }) => received.length),
    [1, 0, 1],
  )
  await scope.close()
})

test('SocketSession takes 420 subscriptions of 45 kB if the memory allows, and else names it', async () => {
  const wide = { ...call(1, 'eth_subscribe', 'logs', {}), padding: 'x'.repeat(45_000) }
  for (const [limitBytes, fitting] of [
    [2 ** 30, 420],
    [2 ** 28, 148],
  ] as const) {
    const uses = [{ source: 'option', usedBytes: 0, limitBytes }] as const
    const { open, scope } = rig({ budget: createMemoryBudget(uses, { isLowOnMemory: () => false }, () => 1) })
    const first = open()
    for (let i = 0; i < 420; i++) {
      first.emitMessage(wide)
      await settle()
    }
    assert.equal(first.received.filter((one) => 'result' in (one as object)).length, fitting)
    for (const refused of first.received.slice(fitting)) {
      assert.match(JSON.stringify(refused), /-32000.*--max-memory/)
      assert.doesNotMatch(JSON.stringify(refused), /try again/)
    }

    first.disconnect()
    const second = open()
    second.emitMessage(wide)
    await settle()
    assert.ok('result' in (second.received[0] as object))
    await scope.close()
  }
})

test("SocketSession serves a caller's other connection while it does not read the first", async () => {
  const { open, scope } = rig({ callerRequestsMax: 4 })
  const unread = open()
  const resume = unread.stall()
  unread.unread = 2 ** 30
  for (let id = 0; id < 1_000; id++) unread.emitMessage(call(id, 'a'))
  await settle()

  const other = open()
  other.emitMessage(call(1, 'b'))
  await settle()
  assert.deepEqual([other.received, unread.received.length], [[result(1, 'b')], WINDOW_INITIAL])
  resume()
  await settle()
  assert.equal(unread.received.length, 1_000)
  await scope.close()
})

test('SocketSession responds to invalid JSON and then closes the connection', async () => {
  const { open, scope } = rig()
  const socket = open()
  socket.emitMessage('{"id":')
  await settle()
  assert.deepEqual(socket.received, [
    { jsonrpc: '2.0', id: null, error: { code: -32700, message: 'parse error' } },
  ])
  assert.deepEqual(socket.closed, [[1000, '']])
  await scope.close()
})

test('SocketSession completes in-flight requests on drain and then closes', async () => {
  const slow = Promise.withResolvers<void>()
  const { open, scope, ended } = rig({
    response: async (body, caller) => {
      await slow.promise
      return echo(body, caller)
    },
  })
  const busy = open()
  const idle = open()
  busy.emitMessage(call(1, 'a'))
  for (const socket of [busy, idle]) socket.drain()
  busy.emitMessage(call(2, 'too late'))
  assert.deepEqual([busy.closed, idle.closed], [[], [[1001, 'server is shutting down']]])
  slow.resolve()
  await settle()
  assert.match(JSON.stringify(busy.received[0]), /"id\\?":2,.*server is shutting down, try again/)
  assert.deepEqual(
    [busy.received.slice(1), busy.closed],
    [[result(1, 'a')], [[1001, 'server is shutting down']]],
  )
  for (const socket of [busy, idle]) socket.disconnect()
  assert.equal(ended(), 2)
  await scope.close()
})

/** Odd blocks have two transactions. Block 3 cannot be traced, and the first trace must be retried. */
function tracedChain(parentOf = (number: number) => `0x${number - 1}`): BodyHandler {
  let traces = 0
  return (body) => {
    const {
      method,
      params: [name],
    } = JSON.parse(fromUtf8(body))
    const found = {
      number: name,
      hash: name,
      parentHash: parentOf(Number(name)),
      transactions: name % 2 === 1 ? ['a', 'b'] : [],
    }
    if (method === 'eth_getBlockByNumber') return { jsons: [resultText('1', JSON.stringify(found))] }
    if (traces++ === 0) return { error: { code: -32005, message: 'busy' } }
    return {
      jsons: [name === '0x3' ? errorText('1', { code: -32000, message: 'no state' }) : resultText('1', '[]')],
    }
  }
}

test('traceChain waits for its reader, and sends the blocks with transactions and the last block', async () => {
  const { open, clock, scope } = rig({ response: tracedChain() })
  const socket = open()
  socket.unread = 1
  socket.emitMessage(call(1, 'debug_subscribe', 'traceChain', '0x0', '0x4'))
  await settle()
  await clock.advance(1_000)
  assert.equal(socket.received.length, 1)
  socket.unread = 0
  await clock.advance(1_000)
  assert.deepEqual(
    socket.received.slice(1).map((one) => (one as { params: { result: unknown } }).params.result),
    [
      { block: '0x1', hash: '0x1', traces: [] },
      { block: '0x3', hash: '0x3', traces: [{ txHash: 'a', error: 'no state' }, null] },
      { block: '0x4', hash: '0x4', traces: [] },
    ],
  )
  socket.emitMessage(call(3, 'debug_subscribe', 'traceChain', '0x0', '0x4'))
  await settle()
  socket.emitMessage(call(4, 'debug_unsubscribe', idIn(socket.received)))
  await clock.advance(1_000)
  assert.deepEqual([socket.received.at(-1), socket.closed], [result(4, true), []])
  await scope.close()
})

test('the traceChain subscriptions of one connection take turns', async () => {
  const { open, clock, scope } = rig({ response: tracedChain() })
  const socket = open()
  socket.emitMessage([1, 2].map((id) => call(id, 'debug_subscribe', 'traceChain', '0x0', '0x4')))
  await settle()
  await clock.advance(1_000)

  const [responses, ...events] = socket.received as [
    { result: string }[],
    ...{ params: { subscription: string } }[],
  ]
  const ids = responses.map(({ result }) => result)
  assert.deepEqual(
    ids.map((id) => notificationsOf(events, id).length),
    [3, 3],
  )
  assert.equal(new Set(events.slice(0, 3).map(({ params }) => params.subscription)).size, 2)
  await scope.close()
})

test('traceChain never continues on another branch', async () => {
  const { open, clock, scope } = rig({ response: tracedChain(() => '0xff') })
  const socket = open()
  socket.emitMessage(call(1, 'debug_subscribe', 'traceChain', '0x0', '0x4'))
  await settle()
  await clock.advance(1_000)
  assert.equal(socket.received.length, 2)
  assert.match(JSON.stringify(socket.closed), /1013/)
  await scope.close()
})

test('SocketSession rejects newPendingTransactions on a replica and points to a gateway', async () => {
  const { open, scope } = rig()
  const socket = open()
  socket.emitMessage(call(1, 'eth_subscribe', 'newPendingTransactions'))
  await settle()
  const error = {
    code: -32601,
    message: 'pending transactions are not available on a replica: subscribe at a gateway',
  }
  assert.deepEqual(socket.received, [{ jsonrpc: '2.0', id: 1, error }])
  await scope.close()
})

test('SocketSession starts no subscription of a batch after the connection is lost', async () => {
  const names = ['newHeads', 'logs', 'transactionReceipts', 'newPendingTransactions', 'syncing', 'relayed']
  for (const isLost of [false, true]) {
    const started: string[] = []
    for (const name of names) {
      const sent = Promise.withResolvers<void>()
      const { open, events, scope } = rig({ response: (...args) => sent.promise.then(() => echo(...args)) })
      const start = () => {
        started.push(name)
        return () => {}
      }
      const socket = open({
        events: { ...events, open: start },
        pending: { open: start, whenActive: () => undefined },
        watchSyncStatus: start,
        clientSubscriptions: {
          has: () => name === 'relayed',
          open: () => ({ started: Promise.resolve(), stop: start() }),
        },
      })
      const params = name === 'logs' ? [name, {}] : [name]
      socket.emitMessage([call(1, 'eth_sendRawTransaction', '0x'), call(2, 'eth_subscribe', ...params)])
      if (isLost) socket.disconnect()
      sent.resolve()
      await settle()
      await scope.close()
    }
    assert.deepEqual(started, isLost ? [] : names)
  }
})
