/** Runs relayed subscriptions from a caller's WebSocket, over production links, to simulated nodes. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import '#test/support/wasm.ts'
import type { WebSocketClient } from '#base/io/net/web-socket.ts'
import { createClientSubscriptions } from '#master/pending/client-subscriptions.ts'
import { sessionDeps, SocketSession } from '#ethereum/rpc/subscriptions/socket/socket-session.ts'
import { createTestSocket, UPGRADE } from '#ethereum/rpc/subscriptions/testing/test-socket.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import { openHarness, rpc } from '#gateway/testing/harness.ts'

const REFUSAL = { code: -32602, message: 'Invalid params' }
const MISSED = [[1013, 'notifications were missed, subscribe again']]

/** A node that by default sends a first notification, `hello`, right after it has accepted a subscription. */
function createNode(kind: 'accepts' | 'refuses' | 'silent', { greets = true } = {}) {
  const subscriptions = new Map<string, string>()
  let deliver = (_text: string): void => {}
  let lose = (): void => {}
  const notify = (subscription: string, result: unknown): void =>
    deliver(JSON.stringify({ method: 'eth_subscription', params: { subscription, result } }))
  const send = (text: string): void => {
    const { id, method, params } = JSON.parse(text)
    if (kind === 'silent') return
    if (kind === 'refuses') return deliver(JSON.stringify({ id, error: REFUSAL }))
    if (method === 'eth_unsubscribe')
      return deliver(JSON.stringify({ id, result: subscriptions.delete(params[0]) }))
    subscriptions.set(`0x${id}`, JSON.stringify(params))
    deliver(JSON.stringify({ id, result: `0x${id}` }))
    if (greets) notify(`0x${id}`, 'hello')
  }
  const webSocket: WebSocketClient = {
    connect: async () => ({
      send: (text) => void Promise.resolve(text).then(send),
      onMessage: (handler) => void (deliver = handler),
      onLost: (handler) => void (lose = () => handler('stopped')),
      close: () => subscriptions.clear(),
    }),
  }
  return {
    webSocket,
    subscribed: () => [...subscriptions.values()],
    publish(part: string, result: unknown): void {
      for (const [id, params] of subscriptions) if (params.includes(part)) notify(id, result)
    },
    stop(): void {
      kind = 'refuses'
      lose()
    },
  }
}

async function rig(...nodes: readonly ReturnType<typeof createNode>[]) {
  const harness = await openHarness({
    replicas: [{ respond: () => undefined }],
    masters: nodes.map(() => () => undefined),
    subscribeAt: (i, clock) =>
      createClientSubscriptions(
        { url: 'ws://client', timeoutMs: 1_000 },
        { clock, ...(nodes[i] ?? assert.fail()) },
      ),
  })
  const deps = sessionDeps(harness.gateway.sockets)
  const connect = (remote = UPGRADE.remote) => {
    const socket = createTestSocket()
    new SocketSession(socket, deps.gate.messagesOf({ ...UPGRADE, remote }), deps, () => {})
    const messages = socket.received as {
      result?: string
      error?: typeof REFUSAL
      params?: { result: unknown }
    }[]
    return {
      socket,
      results: () => messages.flatMap(({ params }) => (params ? [params.result] : [])),
      async call(method: string, ...params: unknown[]) {
        const index = messages.length
        socket.emitMessage(rpc(method, params))
        while (messages.length === index) await harness.clock.advance(5)
        await harness.clock.advance(5)
        return messages[index] ?? {}
      },
    }
  }
  return { ...harness, connect }
}

test("BNB Smart Chain's subscriptions are relayed by default", async () => {
  const node = createNode('accepts')
  await using cluster = await rig(node)
  for (const name of ['newFinalizedHeaders', 'newVotes']) {
    const caller = cluster.connect()
    await caller.call('eth_subscribe', name)
    node.publish(name, name)
    await cluster.clock.advance(10)
    assert.deepEqual(caller.results(), ['hello', name])
  }
})

test('callers with equal parameters share a subscription, which ends with the last of them', async () => {
  const node = createNode('accepts')
  await using cluster = await rig(node)
  const first = cluster.connect()
  const second = cluster.connect()
  const other = cluster.connect()
  const { result: id } = await first.call('eth_subscribe', 'pendingLogs', { address: 'a' })
  await second.call('eth_subscribe', 'pendingLogs', { address: 'a' })
  await other.call('eth_subscribe', 'newFlashblocks')
  assert.equal(node.subscribed().length, 2)
  const large = 'x'.repeat(100_000)
  node.publish('pendingLogs', 1)
  node.publish('newFlashblocks', large)
  await cluster.clock.advance(10)
  await first.call('eth_unsubscribe', id)
  node.publish('pendingLogs', 2)
  await cluster.clock.advance(10)
  assert.deepEqual(
    [first.results(), second.results(), other.results()],
    [
      ['hello', 1],
      [1, 2],
      ['hello', large],
    ],
  )
  second.socket.disconnect()
  await cluster.clock.advance(10)
  assert.deepEqual(node.subscribed(), ['["newFlashblocks"]'])
  other.socket.disconnect()
  await cluster.clock.advance(10)
  assert.deepEqual(node.subscribed(), [])
})

const addressOf = (i: number): string => `0x${i.toString(16).padStart(40, '0')}`

