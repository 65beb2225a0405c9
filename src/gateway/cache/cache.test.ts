import assert from 'node:assert/strict'
import { test } from 'node:test'
import '#test/support/wasm.ts'
import { fromUtf8 } from '#base/lib/bytes.ts'
import { cacheMarkOf } from '#base/lib/cached-bytes.ts'
import { openHarness, requestOf, rpc, type StubHandler } from '#gateway/testing/harness.ts'
import { block, echoHead } from '#gateway/testing/stub-replica.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { coalesceForwards } from './coalesce-forwards.ts'
import { Responses } from './responses.ts'

async function rig(respond: StubHandler, cacheBytes = 1_000_000) {
  const stage = await openHarness({ replicas: [{ respond }], cacheBytes })
  const [replica] = stage.replicas
  assert.ok(replica)
  /** Sends the body several times, and returns how many requests reached the replica. */
  const countReplicaRequests = async (body: unknown, times = 5): Promise<number> => {
    replica.received.length = 0
    for (let i = 0; i < times; i++) await stage.post(body)
    return replica.received.length
  }
  return { ...stage, replica, askedOf: countReplicaRequests }
}

for (const result of ['short', 'long'.repeat(20_000)])
  test(`ResponseCache sends identical calls with a ${result.length}-character result once, and preserves each id`, async () => {
    await using stage = await rig(() => ({ result }))
    const ids = ['é', 1, 22, 'a', null]
    for (let round = 0; round < 2; round++) {
      const responses = Promise.all(ids.map((id) => stage.begin(rpc('eth_call', ['x'], id))))
      await stage.clock.advance(5)
      assert.deepEqual(
        (await responses).map(({ json }) => json),
        ids.map((id) => ({ jsonrpc: '2.0', id, result })),
      )
    }
    assert.equal(stage.replica.received.length, 1)
  })

test('ResponseCache serves no entry at another head, below X-Min-Block, or after its replica is lost', async () => {
  await using stage = await rig(() => undefined)
  stage.replica.respond = (body, { head }) => echoHead(body, head)
  const call = rpc('eth_getBalance')
  assert.equal(await stage.askedOf(call), 2)
  assert.equal((await stage.post(call, { headers: { 'x-min-block': '106' } })).status, 503)
  await stage.grow()
  for (let i = 0; i < 3; i++) assert.equal((await stage.post(call)).json.result, 106)
  await stage.replica.port.close()
  await stage.clock.advance(5)
  assert.equal((await stage.post(call)).json.error.code, -32005)
})

test('ResponseCache drops the responses of a replica that has found its state to be wrong, or has repaired it', async () => {
  const repaired = { syncProgress: [{ what: 'trie', permille: 1_000, secondsLeft: 0 }] }
  for (const status of [{ conditions: ['trie/mismatch'] }, repaired]) {
    let result = 'wrong'
    await using stage = await rig(() => ({ result }))
    assert.equal(await stage.askedOf(rpc('eth_getBalance')), 2)
    result = 'right'
    Object.assign(stage.replica, status)
    await stage.clock.advance(200)
    assert.equal((await stage.post(rpc('eth_getBalance'))).json.result, 'right')
  }
})

test('a coalesced call is cancelled only when its last caller disconnects', async () => {
  await using stage = await rig(() => undefined)
  const cancelled: boolean[] = []
  stage.replica.respond = async (body, { head, signal }) => {
    await stage.clock.sleep(100)
    cancelled.push(signal.aborted)
    return echoHead(body, head)
  }
  for (const leaving of [2, 3]) {
    const callers = [0, 1, 2].map(() => new AbortController())
    const responses = callers.map(({ signal }) => stage.begin(rpc('eth_call', [leaving]), { signal }))
    await stage.clock.advance(50)
    for (const caller of callers.slice(0, leaving)) caller.abort()
    await stage.clock.advance(100)
    assert.equal((await responses[1])?.ms, 50)
    assert.equal((await responses[2])?.json.result, leaving === 2 ? 105 : undefined)
  }
  assert.deepEqual(cancelled, [false, true])
})

test('ResponseCache does not mix up different calls with the same fingerprint', async () => {
  await using stage = await rig((method) => ({ result: method }))
  const honest = '{"jsonrpc":"2.0","id":1,"method":"eth_getBalance","params":["0x1"]}'
  const twice = honest.replace(/\}$/, ',"method":"eth_getCode"}')
  for (let round = 0; round < 3; round++) {
    const responses = Promise.all([twice, honest].map((body) => stage.begin(body)))
    await stage.clock.advance(5)
    assert.deepEqual(
      (await responses).map(({ json }) => json.result),
      ['eth_getCode', 'eth_getBalance'],
    )
  }
})

