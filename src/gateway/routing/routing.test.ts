import assert from 'node:assert/strict'
import { mock, test } from 'node:test'
import '#test/support/wasm.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import { openHarness, PROVIDER_KEY, rpc, type StubHandler } from '#gateway/testing/harness.ts'
import { block, headAt } from '#gateway/testing/stub-replica.ts'
import { fromUtf8 } from '#base/lib/bytes.ts'
import type { ResponseItem } from '#ethereum/rpc/server/response.ts'
import { errorText } from '#ethereum/rpc/server/errors.ts'
import { type Cursor, cursorAt, cursorText, parseCursor } from '#ethereum/rpc/subscriptions/resume/cursor.ts'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
import { partReadBy } from '#ethereum/rpc/methods/need.ts'

const BALANCE = rpc('eth_getBalance', ['0x1', 'latest'])
const OLD_BALANCE = rpc('eth_getBalance', ['0x1', '0x7'])
const EXPLAIN = { headers: { 'x-drover-explain': '1' } }
const returning = (result: unknown) => ({ respond: () => ({ result }) })
const cannot = { respond: () => undefined }
/** An upstream that has the finalized block. */
const ofChain =
  (chainId: string, respond: StubHandler): StubHandler =>
  (method, params) => {
    if (method === 'eth_getBlockByNumber' && Number(params[0]) === 80) return { result: block(80) }
    return method === 'eth_chainId' ? { result: chainId } : respond(method, params)
  }

test('a slow replica delays five light reads until their hedge, then gets only probes until it recovers', async () => {
  let delayMs = 250
  const slow: StubHandler = () => stage.clock.sleep(delayMs).then(() => ({ result: 'slow' }))
  await using stage = await openHarness({ replicas: [{ respond: slow }, returning('fast')] })
  const responses = []
  for (let i = 0; i < 40; i++) responses.push(await stage.post(BALANCE))
  assert.ok(responses.every(({ json, ms }) => json.result === 'fast' && ms < 25))
  assert.equal(stage.replicas[0]?.received.length, 5)
  delayMs = 0
  await stage.clock.advance(1_000)
  for (let i = 0; i < 20; i++) await stage.post(BALANCE)
  assert.equal(stage.replicas[0]?.received.length, 15)
})

test('hedges stay within their budget if all replicas are slow, and heavy calls are never hedged', async () => {
  const respond: StubHandler = () => stage.clock.sleep(100).then(() => ({ result: 1 }))
  await using stage = await openHarness({ replicas: [{ respond }, { respond }] })
  const requestsFor = async (body: unknown): Promise<number> => {
    const responses = Promise.all(Array.from({ length: 200 }, () => stage.begin(body)))
    await stage.clock.advance(200)
    assert.ok((await responses).every(({ json }) => json.result === 1))
    return stage.replicas.flatMap(({ received }) => received.splice(0)).length
  }
  assert.equal(await requestsFor(rpc('eth_call')), 200)
  assert.equal(await requestsFor(BALANCE), 300)
  assert.equal(await requestsFor(BALANCE), 210)
})

/** Opens a harness whose replicas, and then masters, are at these round trips. */
async function openZones(config: Parameters<typeof openHarness>[0], roundTripsMs: readonly number[]) {
  const stage = await openHarness(config)
  const addresses = [...stage.replicas.map((_, i) => `r${i}:1`), ...stage.masters.map((_, i) => `m${i}:1`)]
  for (const [i, address] of addresses.entries()) stage.transport.delay(address, (roundTripsMs[i] ?? 0) / 2)
  await stage.clock.advance(9_000)
  return { ...stage, received: () => stage.replicas.map(({ received }) => received.splice(0).length) }
}

test('every kind of read goes to the nearest replicas, which share it evenly', async () => {
  const replicas = [0, 1, 2, 3].map(returning)
  await using stage = await openZones({ replicas }, [80, 0.2, 3, 160])
  for (const body of [BALANCE, rpc('eth_call', [{}]), rpc('eth_getLogs', [{}]), [BALANCE, OLD_BALANCE]]) {
    for (let i = 0; i < 4; i++) await stage.post(body)
    assert.deepEqual(stage.received(), [0, 2, 2, 0], JSON.stringify(body))
  }
})

