import assert from 'node:assert/strict'
import { test } from 'node:test'
import '#test/support/wasm.ts'
import type { KeyPolicy } from '#cluster/control/client/api-keys.ts'
import { withSockets } from '#ethereum/rpc/subscriptions/socket/sockets.ts'
import { createTestSocket } from '#ethereum/rpc/subscriptions/testing/test-socket.ts'
import { OriginList } from '#base/lib/origins.ts'
import { createPrng } from '#base/lib/prng.ts'
import type { HttpRequest, HttpResponse } from '#base/io/net/http.ts'
import type { WebSocketServer } from '#base/io/net/web-socket.ts'
import { openHarness, requestOf, rpc } from '#gateway/testing/harness.ts'
import { Accounts, hashApiKey } from './accounts.ts'
import { createAudit } from './audit.ts'
import { parseCosts } from '#gateway/rate-limit/costs.ts'
import { Guard, type GuardOptions } from './guard.ts'
import { LimitAuthority, SharedLimits } from './shared-limits.ts'
import { createGatewayMetrics } from '#gateway/metrics.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { fromUtf8 } from '#base/lib/bytes.ts'
import { bodyToBytes } from '#base/io/net/http.ts'
import { block } from '#gateway/testing/stub-replica.ts'
import { hasEffect, SUBSCRIPTIONS } from '#ethereum/rpc/methods/effects.ts'
import { METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { PASS_THROUGH } from '#ethereum/rpc/pass-through/table.ts'
import { cursorAt, cursorText } from '#ethereum/rpc/subscriptions/resume/cursor.ts'

const KEY = 'a-key-of-some-length'
const OTHER_KEY = 'another-key-of-some-length'
const BALANCE = rpc('eth_getBalance')
const KEYLESS = { target: '/' }
const UPGRADE = { method: 'GET', headers: { connection: 'upgrade', upgrade: 'websocket' } }

async function rig(
  terms: KeyPolicy,
  role: 'alone' | 'worker' = 'alone',
  origins = ['*'],
  denyMethods?: string[],
  options: Partial<GuardOptions> = {},
) {
  const stage = await openHarness({
    denyMethods,
    replicas: [{ respond: () => ({ result: 1 }) }],
    masters: [() => ({ result: '0x1' })],
  })
  const { gateway, clock } = stage
  const accounts = new Accounts()
  accounts.set(new Map([['shop', { ...terms, digest: hashApiKey(KEY) }]]))
  const claim = async () => {
    await clock.sleep(1)
    return { waitMs: 0, hasTooManySockets: false, unitsLeft: 100, allowance: 0 }
  }
  const sharedLimits = role === 'worker' ? new SharedLimits({ clock, claim, report() {} }) : undefined
  const lines: string[] = []
  const costs = parseCosts(['eth_call=7'])
  const audit = createAudit({ level: 'events', costs }, { clock, append: (line) => lines.push(line) })
  const guard = new Guard(
    { costs, trustedProxies: ['10.0.0.1'], pages: 'public', origins: new OriginList(origins), ...options },
    { accounts, sharedLimits, audit, clock, random: createPrng(1), metrics: gateway.metrics },
  )
  const socket = createTestSocket()
  const server: WebSocketServer = {
    accept(_, opened) {
      opened(socket)
      return { status: 101, headers: {}, body: '' }
    },
  }
  const gate = guard.gate(gateway.gate)
  const handle = guard.handler(
    withSockets(gateway.handle, gateway.sockets, server, (...opened) => guard.socket(...opened)),
  )
  const begin = async (body: unknown, more: Partial<HttpRequest> = {}) => {
    const request = requestOf(body, { target: `/${KEY}`, ...more })
    const response = gate.enter(request) ?? (await handle(request))
    gate.left(request)
    return response as HttpResponse<string>
  }
  const send: typeof begin = async (...given) => (await Promise.all([begin(...given), clock.advance(1)]))[0]
  const status = async (...given: Parameters<typeof send>) => (await send(...given)).status
  return { ...stage, guard, accounts, lines, socket, gate, handle, begin, send, status }
}

test('Guard accepts a key in the path or in either header, and serves only health checks without one', async () => {
  await using edge = await rig({})
  for (const keyLocation of [
    { target: `/${KEY}/?a` },
    { headers: { 'x-api-key': KEY } },
    { headers: { authorization: `Bearer ${KEY}` } },
  ])
    assert.equal(await edge.status(BALANCE, { ...KEYLESS, ...keyLocation }), 200)
  for (const keyLocation of [
    {},
    { target: `/${KEY}x` },
    { target: '/short' },
    { ...UPGRADE, target: '/short' },
    { target: '/?a' },
    { headers: { 'x-api-key': hashApiKey(KEY) } },
    UPGRADE,
  ])
    assert.equal(await edge.status(BALANCE, { ...KEYLESS, ...keyLocation }), 401)
  for (const [target, status] of Object.entries({ '/ready': 200, '/metrics': 404, '/status?a': 404 }))
    assert.equal(await edge.status('', { method: 'GET', target }), status)
  assert.partialDeepStrictEqual(edge.gate.enter(requestOf('', { headers: { 'content-length': '5000' } })), {
    status: 401,
  })
})

test('Guard keeps a forbidden method from the replicas, however it is encoded', async () => {
  await using edge = await rig({ allow: ['eth_*'], deny: ['eth_getLogs'] })
  const logs = JSON.stringify(rpc('eth_getLogs'))
  for (const body of [
    rpc('trace_block'),
    [BALANCE, rpc('eth_getLogs')],
    logs.replace('L', '\\u004c'),
    logs.replace('{', '{"method":"eth_getBalance",'),
  ])
    assert.equal(await edge.status(body), 403)
  assert.deepEqual(edge.replicas[0]?.received, [])
})

test('Guard charges each call its cost, and a batch above the burst size leaves a debt', async () => {
  await using edge = await rig({ rate: 5 })
  assert.equal(await edge.status([rpc('eth_call'), BALANCE]), 200)
  const { status, headers, body } = await edge.send(rpc('eth_call', [], 'mine'))
  assert.deepEqual([status, headers['retry-after'], JSON.parse(body).id], [429, '01', 'mine'])
  await edge.clock.advance(2_000)
  assert.equal(await edge.status(Array(30).fill(BALANCE)), 200)
  assert.equal((await edge.send(BALANCE)).headers['retry-after'], '05')
  assert.partialDeepStrictEqual(edge.accounts.usage(), {
    shop: { calls: 32, units: 38, rejections: { rate: 2 } },
  })
})

test('Guard rate-limits anonymous callers by address, and takes that address only from a trusted proxy', async () => {
  await using edge = await rig({})
  edge.accounts.set(new Map([['anonymous', { rate: 1, burst: 1 }]]))
  const from = (remote: string, named: string) =>
    edge.status(BALANCE, { ...KEYLESS, remote, headers: { 'x-forwarded-for': named } })
  assert.deepEqual([await from('10.0.0.1', '1.1.1.1'), await from('10.0.0.1', '1.1.1.2')], [200, 200])
  assert.deepEqual([await from('10.0.0.2', '1.1.1.3'), await from('10.0.0.2', '1.1.1.4')], [200, 429])
  assert.equal(await edge.status(BALANCE), 401, 'a removed key')
})

test('Guard delays key guessing, but not a valid key from the same address', async () => {
  await using edge = await rig({})
  let responded = 0
  for (let i = 0; i < 600; i++) void edge.begin(BALANCE, { target: `/${KEY}${i}` }).then(() => responded++)
  assert.equal(await edge.status(BALANCE), 200)
  assert.equal(responded, 16)
  await edge.clock.advance(2_000)
  assert.equal(responded, 600)
})

test('a WebSocket inherits the allowed methods, rate limit and lane of its key, and closes when the key is revoked', async () => {
  await using edge = await rig({ rate: 1, burst: 21, sockets: 1, deny: ['eth_subscribe'], lane: 'private' })
  assert.deepEqual([await edge.status('', UPGRADE), await edge.status('', UPGRADE)], [101, 429])
  for (const call of [rpc('eth_x_subscribe'), rpc('eth_sendRawTransaction', ['0x01']), BALANCE, BALANCE]) {
    edge.socket.emitMessage(call)
    await edge.clock.advance(1)
  }
  assert.match(JSON.stringify(edge.socket.received), /not allowed.*no private relay.*"result":1.*rate limit/)
  edge.accounts.set(new Map())
  assert.equal(edge.socket.closed[0]?.[0], 1008)
})

test("a key's lists decide what is forwarded, over HTTP and WebSocket", async () => {
  const script = rpc('l2_trace', [{ tracer: '{fault(){},result(){}}' }])
  await using edge = await rig({ forwardMethods: ['l2_trace', 'jsTracers'], denyMethods: ['txpool_*'] })
  assert.equal(await edge.status('', UPGRADE), 101)
  for (const [call, expected] of [
    [script, /"result":"0x1"/],
    [rpc('txpool_status'), /-32601.*--deny-methods/],
  ] as const) {
    assert.match((await edge.send(call)).body, expected)
    edge.socket.emitMessage(call)
    await edge.clock.advance(1)
    assert.match(JSON.stringify(edge.socket.received.at(-1)), expected)
  }
  edge.accounts.set(new Map([['shop', { forwardMethods: ['l2_trace'], digest: hashApiKey(KEY) }]]))
  assert.equal(edge.socket.closed[0]?.[0], 1008)
  assert.match((await edge.send(script)).body, /JavaScript tracers are off/)
  assert.deepEqual(edge.masters[0]?.received, ['l2_trace', 'l2_trace'])
})

test('the audit log records transactions and rejections by request id, and never a key', async () => {
  await using edge = await rig({})
  await edge.send(BALANCE)
  const sent = await edge.send(rpc('eth_sendRawTransaction', ['0x01']))
  await edge.send(BALANCE, { target: `/${KEY}x`, headers: { 'x-request-id': 'mine' } })
  const lines = edge.lines.map((line) => JSON.parse(line))
  assert.deepEqual(
    lines.map(({ id, key, status, transactions }) => [id, key, status, transactions?.length]),
    [
      [sent.headers['x-request-id'], 'shop', 200, 1],
      ['mine', undefined, 401, undefined],
    ],
  )
  assert.ok(!edge.lines.join().includes(KEY))
})

test('the audit log records the hash of a transaction in every form that --lenient-params accepts', async () => {
  await using edge = await rig({})
  const forms = [['0x01'], ['01'], [[1]], { bytes: '0x01' }]
  for (const params of forms) await edge.send({ ...rpc('eth_sendRawTransaction'), params })
  const [first, ...others] = edge.lines.map((line) => JSON.parse(line).transactions)
  assert.equal(first.length, 1)
  assert.deepEqual(others, [first, first, first])
})

test('Guard serves a health check without delay from a flooding address', async () => {
  const { begin, clock } = await rig({})
  const responded: string[] = []
  for (const target of [...Array(20).fill('/metrics'), '/ready', '/live'])
    void begin('', { method: 'GET', target }).then(() => responded.push(target))
  await clock.advance(1)
  assert.deepEqual(responded.slice(16).toSorted(), ['/live', '/ready'])
})

test('a request that was rate-limited at its headers stays rejected if its body arrives after a refill', async () => {
  await using edge = await rig({ rate: 1, burst: 1 })
  assert.equal(await edge.status(BALANCE), 200)
  const request = requestOf(rpc('eth_getBalance', [], 'late'), { target: `/${KEY}` })
  assert.equal(edge.gate.enter(request), undefined)
  await edge.clock.advance(2_000)
  const [response] = await Promise.all([edge.handle(request), edge.clock.advance(1)])
  edge.gate.left(request)
  const { status, body } = response as HttpResponse<string>
  assert.equal(status, 429)
  assert.equal(JSON.parse(body).id, 'late')
  assert.equal(await edge.status(BALANCE), 200)
})

test('replacing a key under the same name closes its WebSockets', async () => {
  await using edge = await rig({})
  assert.equal(await edge.status('', UPGRADE), 101)
  edge.accounts.set(new Map([['shop', { digest: hashApiKey(OTHER_KEY) }]]))
  assert.equal(edge.socket.closed[0]?.[0], 1008)
  assert.equal(await edge.status(BALANCE), 401)
})

test('per-caller limits count by API key, not by address', async () => {
  await using edge = await rig({})
  edge.accounts.set(
    new Map(Object.entries({ shop: { digest: hashApiKey(KEY) }, bank: { digest: hashApiKey(OTHER_KEY) } })),
  )
  const call = rpc('eth_sendRawTransaction', ['0x01'])
  for (const remote of ['192.0.2.1', '192.0.2.2']) await edge.send(call, { remote })
  assert.equal(edge.masters[0]?.callers.size, 1)
  await edge.send(call, { remote: '192.0.2.1', target: `/${OTHER_KEY}` })
  assert.equal(edge.masters[0]?.callers.size, 2)
})

test('Guard charges a rejected body for its size', async () => {
  await using edge = await rig({ rate: 5, deny: ['eth_getLogs'] })
  assert.equal(await edge.status(rpc('eth_getLogs', ['x'.repeat(20 * 4_096)])), 403)
  assert.partialDeepStrictEqual(edge.accounts.usage(), {
    shop: { calls: 0, units: 20, rejections: { method: 1 } },
  })
  assert.equal(await edge.status(BALANCE), 429)
})

test("a key's limits on batches and block ranges reject only what exceeds them", async () => {
  await using edge = await rig({ batchCalls: 2, rangeBlocks: 10 })
  const codes = async (body: unknown) =>
    [JSON.parse(fromUtf8(bodyToBytes(await edge.send(body))))].flat().map(({ error }) => error?.code)
  const logs = (toBlock?: string) => rpc('eth_getLogs', [{ fromBlock: '0x1', toBlock }])
  assert.deepEqual(await codes([BALANCE, BALANCE, BALANCE]), [-32600])
  assert.deepEqual(await codes([logs('0xb'), logs('0xa')]), [-32602, undefined])
  assert.deepEqual(await codes([logs(), rpc('trace_filter', [{}])]), [-32602, -32602])
})

test("a key's limit on block ranges covers pages, cursors, subscriptions and the node's own methods", async () => {
  await using edge = await rig({ rangeBlocks: 10, forwardMethods: ['*'] })
  const cursor = (number: number) => cursorText(cursorAt({ position: 1, head: block(number) }))
  const long = { fromBlock: '0x1' }
  const ranged = [...PASS_THROUGH].filter(([name, { blocks }]) => /Logs/.test(name) && blocks.length > 1)
  await edge.send('', UPGRADE)
  for (const [call, isRejected] of [
    [rpc('drover_getLogs', [long]), true],
    [rpc('drover_getLogs', [{}, cursor(94)]), true],
    [rpc('drover_getLogs', [long, cursor(95)]), false],
    [rpc('eth_subscribe', ['logs', { cursor: cursor(94) }]), true],
    [rpc('drover_getStateChanges', [long]), true],
    [rpc('drover_getStateChanges', [{ fromBlock: '0x69' }, cursor(94)]), true],
    [rpc('drover_getStateChanges', [long, cursor(95)]), false],
    [rpc('eth_subscribe', ['stateChanges', { cursor: cursor(94) }]), true],
    [
      rpc('drover_getLogs', [
        {},
        cursorText({ ...cursorAt({ position: 1, head: block(1) }), block: block(105) }),
      ]),
      true,
    ],
    [rpc('erigon_getLogs', [{}]), true],
    [rpc('erigon_getLogs', [{ blockHash: block(1).hash }]), false],
    ...ranged.flatMap(([name]) => [long, { FromBlock: 1 }].map((one) => [rpc(name, [one]), true] as const)),
  ] as const) {
    edge.socket.emitMessage(call)
    await edge.clock.advance(10)
    const response = JSON.stringify(edge.socket.received.pop())
    assert.equal(/-32602.*\b10\b/.test(response), isRejected, `${JSON.stringify(call)} ${response}`)
  }
})

test('for each pair with the same effect, denying one denies the other, in each list and on each transport', async () => {
  const names = [...Object.keys(METHODS), ...PASS_THROUGH.keys(), ...SUBSCRIPTIONS.keys()]
  const callOf = (name: string) => {
    const [method = '', kind] = name.split(':')
    if (!kind) return rpc(method, [])
    if (kind === 'traceChain') return rpc(method, [kind, '0x1', '0x2'])
    return rpc(method, /logs/i.test(kind) ? [kind, {}] : [kind])
  }
  let pairs = 0
  for (const denied of names) {
    const others = names.filter((name) => hasEffect(name, denied))
    for (const list of others.length > 1 ? ['deny', 'denyMethods', 'gateway'] : []) {
      const terms = { forwardMethods: ['*'], [list]: [denied] }
      await using edge = await rig(terms, 'alone', ['*'], list === 'gateway' ? [denied] : undefined)
      await edge.send('', UPGRADE)
      for (const name of others) {
        edge.socket.emitMessage(callOf(name))
        await edge.clock.advance(list === 'deny' ? 250 : 1) // more frequent rejections are delayed
        const responses = [JSON.stringify(edge.socket.received.pop())]
        for (const body of name.includes(':') ? [] : [callOf(name), [callOf(name)]])
          responses.push(fromUtf8(bodyToBytes(await edge.send(body))))
        for (const text of responses)
          assert.match(
            text,
            /-32601.*(is not allowed|is denied|pendingLogs|newFinalizedHeaders)/,
            `${list} ${denied}: ${name}`,
          )
        pairs++
      }
      assert.deepEqual([edge.replicas[0]?.received, edge.masters[0]?.received], [[], []])
      assert.match(fromUtf8(bodyToBytes(await edge.send(rpc('eth_chainId')))), /result/)
    }
  }
  assert.ok(pairs > 1_000)
})

test("a replica's state fetches are charged to the caller's key, without waiting for a response", async () => {
  await using edge = await rig({ rate: 50 })
  for (const replica of edge.replicas)
    replica.respond = async (_, request) => {
      await Promise.resolve()
      request.onFetch?.(60)
      return new Promise(() => {})
    }
  await edge.send('', UPGRADE)
  edge.socket.emitMessage(BALANCE)
  await edge.clock.advance(1)
  void edge.begin(BALANCE)
  await edge.clock.advance(1)
  assert.equal(await edge.status(BALANCE), 429)
  assert.equal(edge.accounts.usage()['shop']?.units, 10 + 2 * 61)
})

test('workers that share the limits of a key admit its burst and its rate once, however the requests are spread', async () => {
  for (let seed = 1; seed <= 12; seed++) {
    const random = createPrng(seed)
    const draw = (below: number): number => Math.floor(random.unit() * below)
    const clock = createVirtualClock()
    const terms = { rate: 10 + draw(100), burst: 1 + draw(200), digest: hashApiKey(KEY) }
    const openAccounts = (): Accounts => {
      const accounts = new Accounts()
      accounts.set(new Map([['shop', terms]]))
      return accounts
    }
    const count = 2 + draw(6)
    const authority = new LimitAuthority(count, { accounts: openAccounts(), clock })
    const workers = Array.from({ length: count }, (_, index) => {
      const sharedLimits = new SharedLimits({
        clock,
        claim: (claim) => clock.sleep(1).then(() => authority.claim(index, claim)),
        report: (spending) => authority.report(index, spending),
      })
      const metrics = createGatewayMetrics(createMeterRegistry())
      const guard = new Guard(
        { costs: new Map(), trustedProxies: [], pages: 'public', origins: new OriginList(['*']) },
        { accounts: openAccounts(), sharedLimits, audit: undefined, clock, random, metrics },
      )
      return guard.handler(() => ({ status: 200, headers: {}, body: String(++admitted) }))
    })
    const request = requestOf(BALANCE, { target: `/${KEY}` })
    const inUse = 1 + draw(count)
    let admitted = 0
    for (let ms = 0; ms < 1_000; ms += 100) {
      for (let i = 0; i < (ms === 0 ? 400 : 30); i++) void workers[draw(inUse)]?.(request)
      await clock.advance(100)
    }
    const earned = terms.burst + terms.rate
    const isWithin = admitted >= terms.burst && admitted <= earned + terms.burst / 8
    assert.ok(isWithin, `seed ${seed}: ${admitted} requests with ${JSON.stringify(terms)}`)
  }
})

test('a transaction is submitted even if its WebSocket closes right after it', async () => {
  for (const role of ['alone', 'worker'] as const) {
    await using edge = await rig({ rate: 100 }, role)
    assert.equal(await edge.status('', UPGRADE), 101)
    edge.socket.emitMessage(rpc('eth_sendRawTransaction', ['0x01']))
    edge.socket.disconnect()
    await edge.clock.advance(10)
    assert.deepEqual(edge.masters[0]?.received, ['eth_sendRawTransaction'], role)
  }
})

test("a key's origins replace the gateway's, over HTTP and WebSocket, and exclude requests without an Origin", async () => {
  const ours = 'https://ours.example'
  const theirs = 'https://theirs.example'
  await using edge = await rig({}, 'alone', [ours])
  const shop = { digest: hashApiKey(KEY), origins: [theirs] }
  edge.accounts.set(new Map(Object.entries({ shop, bank: { digest: hashApiKey(OTHER_KEY) } })))
  for (const [key, origin, isAllowed] of [
    [KEY, theirs, true],
    [KEY, ours, false],
    [KEY, 'null', false],
    [KEY, undefined, false],
    [OTHER_KEY, theirs, false],
    [OTHER_KEY, ours, true],
    [OTHER_KEY, undefined, true],
  ] as const) {
    const target = `/${key}`
    const { status, body } = await edge.send(BALANCE, { target, headers: { origin } })
    const upgraded = await edge.status('', { ...UPGRADE, target, headers: { ...UPGRADE.headers, origin } })
    assert.deepEqual([status, upgraded], isAllowed ? [200, 101] : [403, 403], `${key} from ${origin}`)
    if (!isAllowed)
      assert.match(body, origin ? /origin .* is not allowed for this API key/ : /no Origin header/)
  }
  const long = requestOf('', { target: `/${KEY}`, headers: { 'content-length': '5000', origin: ours } })
  assert.partialDeepStrictEqual(edge.gate.enter(long), { status: 403 })
  assert.deepEqual([ours, theirs, 'https://other.example'].map(edge.guard.origins.allows), [
    true,
    true,
    false,
  ])
  for (const target of ['/', `/${KEY}?a`, '/short'])
    assert.equal(await edge.status('', { method: 'OPTIONS', target, headers: { origin: theirs } }), 204)
  edge.accounts.set(new Map([['shop', { ...shop, origins: [ours] }]]))
  assert.equal(edge.socket.closed[0]?.[0], 1008)
  assert.equal(edge.guard.origins.allows(theirs), false)
})

test('a path under the prefix is like /, and may end with a key', async () => {
  for (const rpcPrefix of ['/eth', '/']) {
    await using edge = await rig({}, 'alone', ['*'], undefined, { rpcPrefix })
    const headers = { 'x-api-key': KEY }
    for (const [target, more, expected] of [
      ...['/', '/eth', '/eth/', '/eth/mainnet?a', '/ethereum'].map((path) => [path, headers, 200] as const),
      ...[`/${KEY}`, `/eth/${KEY}`, `/eth/mainnet/${KEY}/`].map((path) => [path, {}, 200] as const),
      ['/eth', {}, 401],
      [`/eth/${OTHER_KEY}`, headers, 401],
      ['/rpc', headers, rpcPrefix === '/' ? 200 : 404],
    ] as const) {
      const upgrade = { ...UPGRADE, target, headers: { ...UPGRADE.headers, ...more } }
      assert.deepEqual(
        [await edge.status(BALANCE, { target, headers: more }), await edge.status('', upgrade)],
        [expected, expected === 200 ? 101 : expected],
        target,
      )
    }
    const get = (target: string) => edge.send('', { method: 'GET', target })
    assert.deepEqual([(await get(rpcPrefix)).status, (await get('/live')).body], [200, 'live'])
    assert.match((await get('/metrics')).body, /^\/metrics not found: .*--admin-port/)
  }
})

test("a key without origins opens a WebSocket from the gateway's default ones", async () => {
  const socketOrigins = new OriginList(['localhost'])
  const headers = { origin: 'http://localhost:1' }
  for (const [terms, expected] of [
    [{}, 101],
    [{ origins: ['app.example'] }, 403],
  ] as [KeyPolicy, number][]) {
    await using edge = await rig(terms, 'alone', [], undefined, { socketOrigins })
    assert.equal(await edge.status('', { ...UPGRADE, headers: { ...UPGRADE.headers, ...headers } }), expected)
    assert.equal(await edge.status(BALANCE, { headers }), 403)
  }
})

test('the usage of a key counts calls, errors, forwarded calls and bytes, over HTTP and WebSocket', async () => {
  const batch = [BALANCE, rpc('txpool_status', [], 2), rpc('admin_peers', [], 3)]
  for (const role of ['alone', 'worker'] as const) {
    await using edge = await rig({ rate: 100, sockets: 1 }, role)
    const [response] = await Promise.all([edge.begin(batch), edge.clock.advance(10)])
    assert.deepEqual([await edge.status('', UPGRADE), await edge.status('', UPGRADE)], [101, 429])
    edge.socket.emitMessage(batch)
    await edge.clock.advance(10)
    assert.deepEqual(edge.accounts.takeUsage().get('shop'), {
      calls: 6,
      units: 10 + 2 * 12,
      errors: 2,
      forwarded: 2,
      requestBytes: 2 * JSON.stringify(batch).length,
      responseBytes: 2 * bodyToBytes(response).length,
      rejections: { method: 0, origin: 0, rate: 0, sockets: 1 },
    })
    assert.equal(edge.accounts.takeUsage().size, 0)
  }
})
