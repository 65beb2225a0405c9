import assert from 'node:assert/strict'
import { test } from 'node:test'
import { utf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import type { ClientState } from '#cluster/link/codec/master-status.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import type { RpcOutcome } from '#master/client/calls.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import type { ClientProfile } from '#master/profile/profile.ts'
import { EXTRA_REQUESTS } from './extra-requests.ts'
import { createForwarder } from './forwarder.ts'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'

interface ForwardResult {
  readonly kind: string
  readonly result?: unknown
  readonly error?: { readonly code: number; readonly message: string }
}
type SendRequest = (method: string, params: readonly unknown[]) => Promise<RpcOutcome>

const CALLS_MAX = 16
const block = (number: number, branch = 0) => ({
  number,
  hash: `0x${(16 * number + branch).toString(16).padStart(64, '0')}` as BlockHash,
})

function forwarderTo(request: SendRequest, state: ClientState = 'connected', pooled?: SendRequest) {
  const metrics = createMasterMetrics(createMeterRegistry())
  const forwarder = createForwarder({
    client: { request },
    callsMax: CALLS_MAX,
    pool: pooled && { request: pooled },
    clientState: () => state,
    polledHead: () => block(123),
    metrics,
  })
  return async (
    body: unknown,
    signal = new AbortController().signal,
    callerKey?: number,
  ): Promise<ForwardResult> => {
    const text = utf8(typeof body === 'string' ? body : JSON.stringify(body))
    const response = await forwarder(text, { head: undefined, callerKey, signal, holdPermit() {} })
    if ('kind' in response) return { kind: response.kind }
    const [item] = response.items
    assert(item?.kind === 'responded' || item?.kind === 'retry')
    return { kind: item.kind, ...(JSON.parse(item.json) as object) }
  }
}

const echo: SendRequest = async (method, params) => ({ result: [method, ...params] })
const call = (method: string, params: unknown = []) => ({ jsonrpc: '2.0', id: 1, method, params })

test('the forwarder rejects the calls that sign, control the node or write files', async () => {
  const { result } = await forwarderTo(echo)(call('eth_getBalance', ['0x1', 'pending']))
  assert.deepEqual(result, ['eth_getBalance', '0x1', 'pending'])
  const nothing = forwarderTo(() => assert.fail('it was passed on'))
  for (const method of ['admin_addPeer', 'debug_setHead', 'engine_newPayloadV4', 'evm_mine', 'eth_sign'])
    assert.equal((await nothing(call(method))).error?.code, -32601)
  assert.equal(
    (await nothing({ ...call('debug_getBadBlocks'), params: ['blocks.json'] })).error?.code,
    -32602,
  )
  for (const text of ['{', '7', '[]', '{"method":5}']) assert.equal((await nothing(text)).error?.code, -32600)
})

for (const [name, heads, expected] of [
  ['stays', [block(123)], ['responded', 1]],
  ['grows', [block(125)], ['responded', 1]],
  ['moves to another branch', [block(124, 1), block(124, 1)], ['responded', 2]],
  ['is on its way up another branch', [block(121, 1), block(124, 1)], ['retry', 2]],
  ['keeps changing branches', [block(123, 1), block(123, 2)], ['retry', 2]],
] as const)
  test(`a read of pending is never older than a head that ${name}`, async () => {
    let reads = 0
    const send = forwarderTo(async (_, [tag]) => {
      if (tag === 'pending') return { result: ++reads }
      const head = heads[reads - 1] ?? assert.fail()
      return { result: tag === 'latest' ? head : block(Number(tag), Number(head.hash) % 16) }
    })
    const { kind } = await send({ ...call('eth_getBlockByNumber', ['pending', false]), reportHeadFrom: 0 })
    assert.deepEqual([kind, reads], expected)
  })

for (const [name, method, resultOf] of [
  ['its head', 'eth_getBlockByNumber', (hash: string) => ({ number: 124, hash })],
  ['a block without a hash', 'eth_getHeaderByNumber', (parentHash: string) => ({ number: 125, parentHash })],
  ['a block with a hash', 'eth_getBlockByNumber', (parentHash: string) => ({ ...block(125), parentHash })],
  ['receipts', 'eth_getBlockReceipts', (blockHash: string) => [{ blockNumber: 124, blockHash }]],
] as const)
  test(`a read of pending is repeated if the node returns ${name} and then replaces its new head`, async () => {
    for (const branch of [0, 1]) {
      let reads = 0
      const send = forwarderTo(async (_, [tag]) => {
        if (tag === 'pending') return { result: resultOf(block(124, reads++ === 0 ? branch : 0).hash) }
        return { result: block(tag === 'latest' ? 124 : Number(tag)) }
      })
      const { result } = await send({ ...call(method, ['pending']), reportHeadFrom: 0 })
      assert.ok(JSON.stringify(result).includes(block(124).hash))
      assert.equal(reads, 1 + branch)
    }
  })

test('a node without eth_getHeaderBy* is asked for the block', async () => {
  const send = forwarderTo(async (method) =>
    method.includes('Header')
      ? { error: { code: -32601, message: 'Method not found' } }
      : { result: { number: '0x7', size: '0x200', transactions: [], uncles: [] } },
  )
  for (const one of [call('eth_getHeaderByNumber', ['0x7']), call('eth_getHeaderByHash', [block(7).hash])])
    assert.deepEqual((await send(one)).result, { number: '0x7' })
})

test('a large call fails for good if the node refuses its size', async () => {
  const large = call('eth_call', ['0'.repeat(4_200_000)])
  const cause = new Fault('net/lost', 'closed', { closeCode: 1009 })
  for (const fault of [
    new Fault('master/client-lost', 'lost', { status: 413 }),
    new Fault('master/client-lost', 'lost', {}, { cause }),
  ]) {
    const refuse = () => Promise.reject(fault)
    const { kind, error } = await forwarderTo(() => assert.fail('shared'), 'connected', refuse)(large)
    assert.deepEqual([kind, error?.code], ['responded', -32600])
  }
})

test("the forwarder returns a retryable error if the node is unreachable, and translates node errors to geth's", async () => {
  const unreachable = forwarderTo(async () => {
    throw new Fault('master/client-lost', 'unreachable')
  })
  const { kind, error } = await unreachable(call('eth_call'))
  assert.deepEqual([kind, error?.code], ['retry', -32005])
  const anvil = forwarderTo(async () => ({
    error: { code: -32003, message: 'transaction already imported' },
  }))
  assert.deepEqual((await anvil(call('eth_sendRawTransaction', ['0x']))).error, {
    code: -32000,
    message: 'already known',
  })
})

test('the forwarder fails fast while the node is under maintenance, unresponsive or unreachable', async () => {
  for (const state of ['maintenance', 'silent', 'unreachable'] as const) {
    const { kind, error } = await forwarderTo(() => assert.fail('it was passed on'), state)(call('eth_call'))
    assert.deepEqual([kind, error?.code], ['retry', -32005])
  }
})

test("the forwarder passes on the node's reason for declining a call", async () => {
  for (const message of ['node is syncing', 'too many requests']) {
    const declining = forwarderTo(async () => ({ error: { code: -32000, message } }))
    const { kind, error } = await declining(call('eth_call'))
    assert.equal(kind, 'retry')
    assert.ok(error?.message.endsWith(`(${message}), try again`), error?.message)
  }
})

test('the forwarder treats null params as empty and rejects non-array params as geth does', async () => {
  assert.deepEqual((await forwarderTo(echo)(call('txpool_content', null))).result, ['txpool_content'])
  for (const params of [5, {}, 'a'])
    assert.deepEqual((await forwarderTo(echo)(call('txpool_content', params))).error, {
      code: -32602,
      message: 'non-array args',
    })
})

test('the forwarder answers a burst of all kinds of calls, and reaches the cap without exceeding it', async () => {
  const clock = createVirtualClock()
  let inFlight = 0
  let peak = 0
  const request = forwarderTo(async (_, [ms]) => {
    peak = Math.max(peak, ++inFlight)
    await clock.sleep(ms as number)
    inFlight--
    return { result: ms }
  })
  const methods = ['eth_getTransactionReceipt', 'eth_getProof', 'eth_sendRawTransaction']
  for (let round = 0; round < 2; round++) {
    peak = 0
    const all = Array.from({ length: 300 }, (_, i) =>
      request(call(methods[i % 3] ?? '', [i % 2]), undefined, i % 50),
    )
    await clock.advance(50)
    assert.ok((await Promise.all(all)).every(({ result }, i) => result === i % 2))
    assert.equal(peak, CALLS_MAX)
  }
})

test("a light read does not wait behind its caller's slow calls", async () => {
  const clock = createVirtualClock()
  const request = forwarderTo(async (method) => {
    if (method !== 'eth_getBalance') await clock.sleep(1_000)
    return { result: clock.nowMs() }
  })
  const slow = Array.from({ length: 2 * CALLS_MAX }, () => request(call('eth_call'), undefined, 1))
  const light = request(call('eth_getBalance'), undefined, 1)
  const startMs = clock.nowMs()
  await clock.advance(60_000)
  await Promise.all(slow)
  assert.equal((await light).result, startMs)
})

test('nonces, transactions and receipts do not wait behind other reads', async () => {
  const clock = createVirtualClock()
  const request = forwarderTo(async (method) => {
    if (method === 'eth_getBalance') await clock.sleep(1_000)
    return { result: clock.nowMs() }
  })
  const slow = Array.from({ length: 4 * CALLS_MAX }, (_, i) => request(call('eth_getBalance'), undefined, i))
  const methods = ['eth_getTransactionCount', 'eth_sendRawTransaction', 'eth_getTransactionReceipt']
  const wallet = methods.map((method) => request(call(method), undefined, 1))
  const startMs = clock.nowMs()
  await clock.advance(60_000)
  await Promise.all(slow)
  for (const { result } of await Promise.all(wallet)) assert.equal(result, startMs)
})

test('the forwarder serves a call by block number only while the node has the served head', async () => {
  const at = { number: '0x5', hash: '0xaa' }
  const requested = { ...call('eth_getLogs', [{ fromBlock: '0x1' }]), at }
  /** Creates a node that returns these hashes for block 5, one per call. */
  const clientWith = (...hashes: (string | null)[]) =>
    forwarderTo(async (method) => {
      if (method === 'eth_getLogs') return { result: [] }
      const hash = hashes.shift() ?? null
      return { result: hash && { hash } }
    })
  assert.deepEqual((await clientWith('0xaa', '0xaa')(requested)).result, [])
  assert.equal((await clientWith(null)(requested)).kind, 'retry')
  assert.equal((await clientWith('0xbb')(requested)).kind, 'retry')
  assert.equal((await clientWith('0xaa', '0xbb')(requested)).kind, 'retry')
})

test('the forwarder fetches missing state for a replica at a block hash', async () => {
  const forward = forwarderTo(echo)
  const block = { blockHash: `0x${'ab'.repeat(32)}`, requireCanonical: true }
  const methods =
    'call estimateGas getBalance getCode getProof getStorageAt getStorageValues getTransactionCount'.split(
      ' ',
    )
  for (const method of methods)
    assert.deepEqual((await forward(call(`eth_${method}`, [block]))).result, [`eth_${method}`, block])
})

test('a cancelled call leaves the queue, but keeps its permit while the node works on it', async () => {
  const clock = createVirtualClock()
  let reached = 0
  const forward = forwarderTo(() => (reached++, clock.sleep(100).then(() => ({ result: 1 }))))
  const user = new AbortController()
  for (let i = 0; i < 50; i++) void forward(call('eth_call'), user.signal, i)
  await clock.advance(1)
  const running = reached
  user.abort()
  void forward(call('eth_call'))
  await clock.advance(50)
  assert.equal(reached, running)
  await clock.advance(200)
  assert.equal(reached, running + 1)
})

test("one caller's slow reads do not starve other callers, and reads starve neither transactions nor proofs", async () => {
  const reached: string[] = []
  const clock = createVirtualClock()
  const forward = forwarderTo((method) => {
    reached.push(method)
    return method === 'eth_call' ? new Promise(() => {}) : echo(method, [])
  })
  const reaches = async (method: string): Promise<boolean> => {
    void forward(call(method), undefined, 0)
    await clock.advance(1)
    return reached.includes(method)
  }
  for (let i = 0; i < 256; i++) void forward(call('eth_call'), undefined, 1)
  assert(await reaches('eth_getTransactionCount'))
  for (let user = 2; user < 256; user++) void forward(call('eth_call'), undefined, user)
  assert(!(await reaches('eth_getBalance')))
  assert(await reaches('eth_sendRawTransaction'))
  assert(await reaches('eth_getProof'))
})

test('bulk calls use a quarter of the permits, and none that another call is waiting for', async () => {
  const reached: string[] = []
  const clock = createVirtualClock()
  const forward = forwarderTo(
    (method) => (reached.push(method), clock.sleep(100).then(() => ({ result: 1 }))),
  )
  const bulk = Array.from({ length: 8 }, () => forward({ ...call('debug_getRawBlock', ['0x1']), bulk: true }))
  await clock.advance(1)
  assert.equal(reached.length, CALLS_MAX / 4)
  for (let user = 1; user <= 2 * CALLS_MAX; user++) void forward(call('eth_call'), undefined, user)
  await clock.advance(1_000)
  const kinds = (await Promise.all(bulk)).map(({ kind }) => kind)
  assert.deepEqual(kinds, [...Array(4).fill('responded'), ...Array(4).fill('retry')])
})

test("only a light call uses the master's own connection if the node accepts no further one", async () => {
  const forward = forwarderTo(echo, 'connected', () =>
    Promise.reject(new Fault('master/call-unsent', 'full')),
  )
  assert.deepEqual((await forward(call('eth_getBalance'))).result, ['eth_getBalance'])
  assert.equal((await forward(call('txpool_content'))).kind, 'retry')
})

test('the forwarder writes the prefix of hex values in lower case', async () => {
  const { result } = await forwarderTo(echo)(call('eth_call', [{ to: '0XAb', data: '0X' }, '0Xyz']))
  assert.deepEqual(result, ['eth_call', { to: '0xAb', data: '0x' }, '0Xyz'])
})

test('the forwarder explains an unknown error by what the node has of the block', async () => {
  const blockHash = `0x${'ab'.repeat(32)}`
  for (const code of [-32000, -32601, -32005, 3, 4444])
    for (const [block, hasState, expected] of [
      ['dropped', false, 'header for hash not found'],
      ['side', false, 'header for hash not found'],
      ['canonical', false, 'historical state is not available'],
      ['side', true, undefined],
      ['canonical', true, undefined],
    ] as const) {
      const error = { code, message: 'in words that no table has' }
      const forward = forwarderTo(async (method, params) => {
        if (method === 'eth_getBlockByHash') return { result: block === 'dropped' ? null : { number: '0x5' } }
        if (method === 'eth_getBlockByNumber')
          return { result: { hash: block === 'canonical' ? blockHash : '0x' } }
        return method === 'eth_getBalance' && (hasState || params[1] === 'latest')
          ? { result: '0x0' }
          : { error }
      })
      const unchanged = async (method: string, params: unknown[]) =>
        (await forwarderTo(async () => ({ error }))(call(method, params))).error
      const pinned = [{}, { blockHash }]
      assert.deepEqual(
        (await forward(call('eth_call', pinned))).error,
        expected === undefined ? await unchanged('eth_call', pinned) : { code: -32000, message: expected },
      )
      assert.deepEqual(
        (await forward(call('debug_traceTransaction', [blockHash]))).error,
        await unchanged('debug_traceTransaction', [blockHash]),
        'the hash of a transaction',
      )
    }
})

test('concurrent proofs reach a node without any only once, but all reach one that has begun to serve them', async () => {
  for (const [outcome, expectedCalls, text] of [
    [{ error: { code: -32601, message: 'Method not found' } }, 1, /does not exist/],
    [{ result: { accountProof: [] } }, 8, /accountProof/],
  ] as const) {
    let calls = 0
    const forwarder = createForwarder({
      client: { request: async () => (calls++, outcome) },
      callsMax: 64,
      clientState: () => 'connected',
      profile: () => ({ stateproofs: { kind: 'refused' } }) as ClientProfile,
      metrics: createMasterMetrics(createMeterRegistry()),
    })
    const body = utf8(JSON.stringify(call('eth_getProof', ['0x11', [], 'latest'])))
    const work = { head: undefined, signal: new AbortController().signal, holdPermit() {} }
    const responses = await Promise.all(
      Array.from({ length: 8 }, async (_, callerKey) => forwarder(body, { ...work, callerKey })),
    )
    for (const response of responses) assert.match(JSON.stringify(response), text)
    assert.equal(calls, expectedCalls)
  }
})

test('a refusal of a proof in unknown words counts although the node has also left the block', async () => {
  let proofs = 0
  const request: SendRequest = async (method, params) => {
    if (method === 'eth_getProof') proofs++
    if (method === 'eth_getBlockByHash') return { result: null }
    return params[1] === 'latest' ? { result: '0x0' } : { error: { code: -32601, message: 'Internal error' } }
  }
  const forwarder = createForwarder({
    client: { request },
    callsMax: 64,
    clientState: () => 'connected',
    profile: () => ({ stateproofs: { kind: 'refused' } }) as ClientProfile,
    metrics: createMasterMetrics(createMeterRegistry()),
  })
  const body = utf8(JSON.stringify(call('eth_getProof', ['0x11', [], { blockHash: `0x${'ab'.repeat(32)}` }])))
  const work = { head: undefined, signal: new AbortController().signal, holdPermit() {}, callerKey: 0 }
  for (let i = 0; i < 8; i++) await forwarder(body, work)
  assert.equal(proofs, 1)
})

const HASH = block(1).hash
for (const [name, fields, budget] of [
  ["a gateway's extra requests", () => ({ cause: 'check' }), 'check'],
  ['rebroadcasts', (i: number) => ({ transaction: { hash: `${HASH}${i}`, isRebroadcast: true } }), 'check'],
  ['hedges', () => ({ cause: 'hedge' }), 'check'],
  ['fetches', () => ({ cause: 'fetch' }), 'fetch'],
  ['prefetches', () => ({ cause: 'prefetch' }), 'prefetch'],
] as const)
  test(`a flood of ${name} reaches the node only within its budget, and self-checks earn nothing`, async () => {
    const clock = createVirtualClock()
    let received = 0
    const forward = createForwarder({
      client: { request: async () => ({ result: ++received }) },
      callsMax: CALLS_MAX,
      clientState: () => 'connected',
      clock,
      metrics: createMasterMetrics(createMeterRegistry()),
    })
    const { signal } = new AbortController()
    const send = (more: object) =>
      forward(utf8(JSON.stringify({ ...call('eth_getBalance', ['0x1', 'pending']), ...more })), {
        head: undefined,
        signal,
        holdPermit() {},
      })

    const { burst, perSecond } = EXTRA_REQUESTS[budget]
    for (let i = 0; i < 2 * burst; i++) void send(fields(i))
    await clock.advance(0)
    for (let i = 0; i < 100; i++) await send({ cause: 'sample' })
    await clock.advance(500)

    // Hedges do not wait for later tokens.
    const expected = burst + (name === 'hedges' ? 0 : perSecond / 2)
    assert.ok(Math.abs(received - 100 - expected) <= 1, `${received} requests`)
  })