test("reads stay in the zone of a replica on the gateway's host, except in a burst or when it is lost", async () => {
  for (const [roundTripsMs, expected] of [
    [
      [0.1, 1, 2],
      [6, 0, 0],
    ],
    [
      [0.1, 0.3, 1],
      [3, 3, 0],
    ],
    [
      [0.1, 0.3, 0.3],
      [2, 2, 2],
    ],
  ] as const) {
    await using stage = await openZones({ replicas: [0, 1, 2].map(returning) }, roundTripsMs)
    stage.transport.colocate('r0:1')
    stage.transport.cut('r0:1')
    assert.ok('result' in (await stage.post(BALANCE)).json)
    stage.transport.heal('r0:1')
    await stage.clock.advance(3_000)
    stage.received()
    for (let i = 0; i < 6; i++) await stage.post(BALANCE)
    assert.deepEqual(stage.received(), expected)
    await Promise.all([...Array.from({ length: 200 }, () => stage.begin(BALANCE)), stage.clock.advance(100)])
    assert.ok(stage.received().every((count) => count > 0))
  }
})

test('a replica on a LAN keeps its share although most of its heartbeats are late', async () => {
  await using stage = await openHarness({ replicas: [0, 1].map(returning) })
  for (let i = 0; i < 20; i++) {
    stage.transport.delay('r0:1', i % 5 === 4 ? 0 : 25)
    await stage.clock.advance(500)
  }
  for (let i = 0; i < 10; i++) await stage.post(BALANCE)
  assert.equal(stage.replicas[0]?.received.length, 5)
})

test('calls spill over to a far replica while the near one has a longer queue than the detour takes', async () => {
  let freeMs = 0
  const queued: StubHandler = async () => {
    freeMs = Math.max(freeMs, stage.clock.nowMs()) + 10
    await stage.clock.sleep(freeMs - stage.clock.nowMs())
    return { result: 'near' }
  }
  await using stage = await openZones({ replicas: [{ respond: queued }, returning('far')] }, [0, 80])
  const send = async (everyMs: number): Promise<number> => {
    const responses = []
    for (let i = 0; i < 100; i++, await stage.clock.advance(everyMs))
      responses.push(stage.begin(rpc('eth_call', [{}])))
    await stage.clock.advance(1_000)
    return Math.max(...(await Promise.all(responses)).map(({ ms }) => ms))
  }
  await send(12)
  assert.deepEqual(stage.received(), [100, 0])
  assert.ok((await send(4)) < 120)
  assert.ok(stage.received().every((count) => count > 40))
})

test('distance alone causes no hedge and opens no breaker, but a stalled near replica does', async () => {
  let delayMs = 60
  const respond: StubHandler = () => stage.clock.sleep(delayMs).then(() => ({ result: 'near' }))
  await using stage = await openZones({ replicas: [{ respond }, returning(1), returning(2)] }, [0, 80, 80])
  await stage.post(BALANCE)
  assert.deepEqual(stage.received(), [1, 0, 0])
  delayMs = 1_000
  assert.equal((await stage.post(BALANCE)).ms, 20 + 80 + 80)
  stage.transport.cut('r0:1')
  await stage.clock.advance(50)
  stage.received()
  for (let i = 0; i < 12; i++) await stage.post(BALANCE)
  assert.deepEqual(stage.received(), [0, 6, 6])
})

test('after a new head, reads wait for the near replica, but no longer than the detour would take', async () => {
  await using stage = await openZones({ replicas: ['near', 'far', 'far'].map(returning) }, [0, 80, 80])
  const [near, ...far] = stage.replicas
  const moveFar = async (position: number): Promise<void> => {
    for (const replica of far) replica.apply(headAt(position))
    await stage.clock.advance(45)
  }
  await moveFar(6)
  stage.clock.after(30, () => near?.apply(headAt(6)))
  const waited = await stage.post(BALANCE, EXPLAIN)
  assert.deepEqual([waited.json.result, waited.ms], ['near', 30])
  assert.match(waited.headers['x-drover-explain'] ?? '', /waited for a nearer replica/)
  await moveFar(7)
  assert.deepEqual([(await stage.post(BALANCE)).ms, (await stage.post(BALANCE)).ms], [160, 80])
  await moveFar(8)
  assert.equal((await stage.post(BALANCE)).ms, 80, 'a replica that is two blocks behind is not waited for')
})

test('a forwarded call goes to the nearest master, and a far one is not hedged for its distance', async () => {
  const asked: string[] = []
  const masters = ['far', 'near', 'far'].map((name) => () => (asked.push(name), { result: name }))
  await using stage = await openZones({ replicas: [cannot], masters }, [0, 300, 0, 300])
  await stage.post(OLD_BALANCE)
  stage.transport.cut('m1:1')
  await stage.post(OLD_BALANCE)
  await stage.clock.advance(500)
  assert.deepEqual(asked, ['near', 'far'])
})

