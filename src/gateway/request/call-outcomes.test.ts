/** Which error a caller gets when a call cannot be served, and how each call is counted. */
import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { utf8 } from '#base/lib/bytes.ts'
import { errorText, resultText } from '#ethereum/rpc/server/errors.ts'
import { FORWARD_REASONS, toForwardReason } from '#ethereum/rpc/methods/forward-reasons.ts'
import { METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { partReadBy } from '#ethereum/rpc/methods/need.ts'
import { errorCodeIn } from '#ethereum/rpc/server/response-error.ts'
import { RETRY_REASONS, retryError, type RetryReason } from '#ethereum/rpc/server/retry-reasons.ts'
import { openHarness, requestOf, rpc } from '#gateway/testing/harness.ts'
import type { StubMaster, StubResponse } from '#gateway/testing/stub-master.ts'
import { block, type StubReplica } from '#gateway/testing/stub-replica.ts'
import { createRetryCounter } from '#ethereum/rpc/server/retry-metrics.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'

type Stage = Awaited<ReturnType<typeof openHarness>>

const OLD_BALANCE = rpc('eth_getBalance', ['0x1', '0x7'])
const cannot = { respond: () => undefined }
/** What a full node, a node with history expiry and a node without the API say every time. */
const FINAL_ERRORS = [
  { code: -32000, message: 'historical state 0a0b is not available' },
  { code: 4444, message: 'pruned history unavailable' },
  { code: -32601, message: 'the method eth_getBalance does not exist/is not available' },
  { code: -32602, message: 'invalid argument 0' },
  { code: -32003, message: 'response too large' },
]

/** Makes the replica pass on every call with these fields and this fallback. */
function forwardAll(
  { replicas }: Stage,
  { reason, held }: { reason: string; held: boolean | undefined },
  error: object,
): void {
  const replica = replicas[0] as StubReplica
  replica.respond = async (_, { head }) => {
    const fields = { reason: toForwardReason(reason), blocks: held ? [block(1)] : [] }
    const otherwise = JSON.stringify({ jsonrpc: '2.0', id: 1, error })
    return { batch: false, items: [{ kind: 'forward', ...fields, otherwise }], block: head.head }
  }
}

/** Returns the samples of a metric as `labels value`, without the label names. */
async function samples({ gateway }: Stage, name: string): Promise<string[]> {
  const { body } = await gateway.handle(requestOf('', { method: 'GET', target: '/metrics' }))
  return String(body)
    .split('\n')
    .filter((line) => line.startsWith(`${name}{`) && !line.endsWith(' 0'))
    .map((line) => line.slice(name.length).replaceAll(/\w+=|[{}"]/g, ''))
    .sort()
}

test("a node's final error is never turned into a retryable one, whatever the call was forwarded for", async () => {
  await using stage = await openHarness({ replicas: [cannot], masters: [() => undefined] })
  const own = { code: -32000, message: 'not here' }
  // A call that is too large for its batch goes back to a replica.
  for (const reason of Object.keys(FORWARD_REASONS).filter((name) => name !== 'batch_size'))
    for (const held of [true, undefined])
      for (const error of FINAL_ERRORS) {
        forwardAll(stage, { reason, held }, own)
        ;(stage.masters[0] as StubMaster).respond = () => ({ error })
        const { status, json } = await stage.post(OLD_BALANCE)
        // If the node lacks the method, the replica's error may name what the replica lacks.
        const expected = error.code === -32601 && json.error.message === own.message ? own : error
        assert.deepEqual([status, json.error], [200, expected], JSON.stringify({ reason, held }))
      }
})

test('missing state is retryable only while some node serves the proofs that fetch it', async () => {
  const [error] = FINAL_ERRORS as [(typeof FINAL_ERRORS)[number]]
  await using stage = await openHarness({ replicas: [cannot], masters: [() => ({ error })] })
  const master = stage.masters[0] as StubMaster
  forwardAll(stage, { reason: 'missing_state', held: true }, retryError('not_synced'))
  for (const [oldest, expected] of [
    [{ stateproofs: 0 }, retryError('not_synced')],
    [{}, error],
  ] as const) {
    master.client = { ...master.client, profile: { version: '', source: '', sideChains: 'kept', oldest } }
    await stage.grow(200)
    assert.deepEqual((await stage.post(OLD_BALANCE)).json.error, expected)
  }
})

test('a gateway without masters reports it, and no method asks for a retry', async () => {
  await using stage = await openHarness({ replicas: [cannot] })
  assert.deepEqual(stage.gateway.status().conditions, ['gateway/no-masters'])
  const raw = [`0x${'ab'.repeat(32)}`]
  for (const [method, { where }] of Object.entries(METHODS)) {
    if (where === 'filter' || method === 'eth_capabilities') continue // the stub replica has neither
    const { status, json } = await stage.post(rpc(method, method.startsWith('txpool') ? [] : raw))
    assert.deepEqual([status, json.error?.code === -32005], [200, false], method)
  }
  for (const method of ['eth_sendRawTransaction', 'eth_getTransactionByHash'])
    assert.match((await stage.post(rpc(method, raw))).json.error.message, /start it with --masters$/)
})

for (const [holds, missing] of [
  ['state', 'index'],
  ['index', 'state'],
] as const)
  test(`if all replicas store only the ${holds}, each method that reads the ${missing} names --serve`, async () => {
    await using stage = await openHarness({
      replicas: [{ holds, respond: () => ({ result: holds }) }],
      masters: [() => undefined],
    })
    await stage.grow(1_100)
    assert.deepEqual(stage.gateway.status().conditions, ['gateway/part-missing'])
    const methods = Object.keys(METHODS).filter((method) => partReadBy(method) === missing)
    assert.ok(methods.length > 5)
    for (const method of methods) {
      const { status, json } = await stage.post(rpc(method))
      assert.deepEqual([status, json.error.code], [200, -32000], method)
      assert.match(json.error.message, new RegExp(`--serve ${missing}`))
    }
  })

test('each call counts once, by who answered it, alone, in a batch and on a WebSocket', async () => {
  const replica = (method: string): StubResponse | undefined =>
    ({
      eth_getCode: { result: '0x' },
      eth_call: { error: { code: 3, message: 'execution reverted' } },
      eth_getStorageAt: { error: retryError('not_synced') },
    })[method]
  const pruned = { error: FINAL_ERRORS[1] as (typeof FINAL_ERRORS)[number] }
  await using stage: Stage = await openHarness({
    replicas: [{ respond: replica }],
    // The first master is slow enough for a hedge to the second.
    masters: [400, 0].map((delayMs) => async (method: string) => {
      await stage.clock.sleep(delayMs)
      return method === 'eth_getBlockByNumber' ? pruned : { result: '0x1' }
    }),
    upstream: [(method) => ({ result: method === 'eth_chainId' ? '0x539' : block(80) })],
    cacheBytes: 1_000_000,
  })
  for (let i = 0; i < 4; i++) await stage.post(rpc('eth_getCode'))
  await stage.post([rpc('eth_getCode'), rpc('eth_call'), rpc('eth_getStorageAt')])
  const mixed = [OLD_BALANCE, rpc('eth_chainId'), rpc('eth_getCode'), rpc('eth_invented')]
  await stage.post([...mixed, rpc('eth_getBlockByNumber', ['0x1']), rpc('eth_sendRawTransaction', ['0x00'])])
  const onSocket = stage.gateway.sockets.handle(utf8(JSON.stringify(rpc('eth_call'))), new AbortController())
  await stage.clock.advance(50)
  await onSocket

  const calls = [
    'eth_call,replica 2',
    'eth_chainId,gateway 1',
    'eth_getBalance,node 1',
    'eth_getBlockByNumber,upstream 1',
    'eth_getCode,cache 2',
    'eth_getCode,replica 4',
    'eth_getStorageAt,replica 1',
    'eth_sendRawTransaction,node 1',
    'other,gateway 1',
  ]
  assert.deepEqual(await samples(stage, 'drover_gateway_calls_total'), calls)
  assert.deepEqual(await samples(stage, 'drover_gateway_call_duration_seconds_count'), calls)
  assert.deepEqual(await samples(stage, 'drover_gateway_call_errors_total'), [
    'eth_call,replica,3 2',
    'eth_getStorageAt,replica,-32005 1',
    'other,gateway,-32601 1',
  ])
  assert.deepEqual(await samples(stage, 'drover_gateway_forwarded_calls_total'), [
    'eth_getBalance,old_block 1',
    'eth_getBlockByNumber,old_block 1',
    'eth_sendRawTransaction,transaction 1',
  ])
  assert.deepEqual(await samples(stage, 'drover_rpc_retryable_errors_total'), ['not_synced 1'])
  // Neither the transaction nor the call that nobody served is a served read.
  const { bySource } = stage.gateway.status().readsInLastMinute ?? assert.fail()
  assert.deepEqual(bySource, { gateway: 2, cache: 2, replica: 6, node: 1, upstream: 1 })
  await stage.clock.advance(61_000)
  assert.equal(stage.gateway.status().readsInLastMinute?.bySource.replica, 0)
})

test('createRetryCounter recognises every reason by its message, with and without details', () => {
  for (const reason of Object.keys(RETRY_REASONS) as RetryReason[]) {
    const meter = createMeterRegistry()
    const count = createRetryCounter(meter)
    count(errorText('1', retryError(reason)))
    count([errorText('"a"', retryError(reason, 'a "detail" (nested)'))])
    assert.deepEqual(meter.render().match(/^.* [1-9]\d*$/gm), [
      `drover_rpc_retryable_errors_total{reason="${reason}"} 2`,
    ])
  }
})

test('errorCodeIn agrees with JSON.parse, for text and for bytes', async () => {
  const id = fc.oneof(
    fc.nat(),
    fc.string({ unit: fc.constantFrom(',', '"', '\\', ',"error":'), maxLength: 4 }),
  )
  await fc.assert(
    fc.property(id, fc.option(fc.integer(), { nil: undefined }), fc.jsonValue(), (value, code, data) => {
      const text =
        code === undefined
          ? resultText(JSON.stringify(value), JSON.stringify({ data, error: { code: 1 } }))
          : errorText(JSON.stringify(value), { code, message: '', data })
      for (const form of [text, [utf8(text)], [text.slice(0, 25), utf8(text.slice(25))]])
        assert.equal(errorCodeIn(form), code)
    }),
  )
})
