import assert from 'node:assert/strict'
import { mock, test } from 'node:test'
import '#test/support/wasm.ts'
import type { CallRouteDeps } from '#gateway/forward/call-route.ts'
import { InternalReader } from '#gateway/forward/internal-reads.ts'
import { createTestHead } from '#gateway/testing/test-head.ts'
import { createGatewayMetrics, GATEWAY_CONDITIONS } from '#gateway/metrics.ts'
import { createTestForwarder } from '#gateway/testing/forwarder.ts'
import { SECRET, block, echoHead, headAt, startStubReplica } from '#gateway/testing/stub-replica.ts'
import { silent } from '#base/io/logger.ts'
import { threadAddress } from '#base/io/net/transport.ts'
import { createMemoryTransport } from '#base/io/testing/memory-transport.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { createBufferPool } from '#base/lib/buffer-pool.ts'
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'
import { openScope } from '#base/lib/scope.ts'
import type { Link } from '#cluster/link/client.ts'
import { createDirectory } from '#cluster/link/directory.ts'
import { createConditions } from '#base/telemetry/conditions.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { Links } from './links.ts'
import { BLOCK_READS } from './requirements.ts'
import { Router, type RouteResult } from './router.ts'
import { SilentLoad } from './silent-load.ts'
import { DEFAULT_SETTINGS } from '#ethereum/rpc/server/settings.ts'
import { WITHOUT_NODES } from '#gateway/testing/without-nodes.ts'
import { checksum } from '#base/io/node/checksum/crc32c.ts'

const CALL = utf8('{"jsonrpc":"2.0","id":1,"method":"eth_getBalance","params":[]}')
const forEver = new AbortController().signal

/** Starts replicas at the given positions and a router over them, on virtual time. */
async function rig(
  positions: readonly number[],
  options: { feedEnd?: number; chainIds?: readonly number[]; streams?: number; hasTwoFeeds?: true } = {},
) {
  const clock = createVirtualClock()
  const transport = createMemoryTransport(clock)
  const scope = openScope('test')
  const metrics = createGatewayMetrics(createMeterRegistry())
  const addresses = positions.map((_, i) => `replica-${i}:1`)
  const replicas = await Promise.all(
    positions.map((position, i) =>
      startStubReplica(
        {
          address: addresses[i] as string,
          at: headAt(position),
          ...(options.feedEnd !== undefined && { feedEnd: options.feedEnd }),
          ...(options.streams !== undefined && { streams: options.streams }),
          ...(options.chainIds && { chainId: options.chainIds[i] as number }),
          // The first replica belongs to the served feed, and has fewer blocks than the others.
          ...(options.hasTwoFeeds && i === 0 && { generation: 2, chainFrom: 90 }),
        },
        { transport, clock },
      ),
    ),
  )
  const head = createTestHead(1, {
    clock,
    log: silent,
    metrics,
    conditions: createConditions(GATEWAY_CONDITIONS, { log: silent, gauge: metrics.condition }),
    ...WITHOUT_NODES,
    requestFeedEnd: (address, nonce) => links.get(address)?.requestFeedEnd(nonce),
    giveUp: (address) => links.get(address)?.abortRequests(),
    moved: () => {},
  })
  const directory = createDirectory({ replica: addresses, master: [] })
  const links = new Links(
    { gateway: 'test', secret: SECRET, feeds: options.hasTwoFeeds ? 'several' : 'one' },
    {
      directory,
      transport,
      clock,
      random: { bytes: (n) => new Uint8Array(n), unit: () => 0.5 },
      log: silent,
      chunks: createBufferPool(1 << 20),
    },
    scope,
  )
  links.connect({
    onStatus(link, status) {
      if (status.kind !== 'status' || (options.hasTwoFeeds && link.member.generation === 1)) return
      const { applied, head: named, phase } = status
      const report = { kind: 'status', applied, head: named, routable: phase === 'ready' } as const
      // A master reads the same feed and confirms each head.
      head.take({ ...report, id: 'master', group: 'master', role: 'master' })
      head.take({ ...report, id: link.address, group: link.group, role: 'replica' })
    },
    onFeedEnd: (nonce, next) => head.take({ kind: 'feedEnd', nonce, next }),
    onLost: ({ address: id }) => head.take({ kind: 'lost', id }),
  })
  const { loop } = createTestForwarder(clock)
  const router = new Router({
    head,
    links,
    loop,
    silentLoad: new SilentLoad(clock),
    coverage: { isSuspect: () => false },
    standIns: () => [],
    checksum,
    clock,
    metrics,
  })
  // It reads only from replicas.
  const reader = new InternalReader({
    head,
    router,
    loop,
    metrics,
    settings: () => DEFAULT_SETTINGS,
  } as unknown as CallRouteDeps)
  await clock.advance(50)
  /** Routes a call, advances time, and returns the outcome. */
  const request = async ({ minBlock = 0, ms = 1, needs = BLOCK_READS } = {}): Promise<RouteResult> => {
    const routed = router.route(CALL, {
      minBlock,
      untilMs: clock.nowMs() + 30_000,
      caller: { signal: forEver },
      needs,
    })
    await clock.advance(ms)
    return routed
  }
  return {
    clock,
    transport,
    scope,
    replicas,
    addresses,
    directory,
    metrics,
    head,
    links,
    router,
    reader,
    request,
  }
}