test('a read of `pending` outlasts the wait for a far first master that lags', async () => {
  const masters = ['first', 'second'].map((result) => () => ({ result }))
  await using stage = await openZones({ replicas: [cannot], masters }, [0, 400, 0])
  const read = async () => (await stage.post(rpc('eth_getBalance', ['0x1', 'pending']))).json.result
  assert.equal(await read(), 'first')
  const [first = assert.fail()] = stage.masters
  first.client = { ...first.client, number: 104 }
  await stage.clock.advance(400)
  assert.equal(await read(), 'second')
})

test('a replica whose status is retransmitted once stays in use, near or far', async () => {
  for (const roundTripMs of [0, 160]) {
    await using stage = await openZones({ replicas: [returning(1)] }, [roundTripMs])
    for (const lateMs of [0, 30, 60, 99]) {
      await stage.clock.advance(1_000 + lateMs)
      stage.transport.stall('r0:1')
      await stage.clock.advance(roundTripMs + 290)
      assert.ok(stage.gateway.isReady(), `at ${roundTripMs} ms`)
      stage.transport.heal('r0:1')
    }
  }
})

test('the only replica receives requests even with an open circuit breaker', async () => {
  let isBroken = true
  await using stage = await openHarness({
    replicas: [{ respond: () => (isBroken ? assert.fail() : { result: 1 }) }],
  })
  for (let i = 0; i < 5; i++) assert.equal((await stage.post(BALANCE)).status, 503)
  isBroken = false
  assert.equal((await stage.post(BALANCE)).json.result, 1)
})

test('old state is read from the archive and a proof from the replica with a trie, never from a master', async () => {
  const prover: StubHandler = (method) => (method === 'eth_getProof' ? { result: 'proof' } : undefined)
  const archive: StubHandler = (method) => (method === 'eth_getProof' ? undefined : { result: 'old' })
  await using stage = await openHarness({
    replicas: [
      { ...cannot, historyFrom: 90 },
      { respond: prover, historyFrom: 90, keepsTrie: true },
      { respond: archive },
    ],
    masters: [() => ({ result: 'master' })],
  })
  const byHash = rpc('eth_getBalance', ['0x1', { blockHash: headAt(0).head.hash }])
  for (let i = 0; i < 6; i++) {
    const { json } = await stage.post([OLD_BALANCE, rpc('eth_getProof', ['0x1', [], 'latest'])])
    assert.deepEqual([json[0].result, json[1].result], ['old', 'proof'])
    assert.equal((await stage.post(byHash)).json.result, 'old')
  }
})

test('an old state that is named by hash is read from the only replica that covers it, which may have to fetch keys', async () => {
  const historyFroms = [10, 20, 30, 40, 50, 60, 70, 80]
  await using stage = await openHarness({
    replicas: historyFroms.map((historyFrom) => ({ ...cannot, historyFrom })),
    masters: [() => ({ error: { code: -32000, message: 'missing trie node' } })],
  })
  for (const [i, replica] of stage.replicas.entries())
    replica.respond = async (body, { head }) => {
      const { id, waitForState } = JSON.parse(fromUtf8(body))
      const [reason, error] =
        i === 0
          ? (['missing_state', retryError('not_synced')] as const)
          : (['old_state', { code: -32000, message: 'pruned' }] as const)
      const item: ResponseItem =
        i === 0 && waitForState
          ? { kind: 'responded', json: JSON.stringify({ jsonrpc: '2.0', id, result: 'old' }) }
          : { kind: 'forward', reason, blocks: [block(15)], otherwise: errorText(JSON.stringify(id), error) }
      return { batch: false, items: [item], block: head.head }
    }
  Object.assign(stage.replicas[0] ?? {}, { hasPartialState: true })
  await stage.clock.advance(200)
  for (let i = 0; i < 24; i++) {
    const at = i % 2 === 0 ? '0xf' : { blockHash: block(15).hash }
    assert.equal((await stage.post(rpc('eth_getBalance', [`0x${i}`, at]))).json.result, 'old')
  }
})

