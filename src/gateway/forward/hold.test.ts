import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { fromUtf8 } from '#base/lib/bytes.ts'
import type { ClientState } from '#cluster/link/codec/master-status.ts'
import { TIMED_OUT } from '#ethereum/rpc/server/errors.ts'
import type { ResponseItem } from '#ethereum/rpc/server/response.ts'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
import { openHarness, rpc, type StubHandler } from '#gateway/testing/harness.ts'
import type { StubMaster, StubResponse } from '#gateway/testing/stub-master.ts'
import { block, headAt, type StubReplica } from '#gateway/testing/stub-replica.ts'
import { writeMasterResponse } from '#cluster/link/codec/master-status.ts'

const OLD = headAt(5)
const NEW = headAt(6, block(105, 1))
const failure = (message: string, code = -32000): StubResponse => ({ error: { code, message } })

/**
 * Starts a gateway whose replica lacks all state. It executes
 * only the calls that wait for state, which traces always do.
 */
async function withColdReplica(
  client: StubHandler,
  canFetchAt = (_hash: string): boolean => true,
  timeoutMs = 5_000,
) {
  const stage = await openHarness({ replicas: [{ respond: () => undefined }], masters: [client], timeoutMs })
  const replica = stage.replicas[0] as StubReplica
  replica.respond = async (body, { head: { head } }) => {
    const calls = JSON.parse(fromUtf8(body))
    const items = [calls].flat().map(({ id, method, params, waitForState }): ResponseItem => {
      const text = (response: StubResponse): string => JSON.stringify({ jsonrpc: '2.0', id, ...response })
      if ((waitForState || method === 'debug_traceCall') && canFetchAt(head.hash))
        return { kind: 'responded', json: text(failure('from the replica')) }
      return {
        kind: 'forward',
        reason: 'missing_state',
        blocks: [params[1] === '0x50' ? block(80) : head],
        otherwise: text(failure('not synced', -32005)),
      }
    })
    return { batch: Array.isArray(calls), items, block: head }
  }
  return { ...stage, replica }
}

for (const [method, gone] of [
  ['eth_getBalance', failure('header for hash not found')],
  ['eth_getProof', failure('historical state is not available')],
  ['eth_getBlockReceipts', { result: null }],
  ['eth_getLogs', { retry: 'left' }],
] as const)
  test(`${method} at a block that the node has left is repeated with its whole batch at the next head`, async () => {
    await using stage: Stage = await withColdReplica((called, params) => {
      // A range is pinned by numbers, which are the same on both branches.
      const { blockHash = stage.replica.received.at(-1)?.head.head.hash } = (params.at(-1) ?? {
        blockHash: 'pool',
      }) as Record<string, unknown>
      return called === method && blockHash === OLD.head.hash ? gone : { result: blockHash }
    })
    const params = method === 'eth_getBlockReceipts' ? ['latest'] : []
    const response = stage.begin([rpc('eth_getCode'), rpc('txpool_status'), rpc(method, params)])
    await stage.clock.advance(300)
    stage.replica.apply(NEW)
    await stage.clock.advance(50)
    const { json, headers } = await response
    assert.deepEqual(
      json.map(({ result }: { result: string }) => result),
      [NEW.head.hash, 'pool', NEW.head.hash],
    )
    assert.ok(Object.values(headers).includes(NEW.head.hash))
    assert.equal(stage.masters[0]?.received.filter((called) => called === 'txpool_status').length, 1)
  })

const ADDRESS = `0x${'11'.repeat(20)}`