function servedAt(routed: RouteResult): number {
  assert.equal(routed.kind, 'response')
  return routed.kind === 'response' ? routed.head.head.number : -1
}

test('a head from the group is withheld until a first member has connected', async (t) => {
  const { router, links, clock, scope } = await rig([5])
  const identity = t.mock.method(links, 'identity', () => undefined)
  const resolved = mock.fn()
  void router.head(0, { signal: forEver }, clock.nowMs() + 30_000).then(resolved)

  await clock.advance(2_000)
  assert.equal(resolved.mock.callCount(), 0)

  identity.mock.restore()
  await clock.advance(300)
  assert.equal(resolved.mock.calls[0]?.arguments[0].head.number, 105)
  await scope.close()
})

test('the router spreads requests over the holders of the served head', async () => {
  const { request, replicas, scope } = await rig([5, 5])
  for (let i = 0; i < 10; i++) assert.equal(servedAt(await request()), 105)
  assert.deepEqual(
    replicas.map((replica) => replica.received.length),
    [5, 5],
  )
  await scope.close()
})

test('a repeated internal read goes to every holder, including the busiest', async () => {
  const { reader, links, replicas, addresses, clock, scope } = await rig([5, 5, 5])
  mock.method(links.get(addresses[0] as string) as Link, 'inFlight', () => 9)
  const request = reader.requester({ timeMaxMs: 1_000, isShared: true }, clock)
  for (let i = 0; i < 3; i++) await Promise.all([request(CALL, forEver), clock.advance(1)])
  assert.deepEqual(
    replicas.map(({ received }) => received.length),
    [1, 1, 1],
  )
  await scope.close()
})

test('the router retries on another holder at the same head if a replica disconnects mid-request', async () => {
  const { request, replicas, transport, addresses, clock, scope } = await rig([5, 5])
  for (const replica of replicas)
    replica.respond = () => clock.sleep(50).then(() => echoHead(CALL, headAt(5)))
  const all = Promise.all(Array.from({ length: 8 }, () => request({ ms: 0 })))
  await clock.advance(10)
  transport.cut(addresses[0] as string)
  await clock.advance(200)
  for (const routed of await all) assert.equal(servedAt(routed), 105)
  assert.equal(replicas[1]?.received.length, 8)
  await scope.close()
})

test('the router abandons a hung replica after 400 ms and retries its requests elsewhere', async () => {
  const { request, transport, addresses, clock, scope } = await rig([5, 5])
  transport.stall(addresses[0] as string)
  const all = Promise.all([request({ ms: 0 }), request({ ms: 0 })])
  await clock.advance(450)
  for (const routed of await all) assert.equal(servedAt(routed), 105)
  await scope.close()
})