test('state changes come from the replica that has the history or the removed branch, or name the oldest block of any', async () => {
  const historyFroms = [30, 10, 20]
  await using stage = await openHarness({
    replicas: historyFroms.map((historyFrom) => ({ ...cannot, historyFrom })),
    masters: [() => ({ result: 'master' })],
  })
  for (const [i, replica] of stage.replicas.entries())
    replica.respond = async (body, { head }) => {
      const { id, params } = JSON.parse(fromUtf8(body))
      const oldest = historyFroms[i] as number
      const isRemoved = params[1] === 'removed'
      const error = { code: -32000, message: 'not available', data: { oldest } }
      const reason = isRemoved ? 'unknown_block' : 'old_state'
      const otherwise = errorText(`${id}`, error)
      const item: ResponseItem = (isRemoved ? i === 0 : Number(params[1]) >= oldest)
        ? { kind: 'responded', json: JSON.stringify({ jsonrpc: '2.0', id, result: oldest }) }
        : { kind: 'forward', reason, blocks: [], otherwise }
      return { batch: false, items: [item], block: head.head }
    }
  for (let i = 0; i < 12; i++) {
    const page = (cursor: string) =>
      stage.post(rpc('drover_getStateChanges', [{ slots: [`0x${i}`] }, cursor]))
    assert.equal((await page('15')).json.result, 10)
    assert.equal((await page('removed')).json.result, 30)
    const { json, headers } = await page('5')
    assert.deepEqual([json.error.data, headers['x-drover-forwarded']], [{ oldest: 10 }, undefined])
  }
})

for (const [name, kinds] of [
  ['without a read from the index replica', ['index', 'state']],
  ['while the only index replica is down', ['down', 'state']],
  ['beside replicas of a release without the method', ['earlier', 'earlier', 'current']],
] as const)
  test(`a subscription to state changes follows the head ${name}`, async () => {
    const parts = { index: 'index', down: 'index', state: 'state' } as const
    const replicas = kinds.map((kind) => ({
      ...(kind !== 'earlier' && kind !== 'current' && { holds: parts[kind] }),
      respond: ((method, [, cursor]) => {
        if (kind === 'index') got.push('a read from the index replica')
        if (method === 'eth_getHeaderByHash')
          return { result: { number: '0x69', parentHash: block(104).hash } }
        if (kind === 'earlier') return { error: { code: -32601, message: 'the method does not exist' } }
        const next = headAt((parseCursor(cursor as string) as Cursor).block.number - 99)
        return { result: { changes: [next.head], cursor: cursorText(cursorAt(next)), more: false } }
      }) satisfies StubHandler,
    }))
    const got: unknown[] = []
    await using stage = await openHarness({ replicas })
    if (kinds[0] === 'down') await stage.replicas[0]?.port.close()
    const push = (what: unknown) => void got.push(what)
    const notify = (_: Uint8Array, at: Cursor) => push(at.block.number)
    stage.gateway.sockets.events.stateChanges.open('id', {}, { notify, onError: push, onLost: push })
    for (let i = 0; i < 5; i++) await stage.grow(1_000)
    await stage.clock.advance(1_000)
    assert.deepEqual(got, [105, 106, 107, 108, 109, 110])
  })

test('proofs move from the master to a replica once it reports that its trie is built, and back if it loses it', async () => {
  let permille = 500
  const prover: StubHandler = () => (permille === 1_000 ? { result: 'proof' } : undefined)
  await using stage = await openHarness({
    replicas: [{ respond: () => undefined }, { respond: prover }],
    masters: [() => ({ result: 'master' })],
  })
  for (permille of [500, 1_000, 0]) {
    Object.assign(stage.replicas[1] ?? {}, { syncProgress: [{ what: 'trie', permille, secondsLeft: 0 }] })
    await stage.clock.advance(200)
    for (let i = 0; i < 6; i++) {
      const { json } = await stage.post(rpc('eth_getProof', [`0x${permille + i}`, [], 'latest']))
      assert.equal(json.result, permille === 1_000 ? 'proof' : 'master')
    }
  }
})