for (const [method, params, gone] of [
  ['eth_getProof', [ADDRESS, [], 'latest'], failure('historical state is not available')],
  ['eth_call', [{}, 'latest'], failure('historical state is not available')],
  ['eth_getBalance', [ADDRESS, 'latest'], failure('header for hash not found')],
  ['eth_getBlockReceipts', ['latest'], { result: null }],
] as const)
  test(`${method} is also repeated at the next head if the node was asked while the replica was stalled`, async () => {
    await using stage = await withColdReplica((_, sent) =>
      JSON.stringify(sent).includes(OLD.head.hash) ? gone : { result: 'at the new head' },
    )
    const otherwise = JSON.stringify({ jsonrpc: '2.0', id: 1, ...failure('only the node has this') })
    stage.replica.respond = async (_, { head: { head } }) => ({
      batch: false,
      items: [{ kind: 'forward', reason: 'client_only', blocks: [head], otherwise }],
      block: head,
    })
    await stage.clock.advance(100)
    stage.transport.stall('r0:1')
    const response = stage.begin(rpc(method, [...params]))
    await stage.clock.advance(1_000)
    assert.ok(stage.masters[0]?.received.includes(method))
    stage.transport.heal('r0:1')
    await stage.clock.advance(300)
    stage.replica.apply(NEW)
    await stage.clock.advance(300)
    assert.deepEqual((await response).json, { jsonrpc: '2.0', id: 1, result: 'at the new head' })
  })

test('a trace that nodes refuse is to be retried only if a node can supply the state of its block', async () => {
  for (const [sideChains, isRemoved, code] of [
    ['kept', true, -32005],
    ['dropped', false, -32005],
    ['dropped', true, -32000],
  ] as const) {
    await using stage = await withColdReplica(() => undefined)
    const master = stage.masters[0] as StubMaster
    const profile = { version: '', source: 'witness', sideChains, oldest: { stateproofs: 1 } } as const
    master.client = { ...master.client, profile }
    const text = (fields: object): string => JSON.stringify({ jsonrpc: '2.0', id: 1, ...fields })
    const error = JSON.stringify({ code: -32000, message: 'the node cannot limit this trace' })
    const refusal = writeMasterResponse({ kind: 'error', json: error, errorKind: 'unbounded' })
    master.forward = async () => ({ batch: false, items: [{ kind: 'responded', json: refusal }] })
    const at = block(104, Number(isRemoved))
    const item = {
      blocks: [isRemoved ? undefined : at],
      otherwise: text({ error: retryError('not_synced') }),
    }
    stage.replica.respond = async (_, { head }) => ({
      batch: false,
      items: [{ kind: 'forward', reason: 'missing_state', ...item }],
      block: head.head,
    })
    await stage.clock.advance(5_000)
    const { json } = await stage.post(rpc('debug_traceCall', [{}, at.hash, { tracer: 'callTracer' }]))
    assert.equal(json.error.code, code, `${sideChains}: ${json.error.message}`)
  }
})

test('a trace that nodes refuse is "not found" only if the node lacks its block too', async () => {
  const side = block(104, 1)
  const refused = { code: -32000, message: 'the node cannot limit this trace' }
  const notFound = { code: -32000, message: `block ${side.hash} not found` }
  for (const [lookup, expected] of [
    [{ kind: 'result', json: 'null' }, notFound],
    [{ kind: 'result', json: JSON.stringify({ number: '0x68', hash: side.hash }) }, refused],
    [{ kind: 'error', json: JSON.stringify({ code: -32603, message: 'internal error' }) }, refused],
  ] as const) {
    await using stage = await withColdReplica(() => undefined)
    const master = stage.masters[0] as StubMaster
    master.forward = async (body) => {
      const json = fromUtf8(body).includes('debug_traceCall')
        ? writeMasterResponse({ kind: 'error', json: JSON.stringify(refused), errorKind: 'unbounded' })
        : writeMasterResponse(lookup)
      return { batch: false, items: [{ kind: 'responded', json }] }
    }
    const otherwise = JSON.stringify({ jsonrpc: '2.0', id: 1, error: notFound })
    stage.replica.respond = async (_, { head }) => ({
      batch: false,
      items: [{ kind: 'forward', reason: 'unknown_block', blocks: [], otherwise }],
      block: head.head,
    })
    await stage.clock.advance(5_000)

    const { json } = await stage.post(rpc('debug_traceCall', [{}, side.hash, { tracer: 'muxTracer' }]))
    assert.deepEqual(json.error, expected)
  }
})