test('a request is not blamed for the silence of every thread of a lost host', async () => {
  const streams = 8
  const { request, replicas, transport, addresses, clock, scope } = await rig([5, 5], { streams })
  const [near, far] = addresses as [string, string]
  const threads = Array.from({ length: streams }, (_, thread) => threadAddress(near, thread))
  for (const address of threads.slice(1))
    await startStubReplica(
      { address, name: `replica at ${near}`, at: headAt(5), streams },
      { transport, clock },
    )
  // Their statuses arrive at different times, so the threads are found silent one after the other.
  for (const [thread, address] of threads.entries()) transport.delay(address, 2 * thread)
  transport.delay(far, 40)
  await clock.advance(10_000)
  for (const address of threads) transport.partition(address)
  // More requests than may be hedged.
  const all = Promise.all(Array.from({ length: 150 }, () => request({ ms: 0 })))
  await clock.advance(800)
  assert.equal(replicas[1]?.received.length, 150)
  for (const routed of await all) assert.equal(servedAt(routed), 105)
  await Promise.all([scope.close(), clock.advance(5_000)])
})

test('a request goes to a third replica once the first two are found unreachable', async () => {
  const { request, replicas, transport, addresses, clock, scope } = await rig([5, 5, 5])
  let lost = 0
  for (const [i, replica] of replicas.entries())
    replica.respond = (body, { head }) => {
      if (++lost <= 2) transport.partition(addresses[i] as string)
      return echoHead(body, head)
    }
  assert.equal(servedAt(await request({ ms: 5_000 })), 105)
  assert.equal(lost, 3)
  await Promise.all([scope.close(), clock.advance(5_000)])
})

for (const cause of ['network', 'request'] as const)
  test(`a request that meets silence after silence is ${cause === 'network' ? 'retried' : 'abandoned'} if the ${cause} caused them`, async () => {
    const { request, replicas, transport, addresses, clock, scope } = await rig([5, 5, 5])
    let silences = 0
    for (const [i, replica] of replicas.entries())
      replica.respond = async (body, { head }) => {
        if (++silences > 6) return echoHead(body, head)
        transport.stall(addresses[i] as string)
        await (cause === 'network' ? clock.sleep(600) : replica.block(600))
        transport.heal(addresses[i] as string)
        return echoHead(body, head)
      }
    // A heavy call is not hedged.
    const { kind } = await request({ ms: 5_000, needs: { part: 'all', lane: 'heavy' } })
    assert.deepEqual([kind, silences], cause === 'network' ? ['response', 7] : ['unavailable', 4])
    await Promise.all([scope.close(), clock.advance(5_000)])
  })

test('the router keeps waiting for the only replica while it is silent, because it may just be slow', async () => {
  const { request, replicas, transport, addresses, clock, scope } = await rig([5])
  const [replica] = replicas
  assert(replica !== undefined)
  replica.respond = () => clock.sleep(200).then(() => echoHead(CALL, headAt(5)))
  const slow = request({ ms: 0 })
  await clock.advance(10)
  transport.stall(addresses[0] as string)
  await clock.advance(1_000)
  transport.heal(addresses[0] as string)
  await clock.advance(100)
  assert.equal(servedAt(await slow), 105)
  assert.equal(replica.received.length, 1)
  await scope.close()
})

test('the router offers a request to busy replicas until one has room', async () => {
  const { request, replicas, clock, scope } = await rig([5, 5])
  const freeMs = clock.nowMs() + 4_000
  for (const replica of replicas)
    replica.respond = (body, { head }) =>
      clock.nowMs() < freeMs ? { kind: 'overloaded' } : echoHead(body, head)
  assert.equal((await request({ ms: 4_500 })).kind, 'response')
  assert.ok(
    replicas.every(({ received }) => received.length < 30),
    'it backs off',
  )
  await scope.close()
})