test('replicas that each store one part share a batch at one head, and the node stands in for a missing part', async () => {
  const holding = (holds: 'state' | 'index') => ({
    holds,
    respond: (method: string) =>
      stage.clock.sleep(10).then(() => (partReadBy(method) === holds ? { result: holds } : undefined)),
  })
  await using stage: Awaited<ReturnType<typeof openHarness>> = await openHarness({
    replicas: [holding('state'), holding('index')],
    masters: [() => ({ result: 'master' })],
  })
  const batch = [BALANCE, rpc('eth_getLogs'), rpc('debug_traceTransaction')]
  const pending = stage.begin(batch)
  await stage.grow(5)
  assert.deepEqual(
    (await pending).json.map(({ result }: { result: unknown }) => result),
    ['state', 'index', 'master'],
  )
  assert.deepEqual(
    stage.replicas.flatMap((replica) => replica.received.map(({ head }) => head.position)),
    [5, 5],
  )
  const { headers } = await stage.post(BALANCE, EXPLAIN)
  assert.equal(
    headers['x-drover-explain'],
    'sent to replica at r0:1 (needs state, light, holders 1, nearer 0, open breakers 0, load 0, round trip 0.0 ms)',
  )
  await stage.replicas[1]?.port.close()
  const logs = rpc('eth_getLogs', [{}])
  assert.equal((await stage.post(logs)).json.result, 'master')
  assert.equal((await stage.post([BALANCE, logs])).json[1].result, 'master')
  assert.equal((await stage.post(BALANCE)).json.result, 'state')
})

test('a call that no node can serve goes to the first capable upstream, and the response is marked', async () => {
  const pruned = { error: { code: -32000, message: 'missing trie node' } }
  await using stage = await openHarness({
    replicas: [cannot],
    masters: [() => pruned],
    upstream: [
      ofChain('0x1', () => ({ result: 'foreign' })),
      () => undefined,
      ofChain('0x539', () => ({ result: null })),
      ofChain('0x539', () => ({ result: 'old' })),
    ],
  })
  const { json, headers } = await stage.post(OLD_BALANCE, EXPLAIN)
  assert.deepEqual([json.result, headers['x-drover-forwarded']], ['old', 'upstream'])
  assert.match(
    String(headers['x-drover-explain']),
    /forwarded \w+ to the node of master .*; upstream 1: wrong chain; upstream 2: no response; upstream 3: lacks the data; upstream 4: responded$/,
  )
  assert.deepEqual((await stage.post(rpc('eth_getBalance', ['0x1', 'pending']))).json.error, pruned.error)
})

test("an upstream is spared a method that it lacks, but not one that it refuses only for one caller's parameters", async () => {
  const refusal = { error: { code: -32603, message: 'unimplemented' } }
  const lacking = mock.fn<StubHandler>(() => refusal)
  await using stage = await openHarness({
    replicas: [cannot],
    upstream: [
      ofChain('0x539', lacking),
      ofChain('0x539', (_, [address]) => (address === '0x2' ? refusal : { result: 'old' })),
    ],
  })
  assert.ok((await stage.post(rpc('eth_getBalance', ['0x2', '0x7']))).json.error)
  lacking.mock.resetCalls()
  assert.deepEqual([(await stage.post(OLD_BALANCE)).json.result, lacking.mock.callCount()], ['old', 0])
})

test('a forwarded response that is dropped under memory pressure is a retryable error, and no upstream is queried', async () => {
  let isLowOnMemory = false
  const respond = mock.fn(() => ({ result: 'old' }))
  await using stage = await openHarness({
    replicas: [cannot],
    masters: [() => ((isLowOnMemory = true), { result: 'x'.repeat(200_000) })],
    upstream: [ofChain('0x539', respond)],
    isLowOnMemory: () => isLowOnMemory,
  })
  const { status, json } = await stage.post(OLD_BALANCE)
  assert.deepEqual([status, json.error.code, respond.mock.callCount()], [503, -32005, 0])
})

test('an upstream that leaves the served chain during a by-number call is ignored, and its errors reveal no key', async () => {
  const hashes = [5, 5, 5, 6].map((position) => headAt(position).head.hash)
  const respond: StubHandler = (method) =>
    method === 'eth_getBalance'
      ? { error: { code: -32000, message: `no plan for ${PROVIDER_KEY}` } }
      : { result: method === 'eth_getLogs' ? [] : { hash: hashes.shift() } }
  await using stage = await openHarness({ replicas: [cannot], upstream: [ofChain('0x539', respond)] })
  assert.deepEqual((await stage.post(rpc('eth_getLogs'))).json.result, [])
  assert.match((await stage.post(rpc('eth_getLogs'))).json.error.message, /^no upstream is available/)
  assert.equal((await stage.post(OLD_BALANCE)).json.error.message, 'no plan for ••••')
})