test('ResponseCache stores only responses that depend on the head alone', async () => {
  await using stage = await rig((_, [response]) => response as ReturnType<StubHandler>)
  assert.equal(await stage.askedOf(rpc('eth_call', [{ error: { code: 3, message: 'reverted' } }])), 2)
  assert.equal(await stage.askedOf(rpc('eth_getTransactionReceipt', [{ result: null }])), 2)
  assert.equal(await stage.askedOf(rpc('eth_call', [{ error: { code: -32002, message: 'timed out' } }])), 5)
  assert.equal(await stage.askedOf(rpc('eth_getBlockByNumber', [{ result: null }])), 5)
  assert.equal(await stage.askedOf(rpc('drover_status', [{ result: 1 }])), 5)
  assert.equal(await stage.askedOf(rpc('eth_getBalance')), 5)
})

test('ResponseCache neither stores nor shares a trace of the pending block, which changes at one head', async () => {
  await using stage = await rig(() => ({ result: [] }))
  const callsAt = (tag: string) => [
    rpc('trace_block', [tag]),
    rpc('trace_replayBlockTransactions', [tag, ['trace']]),
    rpc('trace_call', [{}, ['trace'], tag]),
    rpc('trace_call', [{}, ['trace'], { blockNumber: tag }]),
    rpc('trace_callMany', [[], tag]),
    rpc('trace_filter', [{ fromBlock: '0x68', toBlock: tag }]),
  ]
  for (const call of callsAt('latest')) assert.equal(await stage.askedOf(call), 2, JSON.stringify(call))
  for (const call of callsAt('pending')) {
    assert.equal(await stage.askedOf(call), 5, JSON.stringify(call))
    const responses = Promise.all([stage.begin(call), stage.begin(call)])
    await stage.clock.advance(5)
    await responses
    assert.equal(stage.replica.received.length, 7, JSON.stringify(call))
  }
})

test('ResponseCache evicts unused entries when it exceeds its size limit', async () => {
  await using stage = await rig(() => ({ result: 'x'.repeat(10_000) }), 70_000)
  await stage.askedOf(rpc('eth_call', ['hot']))
  for (let i = 0; i < 7; i++) {
    await stage.askedOf(rpc('eth_call', [i]))
    assert.equal(await stage.askedOf(rpc('eth_call', ['hot'])), 0)
  }
  assert.equal(await stage.askedOf(rpc('eth_call', [0])), 1)
})

test('ResponseCache responds with its own bytes, and counts their compressed form towards its size limit', async () => {
  await using stage = await rig(() => ({ result: 'x'.repeat(20_000) }), 70_000)
  const first = rpc('eth_call', [1])
  const second = rpc('eth_call', [2])
  await stage.askedOf(first)
  await stage.askedOf(second)

  const { body } = await stage.gateway.handle(requestOf(second))
  const mark = cacheMarkOf((body as Uint8Array[])[1] as Uint8Array) ?? assert.fail('not marked')
  mark.onGrowth(30_000)
  assert.deepEqual([await stage.askedOf(second, 1), await stage.askedOf(first, 1)], [0, 1])
})

test('identical forwarded calls reach the node once, unless they read its transaction pool', async () => {
  const client: StubHandler = () => stage.clock.sleep(50).then(() => ({ result: [] }))
  await using stage = await openHarness({
    replicas: [{ respond: () => undefined }],
    masters: [client],
    cacheBytes: 1,
  })
  const responses = Promise.all(
    ['eth_getLogs', 'txpool_status'].flatMap((method) => [1, 2].map(() => stage.begin(rpc(method)))),
  )
  await stage.clock.advance(100)
  for (const { json } of await responses) assert.deepEqual(json.result, [])
  assert.deepEqual(stage.masters[0]?.received.toSorted(), ['eth_getLogs', 'txpool_status', 'txpool_status'])
})

test('ResponseCache does not store a response that arrives after the head has moved', async () => {
  await using stage = await rig(() => undefined)
  stage.replica.respond = (body, { head }) => stage.clock.sleep(200).then(() => echoHead(body, head))
  const call = rpc('eth_getBalance')
  await stage.post(call)
  const slow = stage.begin(call)
  await stage.grow()
  // The next call makes the cache notice the new head.
  await stage.post(rpc('eth_getCode'))
  assert.equal((await slow).json.result, 105)
  for (let i = 0; i < 3; i++) assert.equal((await stage.post(call)).json.result, 106)
})

test('identical forwarded calls are coalesced only if they are pinned to the same block', async () => {
  let requests = 0
  const forward = coalesceForwards(new Responses(1_000), createVirtualClock())('node', async () => ({
    kind: 'answer',
    value: { kind: 'result', json: String(++requests) },
  }))
  const limits = { untilMs: 1_000, caller: new AbortController() }
  const responses = await Promise.all(
    [block(105), block(105), block(105, 1), block(106)].map(({ number, hash }) =>
      forward(
        { method: 'eth_getLogs', params: [{}], at: { number: `0x${number.toString(16)}`, hash } },
        limits,
      ),
    ),
  )
  assert.deepEqual(
    responses.map((response) => response.value?.json),
    ['1', '1', '2', '3'],
  )
})