test('a request times out, and is not unavailable, if the replicas stay busy', async () => {
  const { request, replicas, scope } = await rig([5, 5])
  for (const replica of replicas) replica.respond = () => ({ kind: 'overloaded' })
  assert.equal((await request({ ms: 31_000 })).kind, 'late')
  await scope.close()
})

test('with all replicas down requests wait out the first seconds and then fail quickly, and serving resumes when they reach the head again', async () => {
  const { request, transport, addresses, replicas, clock, head, scope } = await rig([5, 5])
  for (const address of addresses) transport.cut(address)
  let kind: string | undefined
  void request({ ms: 0 }).then((routed) => (kind = routed.kind))
  await clock.advance(4_900)
  assert.equal(kind, undefined)
  await clock.advance(700)
  assert.equal(kind, 'unavailable')
  assert.equal((await request({ ms: 600 })).kind, 'unavailable')
  assert.equal(head.served()?.position, 5)

  for (const replica of replicas) replica.apply(headAt(3)) // they restart from an older store
  for (const address of addresses) transport.heal(address)
  await clock.advance(2_000)
  assert.equal((await request({ ms: 600 })).kind, 'unavailable', 'nothing is served below what was served')

  replicas[0]?.apply(headAt(6))
  await clock.advance(150)
  assert.equal(servedAt(await request()), 106)
  await scope.close()
})

test('a request waits for the head that it needs, and goes only to holders of that head', async () => {
  const { request, replicas, clock, scope } = await rig([5, 5, 5])
  clock.after(20, () => replicas[2]?.apply(headAt(6)))
  assert.equal(servedAt(await request({ minBlock: 106, ms: 200 })), 106)
  assert.deepEqual(
    replicas.map((replica) => replica.received.length),
    [0, 0, 1],
  )
  assert.equal((await request({ minBlock: 107, ms: 600 })).kind, 'unavailable')
  await scope.close()
})

test('a slow replica does not stall the head, and receives requests again after catching up', async () => {
  const { request, replicas, clock, scope } = await rig([5, 5])
  for (let position = 6; position < 20; position++) {
    replicas[0]?.apply(headAt(position))
    await clock.advance(10)
    assert.equal(servedAt(await request()), 100 + position)
  }
  assert.equal(replicas[1]?.received.length, 0)
  replicas[1]?.apply(headAt(19))
  await clock.advance(10)
  for (let i = 0; i < 4; i++) await request()
  assert.equal(replicas[1]?.received.length, 2)
  await scope.close()
})

test('the router rebinds a request to the new head if a reorg removed its head from all replicas', async () => {
  const { request, replicas, clock, scope } = await rig([5, 5, 5])
  const branch = headAt(6, block(104, 1))
  // Two replicas have left the old branch, but their statuses have not reached the gateway yet. They receive
  // requests at the old head, which they no longer have.
  for (const replica of replicas)
    replica.respond = async (body, { head }) =>
      head.position === 5 ? { kind: 'notHeld' } : echoHead(body, head)
  clock.after(30, () => {
    for (const replica of replicas) replica.apply(branch)
  })
  const routed = await request({ ms: 200 })
  assert.equal(servedAt(routed), 104)
  assert.deepEqual(
    [...new Set(replicas.flatMap((r) => r.received.map(({ head }) => head.position)))].toSorted(
      (a, b) => a - b,
    ),
    [5, 6],
  )
  await scope.close()
})

test('a replica that has refused the head but still reports it is tried again, even if no block follows', async () => {
  for (const refusals of [1, 40]) {
    const { request, replicas, scope } = await rig([5])
    const [replica] = replicas
    assert(replica)
    replica.respond = async (body, { head }) =>
      replica.received.length <= refusals ? { kind: 'notHeld' } : echoHead(body, head)
    assert.equal(servedAt(await request({ ms: 30_000 })), 105)
    assert.equal(replica.received.length, refusals + 1)
    await scope.close()
  }
})