test('a referral waits for a slow or slightly lagging archive, and fails as retryable for one that lags far', async () => {
  const archive: StubHandler = () => stage.clock.sleep(30).then(() => ({ result: 'old' }))
  const small = { ...cannot, historyFrom: 90 }
  await using stage = await openHarness({
    replicas: [{ respond: archive }, small, small],
    masters: [() => ({ error: { code: -32000, message: 'missing trie node' } })],
  })
  for (let i = 0; i < 6; i++) assert.equal((await stage.post(OLD_BALANCE)).json.result, 'old')
  assert.equal(stage.replicas[0]?.received.length, 6, 'a replica that cannot answer wins no hedge')
  const others = async (position: number): Promise<void> => {
    for (const replica of stage.replicas.slice(1)) replica.apply(headAt(position))
    await stage.clock.advance(150)
  }
  await others(6)
  stage.clock.after(100, () => stage.replicas[0]?.apply(headAt(6)))
  assert.equal((await stage.post(OLD_BALANCE)).json.result, 'old')
  await others(20)
  assert.equal((await stage.post(OLD_BALANCE)).status, 503)
})

test("a replica's error becomes retryable while no master responds", async () => {
  await using stage = await openHarness({ replicas: [cannot], masters: [() => undefined] })
  const { status, json } = await stage.post(OLD_BALANCE)
  assert.deepEqual([status, json.error.code], [503, -32005])
})

test('a null receipt is ignored from a node that has not reached the old blocks', async () => {
  const replicas = [{ ...cannot, chainFrom: 50 }]
  await using stage = await openHarness({ replicas, masters: [() => ({ result: null })] })
  const [master = assert.fail()] = stage.masters
  for (const [number, status] of [
    [48, 503],
    [49, 200],
  ] as const) {
    master.client = { state: 'connected', number, behind: 105 - number }
    master.changed()
    await stage.clock.advance(1_000)
    assert.equal(
      (await stage.post(rpc('eth_getTransactionReceipt', [`0x${'11'.repeat(32)}`]))).status,
      status,
    )
  }
})

test('a transaction is not reported as unknown while an archive that may have it lags', async () => {
  const small = { ...cannot, historyFrom: 90, chainFrom: 90 }
  await using stage = await openHarness({
    replicas: [cannot, small, small],
    masters: [() => ({ result: null })],
  })
  for (const replica of stage.replicas.slice(1)) replica.apply(headAt(20))
  for (const master of stage.masters) master.client = { state: 'connected', number: 120, behind: 0 }
  await stage.clock.advance(1_500)
  assert.equal((await stage.post(rpc('drover_transactionStatus', [`0x${'11'.repeat(32)}`]))).status, 503)
})

test('the circuit breaker of an upstream opens when it is down, but not because of the calls of one caller', async () => {
  let isDown = false
  let pending = 0
  const respond: StubHandler = (method, [number]) => (
    pending++,
    isDown || method === 'eth_call'
      ? undefined
      : { result: method === 'eth_getBlockByNumber' ? block(Number(number)) : '0x539' }
  )
  await using stage = await openHarness({ replicas: [cannot], upstream: [respond] })
  for (let i = 0; i < 10; i++) await stage.post(rpc('eth_call'))
  assert.equal((await stage.post(OLD_BALANCE)).json.result, '0x539')
  ;[isDown, pending] = [true, 0]
  for (let i = 0; i < 20; i++) await stage.post(OLD_BALANCE)
  assert.equal(pending, 6)
})

for (const state of ['unreachable', 'silent'] as const)
  test(`reads go straight to an upstream once all nodes have been ${state} for 400 ms`, async () => {
    await using stage = await openHarness({
      replicas: [cannot],
      masters: [() => ({ result: 'node' })],
      upstream: [ofChain('0x539', () => ({ result: 'upstream' }))],
    })
    const master = stage.masters[0] ?? assert.fail()
    const { client } = master
    const read = async () => {
      const { json, ms } = await stage.post(OLD_BALANCE)
      return [json.result, ms < 100 ? 'at once' : 'waited']
    }
    for (let outage = 0; outage < 2; outage++) {
      Object.assign(master, { client: { ...client, state } }).changed()
      await stage.clock.advance(10)
      assert.deepEqual(await read(), ['upstream', 'waited'])
      assert.deepEqual(await read(), ['upstream', 'at once'])
      Object.assign(master, { client }).changed()
      await stage.clock.advance(10)
      assert.deepEqual(await read(), ['node', 'at once'])
    }
  })