test('a held read fails as retryable before its deadline, and is not held if no new head can help', async () => {
  await using stage = await withColdReplica(() => failure('header for hash not found'))
  const read = async (at: string) => {
    const response = stage.begin(rpc('eth_getBalance', ['0x', at]))
    await stage.clock.advance(5_000)
    const { json, ms } = await response
    return [json.error.code, ms > 3_000]
  }
  assert.deepEqual(await read('latest'), [-32005, true])
  assert.deepEqual(await read('0x50'), [-32005, false], 'a finalized block')
  for (const master of stage.masters) master.client = { state: 'connected', number: 79, behind: 26 }
  await stage.clock.advance(200)
  assert.deepEqual(await read('latest'), [-32005, false], 'a node that is syncing')
})

type Stage = Awaited<ReturnType<typeof withColdReplica>>

function reorgToLowerBlock({ replica, masters }: Stage): void {
  for (const master of masters) master.client = { state: 'connected', number: 104, behind: 0 }
  replica.apply(headAt(6, block(104, 1)))
}

function loseReplicasAndClients({ cutFromReplicas, masters }: Stage): void {
  for (const master of masters) master.client = { ...master.client, state: 'unreachable' }
  cutFromReplicas()
}

function overloadReplica({ replica }: Stage): void {
  replica.respond = async () => ({ kind: 'overloaded' })
  replica.apply(NEW)
}

for (const [expected, obstacle] of [
  [retryError('client_on_other_chain'), () => {}],
  [retryError('below_min_block'), reorgToLowerBlock],
  [retryError('no_replica'), loseReplicasAndClients],
  [TIMED_OUT, overloadReplica],
  [retryError('shutting_down'), (stage: Stage) => stage.gateway.answerWaiting()],
] as const)
  test(`a held read names its obstacle, and its batch keeps other errors: ${expected.message}`, async () => {
    const client: StubHandler = (method) => (method === 'eth_getLogs' ? { retry: 'left' } : undefined)
    await using stage = await withColdReplica(client, undefined, 30_000)
    const headers = { 'x-min-block': String(OLD.head.number) }
    const response = stage.begin([rpc('eth_getLogs'), rpc('eth_getCode', [], 2)], { headers })
    await stage.clock.advance(300)
    await Promise.all([obstacle(stage), stage.clock.advance(31_000)])
    const { json } = await response
    assert.deepEqual(
      json.map(({ error }: { error: unknown }) => error),
      [expected, { code: -32005, message: 'not synced' }],
    )
  })

test("a cold call gets the replica's response wherever the node's may differ from it", async () => {
  let response: StubResponse = { result: '0x' }
  await using stage = await withColdReplica(() => response)
  const reverted = failure('execution reverted', 3)
  const precompile = `0x${'4'.padStart(40, '0')}`
  for (const [method, call, own, isReplicas, ...overrides] of [
    ['eth_call', {}, { result: '0x' }, false],
    ['eth_call', { gasPrice: '0x0' }, reverted, false],
    ['eth_call', { maxFeePerGas: '0x1' }, { result: '0x' }, true],
    ['eth_call', { maxPriorityFeePerGas: '0x0' }, { result: '0x' }, true],
    ['eth_call', { maxFeePerGas: '0x0', maxPriorityFeePerGas: '0x0' }, { result: '0x' }, false],
    ['eth_call', { blobVersionedHashes: [] }, { result: '0x' }, true],
    ['eth_call', {}, { result: '0x' }, false, { [`0x${'ab'.repeat(20)}`]: {} }, {}],
    ['eth_call', {}, { result: '0x' }, true, { [precompile]: { code: '0x' } }],
    ['eth_estimateGas', {}, reverted, true, {}, { number: '0x1' }],
    ['eth_call', {}, failure('stack underflow'), true],
    ['eth_call', {}, failure('in words that no table has'), true],
    ['eth_call', {}, failure('execution aborted (timeout = 5s)'), false],
    ['eth_estimateGas', {}, reverted, false],
    ['eth_estimateGas', {}, failure('intrinsic gas too low'), true],
    ['eth_createAccessList', {}, { result: {} }, true],
  ] as const) {
    response = own
    const { json, headers } = await stage.post(rpc(method, [call, 'latest', ...overrides]))
    assert.equal(headers['x-drover-forwarded'], isReplicas ? undefined : '1')
    assert.deepEqual(json, { jsonrpc: '2.0', id: 1, ...(isReplicas ? failure('from the replica') : own) })
  }
})