test('a call for an announced block waits for the next head and is served there', async () => {
  const { request, replicas, clock, scope } = await rig([5])
  const retry = { batch: false, items: [{ kind: 'retry', cause: 'early', json: '{}' }] } as const
  const [replica] = replicas
  assert(replica)
  replica.respond = async (body, { head }) => (head.position < 6 ? retry : echoHead(body, head))
  clock.after(100, () => replica.apply(headAt(6)))
  assert.equal(servedAt(await request({ ms: 200 })), 106)

  replica.respond = async () => retry
  const routed = await request({ ms: 600 })
  assert(routed.kind === 'response' && routed.response.items[0]?.kind === 'retry')
  await scope.close()
})

test('a starting gateway serves nothing until a replica has applied the feed up to its end', async () => {
  const { request, replicas, clock, scope } = await rig([5], { feedEnd: 9 })
  assert.equal((await request({ ms: 5_600 })).kind, 'unavailable')
  replicas[0]?.apply(headAt(8))
  await clock.advance(10)
  assert.equal(servedAt(await request()), 108)
  await scope.close()
})

test('the router sends no requests to a replica of another chain', async () => {
  const { request, replicas, links, scope } = await rig([5, 50], { chainIds: [1, 2] })
  assert.equal(links.identity()?.chainId, 1)
  for (let i = 0; i < 4; i++) assert.equal(servedAt(await request()), 105)
  assert.equal(replicas[1]?.received.length, 0)
  await scope.close()
})

for (const afterMs of [10, 100])
  test(`a request that its caller abandons after ${afterMs} ms is cancelled at the replica`, async () => {
    const { router, replicas, clock, scope } = await rig([5])
    let aborted = false
    const [replica] = replicas
    assert(replica)
    replica.respond = (body, { head, signal }) => {
      signal.addEventListener('abort', () => (aborted = true))
      return clock.sleep(10_000).then(() => echoHead(body, head))
    }
    const user = new AbortController()
    const routed = router.route(CALL, {
      minBlock: 0,
      untilMs: clock.nowMs() + 30_000,
      caller: { signal: user.signal },
    })
    await clock.advance(afterMs)
    assert.equal(replica.port.inFlight(), 1)
    user.abort()
    await clock.advance(30)
    assert.equal((await routed).kind, 'late')
    assert.equal(aborted, true)
    assert.equal(replica.port.inFlight(), 0)
    await scope.close()
  })

test('a request whose deadline has already passed times out without reaching a replica', async () => {
  const { router, replicas, clock, scope } = await rig([5])
  const { signal } = new AbortController()
  const outcome = await router.route(CALL, {
    minBlock: 0,
    untilMs: clock.nowMs() - 1,
    caller: { signal },
  })
  assert.equal(outcome.kind, 'late')
  assert.equal(replicas[0]?.received.length, 0)
  await scope.close()
})

test('a large response does not block light reads', async () => {
  const { request, replicas, scope } = await rig([5])
  const [replica] = replicas
  assert(replica)
  replica.respond = async (body, { head }) =>
    replica.received.length === 1
      ? { batch: false, items: [{ kind: 'responded', json: 'x'.repeat(5_000_000) }] }
      : echoHead(body, head)
  const big = await request()
  const [item] = big.kind === 'response' ? big.response.items : []
  assert.equal(item?.kind, 'streamed')
  assert.equal(servedAt(await request()), 105) // while the large response is still unread
  await scope.close()
})

test('the router skips a draining replica and retries a rejected request elsewhere', async () => {
  const { request, replicas, clock, scope } = await rig([5, 5])
  replicas[0]?.port.drain()
  for (let i = 0; i < 4; i++) assert.equal(servedAt(await request()), 105)
  await clock.advance(10)
  assert.equal(replicas[0]?.received.length, 0)
  await scope.close()
})