test('a trace waits for a busy replica with the index, and never goes to one with only state', async () => {
  await using stage = await openHarness({
    replicas: [
      { ...returning('state'), holds: 'state' },
      { ...returning('index'), holds: 'index' },
    ],
  })
  const index = stage.replicas[1] ?? assert.fail()
  const { respond } = index
  index.respond = (...request) => (index.received.length < 3 ? { kind: 'overloaded' } : respond(...request))
  assert.equal((await stage.post(rpc('debug_traceTransaction'))).json.result, 'index')
})

test('a new head waits at most a second for a replica of each part', async () => {
  const state = { ...returning('state'), holds: 'state' } as const
  await using stage = await openHarness({
    replicas: [state, state, { ...returning('index'), holds: 'index' }],
  })
  for (const replica of stage.replicas.slice(0, 2)) replica.apply(headAt(6))
  await stage.clock.advance(900)
  assert.equal((await stage.post(rpc('eth_getLogs'))).headers['x-block-number'], '105')
  await stage.clock.advance(200)
  assert.equal((await stage.post(BALANCE)).headers['x-block-number'], '106')
})

test('a null from a node is not returned while the replica with older blocks is unreachable', async () => {
  await using stage = await openHarness({
    replicas: [returning('old'), { ...cannot, chainFrom: 90 }, { ...cannot, chainFrom: 90 }],
    masters: [() => ({ result: null })],
  })
  const receipt = rpc('eth_getTransactionReceipt', [headAt(0).head.hash])
  assert.equal((await stage.post(receipt)).json.result, 'old')
  for (const replica of stage.replicas.slice(1)) replica.apply(headAt(20))
  await stage.clock.advance(150)
  assert.equal((await stage.post(receipt)).status, 503)
})

test('the forwarded responses of a batch share a size limit, beyond which no master is queried', async () => {
  const result = 'x'.repeat(gatewayLimits.forwardedBytesMax.value / 32)
  await using stage = await openHarness({ replicas: [cannot], masters: [() => ({ result })] })
  const { json } = await stage.post(Array.from({ length: 100 }, () => rpc('txpool_status')))
  const codes = json.map(({ error }: { error?: { code: number } }) => error?.code)
  assert.deepEqual(codes, [...Array(31).fill(undefined), ...Array(69).fill(-32003)])
  assert.equal(stage.masters[0]?.received.length, 32)
})

test('a replica far ahead of all nodes does not make X-Max-Lag fail', async () => {
  await using stage = await openHarness({
    replicas: [returning(1), returning(1), returning(1)],
    masters: [() => undefined],
  })
  Object.assign(stage.masters[0] ?? {}, { client: { state: 'connected', number: 106, behind: 0 } })
  stage.replicas[0]?.apply(headAt(1_000))
  await stage.clock.advance(150)
  const status = async (lag: string) => (await stage.post(BALANCE, { headers: { 'x-max-lag': lag } })).status
  assert.deepEqual([await status('1'), await status('0')], [200, 503])
})

test('a batch below its X-Min-Block waits once, and each call reports the cause', async () => {
  await using stage = await openHarness({ replicas: [returning(1)] })
  const { json, ms } = await stage.post([BALANCE, rpc('eth_blockNumber')], {
    headers: { 'x-min-block': '999' },
  })
  assert.equal(ms, gatewayLimits.headWaitMaxMs.value)
  for (const { error } of json) assert.match(error.message, /below X-Min-Block/)
})

test('a historical read prefers a node at the head to a lagging one, and skips those that cannot serve it', async () => {
  const clients = [
    { state: 'maintenance', number: 105, behind: 0 },
    { state: 'connected', number: 85, behind: 20 },
    { state: 'connected', number: 105, behind: 0 },
  ] as const
  await using stage = await openHarness({
    replicas: [cannot],
    masters: clients.map((_, i) => () => ({ result: i })),
  })
  for (const [i, master] of stage.masters.entries()) Object.assign(master, { client: clients[i] })
  await stage.clock.advance(150)
  assert.equal((await stage.post(OLD_BALANCE)).json.result, 2)
  Object.assign(stage.masters[2] ?? {}, { respond: () => undefined })
  assert.equal((await stage.post(OLD_BALANCE)).json.result, 1)
})

test('history is not reported as pruned while a server that may have it is unreachable', async () => {
  const pruned = { error: { code: 4444, message: 'pruned history unavailable' } }
  const silent: StubHandler = () => new Promise(() => {})
  const codeWith = async (others: { master?: StubHandler; upstream?: StubHandler }): Promise<unknown> => {
    await using stage = await openHarness({
      replicas: [cannot],
      masters: [() => pruned, ...(others.master ? [others.master] : [])],
      upstream: others.upstream ? [ofChain('0x539', others.upstream)] : [],
    })
    return (await stage.post(OLD_BALANCE)).json.error.code
  }
  assert.equal(await codeWith({ master: silent }), -32002)
  assert.equal(await codeWith({ upstream: () => undefined }), -32005)
  assert.equal(await codeWith({ master: () => pruned, upstream: () => pruned }), 4444)
})