test("a cold call gets the node's error if the replica cannot fetch the state at the node's own head", async () => {
  let { hash } = OLD.head
  await using stage = await withColdReplica(
    (method) => (method === 'eth_call' ? failure('stack underflow') : { result: { hash } }),
    (head) => head === NEW.head.hash,
  )
  const { json, ms } = await stage.post(rpc('eth_call', [{}]))
  assert.deepEqual([json.error.message, ms < 100], ['stack underflow', true])

  hash = NEW.head.hash
  const response = stage.begin(rpc('eth_call', [{}]))
  await stage.clock.advance(300)
  stage.replica.apply(NEW)
  await stage.clock.advance(50)
  assert.equal((await response).json.error.message, 'from the replica')
})

test('a cold traced call is repeated at the next head only beside a node that proves just its own', async () => {
  for (const [stateproofs, expected] of [
    [105, { error: { code: -32000, message: 'from the replica' }, forwarded: undefined }],
    [36, { error: undefined, forwarded: '1' }],
  ] as const) {
    await using stage = await withColdReplica(
      () => ({ result: { hash: NEW.head.hash } }),
      (head) => head === NEW.head.hash,
    )
    const profile = {
      version: '',
      source: 'witness',
      sideChains: 'unknown',
      oldest: { stateproofs },
    } as const
    for (const master of stage.masters)
      master.client = { state: 'connected', number: 105, behind: 0, profile }
    await stage.clock.advance(200)
    const response = stage.begin(rpc('debug_traceCall', [{}]))
    await stage.clock.advance(300)
    stage.replica.apply(NEW)
    await stage.clock.advance(50)
    const { json, headers } = await response
    assert.deepEqual({ error: json.error, forwarded: headers['x-drover-forwarded'] }, expected)
  }
})

test('a call waits for the only master while its node is stalled, but only briefly while it is down', async () => {
  await using stage = await withColdReplica(() => ({ result: '0x1' }))
  const master = stage.masters[0] as StubMaster
  const report = (state: ClientState): void => {
    master.client = { ...master.client, state }
    master.changed()
  }
  const { respond } = master
  for (const method of ['eth_getBalance', 'txpool_status', 'eth_sendRawTransaction'])
    for (const [state, isReportedFirst, sinceMs] of [
      ['silent', true, 6_000],
      ['silent', false, 0],
      ['unreachable', true, 0],
      ['unreachable', true, 6_000],
    ] as const) {
      master.respond = () => ({ retry: state === 'silent' ? 'stalled' : 'deferred' })
      if (isReportedFirst) report(state)
      await stage.clock.advance(10 + sinceMs)
      const response = stage.begin(rpc(method, method.includes('send') ? ['0x01'] : []))
      await stage.clock.advance(50)
      report(state)
      await stage.clock.advance(2_000)
      master.respond = respond
      report('connected')
      await stage.clock.advance(200)
      const { json } = await response
      assert.equal(
        json.result ?? json.error.code,
        state === 'silent' || sinceMs === 0 ? '0x1' : -32005,
        `${method}, ${state}`,
      )
    }
})