test('the router uses every stream that a replica advertises, and drops those that it no longer advertises', async () => {
  const { request, replicas, transport, clock, links, scope } = await rig([5], { streams: 2 })
  const second = await startStubReplica(
    { address: 'replica-0:1#1', at: headAt(5), streams: 2 },
    { transport, clock },
  )
  await clock.advance(2_000)
  for (let i = 0; i < 10; i++) assert.equal(servedAt(await request()), 105)
  assert.deepEqual([replicas[0]?.received.length, second.received.length], [5, 5])
  assert.deepEqual(
    [...links.all('replica')].map(({ group }) => group),
    ['replica-0:1', 'replica-0:1'],
  )

  await replicas[0]?.port.close()
  await startStubReplica({ address: 'replica-0:1', at: headAt(5) }, { transport, clock })
  await clock.advance(2_000)
  assert.deepEqual(
    [...links.all('replica')].map(({ address }) => address),
    ['replica-0:1'],
  )
  await scope.close()
})

test('a draining stream finishes its requests while its replacement at the same address serves new ones', async () => {
  const { request, replicas, transport, clock, links, scope } = await rig([5])
  const old = replicas[0] as (typeof replicas)[0]
  old.respond = () => clock.sleep(400).then(() => echoHead(CALL, headAt(5)))
  const early = request({ ms: 10 })
  await clock.advance(10)
  const { done } = old.port.drain()
  const young = await startStubReplica({ address: 'replica-0:1', at: headAt(5) }, { transport, clock })
  await clock.advance(100)
  assert.equal(servedAt(await request()), 105)
  assert.deepEqual([old.received.length, young.received.length], [1, 1])
  await clock.advance(500)
  assert.equal(servedAt(await early), 105)
  await done
  await old.port.close()
  await clock.advance(10)
  assert.equal(servedAt(await request()), 105, 'the end of the old one is not the end of the new one')
  assert.equal([...links.all('replica')].length, 1)
  await scope.close()
})

test('a call is not referred to a replica of another feed, and does not wait for one', async () => {
  const { reader, replicas, links, clock, scope } = await rig([5, 5], { hasTwoFeeds: true })
  const request = '{"jsonrpc":"2.0","id":1,"method":"eth_getTransactionReceipt","params":["0x01"]}'
  const items = [{ kind: 'forward', reason: 'old_block', blocks: [], otherwise: '{}' } as const]
  for (const replica of replicas)
    replica.respond = (_, { head }) => ({ batch: false, items, block: head.head })
  const limits = {
    minBlock: 0,
    untilMs: clock.nowMs() + 30_000,
    caller: { signal: forEver },
  }
  const routed = await Promise.race([reader.read(utf8(request), limits), clock.advance(100)])
  assert.equal(links.all('replica').length, 2)
  assert.deepEqual(routed?.response.items[0]?.kind, 'forward')
  await scope.close()
})

test('another replica continues a streamed response, but only if its own begins with the same bytes', async () => {
  for (const [again, expected] of [
    [['a', 'bcde', 'f'], 'abcdef'],
    [['abcd', 'ef'], 'abcdef'],
    [['abXd', 'ef'], 'abcd failed'],
    [['ab'], 'abcd failed'],
  ] as const) {
    const { request, replicas, transport, addresses, clock, scope } = await rig([5, 5])
    for (const [i, replica] of replicas.entries())
      replica.respond = () => {
        const isFirst = replicas[1 - i]?.received.length === 0
        const pages = (isFirst ? ['ab', 'cd'] : again).map((page) => [utf8(page)])
        const next = async () => {
          await clock.sleep(5)
          if (isFirst && pages.length === 0) transport.cut(addresses[i] as string)
          return pages.shift()
        }
        return { ...echoHead(CALL, headAt(5)), items: [{ kind: 'streamed', stream: { next, cancel() {} } }] }
      }
    const routed = await request({ ms: 7 })
    const item = routed.kind === 'response' ? routed.response.items[0] : undefined
    assert.ok(item?.kind === 'streamed')
    let text = ''
    const read = async (): Promise<void> => {
      for (let parts = await item.stream.next(); parts; parts = await item.stream.next())
        text += parts.map((part) => fromUtf8(part as Uint8Array)).join('')
    }
    await Promise.all([read().catch(() => (text += ' failed')), clock.advance(100)])
    assert.equal(text, expected)
    await scope.close()
  }
})