test('a slow forwarded call has the whole request timeout, and reaches a second node only if the first stalls', async () => {
  const after: StubHandler = (_, [ms]) => stage.clock.sleep(ms as number).then(() => ({ result: ms }))
  await using stage = await openHarness({
    replicas: [cannot],
    masters: [after, () => ({ result: 'second' })],
  })
  assert.equal((await stage.post(rpc('eth_getLogs', [4_000]))).json.result, 4_000)
  const { status, json } = await stage.post(rpc('eth_getLogs', [6_000]))
  assert.deepEqual([status, json.error], [200, { code: -32002, message: 'request timed out' }])
  assert.deepEqual(
    stage.masters.map(({ received }) => received.length),
    [2, 0],
  )
  stage.clock.after(1_000, () => stage.transport.stall('m0:1'))
  assert.equal((await stage.post(rpc('eth_getLogs', [4_000]))).json.result, 'second')
})

test('a request waits until its deadline for a block that the node has', async () => {
  await using stage = await openHarness({ replicas: [returning(1)], masters: [() => undefined] })
  const [replica = assert.fail()] = stage.replicas
  const { respond } = replica
  const announce = (number: number): void => {
    const json = errorText('1', retryError('block_not_applied', `block ${number}`))
    replica.respond = (body, context) =>
      context.head.head.number < number
        ? {
            batch: false,
            items: [{ kind: 'retry', cause: 'early', block: number, json }],
            block: context.head.head,
          }
        : respond(body, context)
  }
  const headers = (number: number) => ({ headers: { 'x-min-block': String(number) } })
  announce(106)
  const waiting = [stage.begin(BALANCE), stage.begin(rpc('eth_blockNumber'), headers(106))]
  await stage.grow(3_000)
  assert.deepEqual(
    (await Promise.all(waiting)).map(({ json }) => json.result),
    [1, '0x6a'],
  )
  announce(107)
  const late = [
    stage.begin(BALANCE),
    stage.begin(BALANCE, headers(107)),
    stage.begin(rpc('eth_blockNumber'), headers(107)),
  ]
  await stage.clock.advance(5_010)
  for (const { status, json } of await Promise.all(late))
    assert.deepEqual([status, json.error.code], [200, -32002])
})

test('a request does not wait for a block that only a replica from before a reorg has', async () => {
  await using stage = await openHarness({ replicas: [1, 2].map(returning), masters: [() => undefined] })
  for (const master of stage.masters) master.client = { ...master.client, number: 104 }
  stage.replicas[0]?.apply(headAt(6, block(104, 1)))
  await stage.clock.advance(2_000)
  for (const call of [BALANCE, rpc('eth_blockNumber')]) {
    const { json, ms } = await stage.post(call, { headers: { 'x-min-block': '105' } })
    assert.deepEqual([json.error.code, ms < 600], [-32005, true])
  }
})

test('a read that was sent to two replicas as they became unreachable goes to the third', async () => {
  await using stage = await openHarness({ replicas: [0, 1, 2].map(returning), timeoutMs: 30_000 })
  for (const address of ['r0:1', 'r1:1']) stage.transport.partition(address)
  // Some of these are hedged from one of the two to the other.
  const reads = Array.from({ length: 12 }, () => stage.begin(BALANCE))
  await stage.clock.advance(10_000)
  for (const address of ['r0:1', 'r1:1']) stage.transport.heal(address)
  await stage.clock.advance(3_000)
  for (const { json, ms } of await Promise.all(reads)) assert.deepEqual([json.result, ms < 10_000], [2, true])
})

test('a call that only a stalled archive can serve waits for it', async () => {
  const small = { ...cannot, historyFrom: 90 }
  await using stage = await openHarness({
    replicas: [returning('old'), small, small],
    masters: [() => ({ error: { code: -32000, message: 'missing trie node' } })],
  })
  stage.transport.stall('r0:1')
  await stage.clock.advance(400)
  stage.clock.after(2_000, () => stage.transport.heal('r0:1'))
  assert.equal((await stage.post(OLD_BALANCE)).json.result, 'old')
})