test('without rules, a repeated call reaches neither a replica nor the node again until the head moves', async () => {
  const atNode: string[] = []
  const results: Record<string, unknown> = {
    eth_feeHistory: { baseFeePerGas: ['0x7', '0x8'] },
    eth_maxPriorityFeePerGas: '0x2',
  }
  const node: StubHandler = (method) => {
    atNode.push(method)
    if (method === 'eth_estimateGas') return { error: { code: -32000, message: 'execution aborted' } }
    return { result: results[method] ?? `0x0${atNode.length}` }
  }
  await using stage = await openHarness({
    replicas: [{ respond: () => undefined }],
    masters: [node],
    cacheBytes: 1_000_000,
  })
  const replica = stage.replicas[0] ?? assert.fail()
  replica.respond = async (body, { head: { head } }) => {
    const { id, params } = JSON.parse(fromUtf8(body))
    const blocks = params.length > 0 ? [head] : []
    const otherwise = JSON.stringify({ jsonrpc: '2.0', id, error: { code: -32000, message: 'no rules' } })
    return { batch: false, items: [{ kind: 'forward', reason: 'no_rules', blocks, otherwise }], block: head }
  }
  const repeat = async (method: string, ...params: unknown[]) => {
    const nodeBefore = atNode.length
    const replicaBefore = replica.received.length
    const responses = new Set<unknown>()
    for (let id = 0; id < 5; id++) {
      const { json } = await stage.post(rpc(method, params, id))
      assert.equal(json.id, id)
      responses.add(json.result ?? json.error.message)
    }
    return [...responses, atNode.length - nodeBefore, replica.received.length - replicaBefore]
  }
  assert.deepEqual(await repeat('eth_call', {}), ['0x01', 1, 2])
  await stage.grow()
  assert.deepEqual(await repeat('eth_call', {}), ['0x02', 1, 2])
  assert.deepEqual(await repeat('eth_estimateGas', {}), ['execution aborted', 5, 2])
  assert.deepEqual(await repeat('eth_gasPrice'), ['0x9', 2, 2])
  assert.deepEqual(await repeat('eth_baseFee'), ['0x8', 0, 2])
})

test('ResponseCache is cleared under memory pressure', async () => {
  let isLowOnMemory = false
  await using stage = await openHarness({
    replicas: [{ respond: () => ({ result: 'some' }) }],
    cacheBytes: 100_000,
    isLowOnMemory: () => isLowOnMemory,
  })
  const call = rpc('eth_getBalance')
  for (let i = 0; i < 3; i++) await stage.post(call)
  assert.equal(stage.replicas[0]?.received.length, 2)
  isLowOnMemory = true
  const wait = stage.gateway.gate.enter(requestOf(call))
  await stage.clock.advance(1)
  isLowOnMemory = false
  await stage.clock.advance(100)
  assert.equal(await wait, 100)
  await stage.post(call)
  assert.equal(stage.replicas[0]?.received.length, 3)
})

test('a lenient request shares the cache entry of the canonical one, and is unchanged without the option', async () => {
  for (const [lenientParams, expected] of [
    [true, ['0x1']],
    [false, ['0x01']],
  ] as const) {
    const respond: StubHandler = (_method, params) => ({ result: params })
    await using stage = await openHarness({ replicas: [{ respond }], cacheBytes: 1_000_000, lenientParams })
    for (let i = 0; i < 2; i++) await stage.post(rpc('eth_getHeaderByNumber', ['0x1']))
    assert.deepEqual((await stage.post(rpc('eth_getHeaderByNumber', ['0x01']))).json.result, expected)
    assert.equal(stage.replicas[0]?.received.length, lenientParams ? 2 : 3)
  }
})

test('a response that is cached across heads is not served with other trust or in another trace format', async () => {
  let requests = 0
  const forward = coalesceForwards(new Responses(100_000), createVirtualClock())('node', async () => ({
    kind: 'answer',
    value: { kind: 'result', json: String(++requests) },
  }))
  const limits = { untilMs: 1_000, caller: new AbortController() }
  const results: unknown[] = []

  for (const more of [{}, { isTrusted: true }, { traceFormat: 'geth' }, { mayStream: true }] as const)
    results.push((await forward({ method: 'trace_block', blockKey: 'key', ...more }, limits)).value?.json)

  assert.deepEqual(results, ['1', '2', '3', '1'])
})

test("a response about finalized blocks is left to the master's cache", async () => {
  let requests = 0
  const forward = coalesceForwards(new Responses(100_000), createVirtualClock())('node', async () => ({
    kind: 'answer',
    value: { kind: 'result', json: String(++requests), isHistory: true },
  }))
  const limits = { untilMs: 1_000, caller: new AbortController() }

  for (let i = 0; i < 2; i++) await forward({ method: 'trace_block', blockKey: 'key' }, limits)

  assert.equal(requests, 2)
})