test('any number of pendingLogs filters share one subscription, which ends with the last of them', async () => {
  const node = createNode('accepts', { greets: false })
  await using cluster = await rig(node)
  const many = cluster.connect()
  const one = cluster.connect()
  const all = cluster.connect()
  const count = gatewayLimits.clientSubscriptionsMax.value + 10
  for (let i = 0; i < count; i++)
    many.socket.emitMessage(rpc('eth_subscribe', ['pendingLogs', { address: addressOf(i) }]))
  const { result: id } = await one.call('eth_subscribe', 'pendingLogs', { address: addressOf(1) })
  await all.call('eth_subscribe', 'pendingLogs')
  await cluster.clock.advance(200)
  assert.deepEqual(node.subscribed(), ['["pendingLogs"]'])

  const logs = [1, count - 1, count, 1].map((i) => ({ address: addressOf(i), topics: [], removed: false }))
  for (const log of logs.slice(0, 3)) node.publish('pendingLogs', log)
  await cluster.clock.advance(10)
  await one.call('eth_unsubscribe', id)
  node.publish('pendingLogs', logs[3])
  await cluster.clock.advance(10)
  assert.deepEqual([many.results(), one.results(), all.results()], [logs.toSpliced(2, 1), [logs[0]], logs])

  for (const caller of [many, all]) caller.socket.disconnect()
  await cluster.clock.advance(10)
  assert.deepEqual(node.subscribed(), [])
})

test('a pendingLogs filter may be larger than a node would be sent', async () => {
  const node = createNode('accepts', { greets: false })
  await using cluster = await rig(node)
  const address = Array.from({ length: 2_000 }, (_, i) => addressOf(i))
  assert.ok((await cluster.connect().call('eth_subscribe', 'pendingLogs', { address })).result)
  assert.deepEqual(node.subscribed(), ['["pendingLogs"]'])
})

test('a pendingLogs filter in an unknown form gets the error of the node', async () => {
  await using cluster = await rig(createNode('refuses'))
  const { error } = await cluster.connect().call('eth_subscribe', 'pendingLogs', { Address: addressOf(1) })
  assert.deepEqual(error, REFUSAL)
})

test('a notification of pendingLogs that is not a log closes the WebSocket', async () => {
  const node = createNode('accepts', { greets: false })
  await using cluster = await rig(node)
  const caller = cluster.connect()
  await caller.call('eth_subscribe', 'pendingLogs', { address: addressOf(1) })
  node.publish('pendingLogs', [{ address: addressOf(1), topics: [] }])
  await cluster.clock.advance(10)
  assert.deepEqual([caller.results(), caller.socket.closed], [[], MISSED])
})

test("a subscription passes over nodes that refuse or stay silent, and otherwise gets a node's error", async () => {
  const node = createNode('accepts')
  await using cluster = await rig(createNode('refuses'), createNode('silent'), node)
  const caller = cluster.connect()
  assert.ok((await caller.call('eth_subscribe', 'newFlashblocks')).result)
  assert.equal((await caller.call('eth_subscribe', 'unlisted')).error?.code, -32601)
  node.stop()
  await cluster.clock.advance(10)
  assert.deepEqual((await cluster.connect().call('eth_subscribe', 'newFlashblocks')).error, REFUSAL)
})

for (const loss of ['client', 'master', 'response from the node', 'notification that is too large'] as const)
  test(`the loss of a ${loss} closes the WebSocket, and a new subscription works`, async () => {
    const first = createNode('accepts')
    const second = createNode('accepts')
    await using cluster = await rig(first, second)
    const master = cluster.masters[0] ?? assert.fail()
    const caller = cluster.connect()
    await caller.call('eth_subscribe', 'newFlashblocks')
    await cluster.clock.advance(6_000)
    assert.deepEqual([first.subscribed().length, caller.socket.closed], [1, []])
    if (loss === 'client') first.stop()
    else if (loss === 'master') master.port.close()
    else if (loss === 'response from the node') master.client = { ...master.client, state: 'silent' }
    else first.publish('', 'x'.repeat(8 * 1024 * 1024))
    await cluster.clock.advance(loss === 'response from the node' ? 6_000 : 10)
    assert.deepEqual([first.subscribed(), caller.socket.closed], [[], MISSED])
    const next = cluster.connect()
    await next.call('eth_subscribe', 'newFlashblocks')
    assert.deepEqual(next.results(), ['hello'])
  })

test('one caller can neither take all subscriptions nor send parameters that would close the connection', async () => {
  await using cluster = await rig(createNode('accepts'))
  const greedy = cluster.connect()
  const other = cluster.connect('10.0.0.2')
  const count = gatewayLimits.clientSubscriptionsMax.value
  for (let i = 0; i < count; i++) greedy.socket.emitMessage(rpc('eth_subscribe', ['pendingLogs', i]))
  await cluster.clock.advance(200)
  assert.equal((await greedy.call('eth_subscribe', 'newFlashblocks')).error?.code, -32000)
  assert.ok((await other.call('eth_subscribe', 'newFlashblocks')).result)
  assert.ok((await greedy.call('eth_subscribe', 'newFlashblocks')).result, 'joining costs no permit')
  assert.equal((await other.call('eth_subscribe', 'pendingLogs', 'x'.repeat(70_000))).error?.code, -32602)
  greedy.socket.disconnect()
  assert.ok((await cluster.connect().call('eth_subscribe', 'newVotes')).result)
})

test('a refused subscription is to be retried only while a node that has offered it is away', async () => {
  await using cluster = await rig(createNode('refuses'), createNode('accepts', { greets: false }))
  const first = cluster.connect()
  await first.call('eth_unsubscribe', (await first.call('eth_subscribe', 'newVotes')).result)
  await cluster.masters[1]?.port.close()
  await cluster.clock.advance(1_000)

  const codeOf = async (name: string) => (await cluster.connect().call('eth_subscribe', name)).error?.code
  assert.deepEqual([await codeOf('newVotes'), await codeOf('newFlashblocks')], [-32005, REFUSAL.code])
})
