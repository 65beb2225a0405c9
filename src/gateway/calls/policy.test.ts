import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import { type ForwardLists, PASS_THROUGH, TRACER_OPTIONS } from '#ethereum/rpc/pass-through/table.ts'
import { hasEffect } from '#ethereum/rpc/methods/effects.ts'
import { METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { openHarness, rpc } from '#gateway/testing/harness.ts'
import { checkForwardLists, deniesServedMethod, forwardingError, isForwardedSubscription } from './policy.ts'

const SCRIPT = '{fault(){},result(){return 1}}'
const errorOf = (method: string, params: unknown[], ...lists: ForwardLists[]) =>
  forwardingError({ method, params }, lists)
const tracing = (tracer: string, ...lists: ForwardLists[]) =>
  errorOf('debug_traceCall', [{}, 'latest', { tracer }], ...lists)?.message

test('a listed method is on unless the table says otherwise, and then its error names the option', () => {
  for (const [method, { off }] of PASS_THROUGH) {
    assert.ok(!Object.hasOwn(METHODS, method), method)
    const error = errorOf(method, [])
    assert.equal(error?.code, off && -32601, method)
    if (off)
      assert.match(
        error?.message ?? '',
        /^the method \w+ does not exist\/is not available: .*--forward-methods/,
      )
    assert.equal(errorOf(method, [], {}, { forwardMethods: [`${method.slice(0, 4)}*`] }), undefined)
    assert.equal(errorOf(method, [], { denyMethods: ['*'] }, { forwardMethods: [method] })?.code, -32601)
  }
})

test('a method that lists the whole pool is off until named, unless a default HTTP port of a node has it', () => {
  const listing = [...Object.keys(METHODS), ...PASS_THROUGH.keys()].filter((name) =>
    hasEffect(name, 'txpool_content'),
  )
  assert.deepEqual(
    listing.filter((method) => errorOf(method, []) === undefined),
    ['eth_pendingTransactions'],
  )

  for (const method of ['txpool_content', 'txpool_inspect', 'parity_pendingTransactions']) {
    assert.match(
      errorOf(method, [])?.message ?? '',
      new RegExp(`enable it with --forward-methods ${method}$`),
    )
    checkForwardLists({ forwardMethods: [method] })
    assert.equal(errorOf(method, [], {}, { forwardMethods: [method] }), undefined)
  }
  assert.equal(errorOf('txpool_content', [], { forwardMethods: ['txpool_*'] }), undefined)
  for (const method of ['txpool_status', 'txpool_contentFrom']) assert.equal(errorOf(method, []), undefined)
})

test('checkForwardLists refuses a denial that matches nothing, with the nearest spelling', () => {
  for (const [entry, meant] of [
    ['txpool', 'txpool_*'],
    ['txpool_', 'txpool_*'],
    ['TxPool_*', 'txpool_*'],
    ['txpool.*', 'txpool_*'],
    ['debug', 'debug_*'],
    ['txpool_Content', 'txpool_content'],
    ['txpool.content', 'txpool_content'],
    ['debug_tracecall', 'debug_traceCall'],
    ['eth_newFiltr', 'eth_newFilter'],
    ['eth_newBlocksFilter', 'eth_newBlockFilter'],
    ['eth_subscribe:newHead', 'eth_subscribe:newHeads'],
    ['jstracers', 'jsTracers'],
  ] as const)
    assert.throws(
      () => checkForwardLists({ denyMethods: [entry] }),
      (error: Error) => error.message.endsWith(`; did you mean "${meant}"?`),
      entry,
    )

  for (const entry of ['admin', '', 'ots_* trace_*', 'eth_call;eth_getLogs', 'eth_subscribe:newMoons'])
    assert.throws(() => checkForwardLists({ denyMethods: [entry] }), { code: 'options/invalid' }, entry)
  checkForwardLists({ denyMethods: ['debug_setHead', 'personal_sign'] })
  assert.throws(() => checkForwardLists({ forwardMethods: ['txpool'] }), /did you mean "txpool_\*"/)
})

test('a denial applies to every method, whoever serves it', () => {
  for (const method of Object.keys(METHODS))
    for (const entry of [method, `${method.slice(0, 4)}*`]) {
      const lists = { denyMethods: [entry] }
      checkForwardLists(lists)
      assert.match(errorOf(method, [], {}, lists)?.message ?? '', /denied by --deny-methods$/, entry)
      assert.ok(deniesServedMethod(lists), entry)
    }
  assert.equal(deniesServedMethod({ denyMethods: ['*', 'ots_*', 'jsTracers'] }), false)
})

test('a bare * denies only what needs the node', () => {
  for (const method of ['eth_call', 'debug_traceCall', 'eth_sendRawTransaction'])
    assert.equal(errorOf(method, [], { denyMethods: ['*'] }), undefined)
  for (const method of ['txpool_content', 'debug_intermediateRoots', 'debug_traceBadBlock'])
    assert.equal(errorOf(method, [], { denyMethods: ['*'] })?.code, -32601)
})

test('parameters by name, and tracers in an object, get past no check', () => {
  for (const method of TRACER_OPTIONS.keys())
    assert.notEqual(forwardingError({ method, params: { opts: { tracer: SCRIPT } } }, []), undefined, method)
  assert.equal(forwardingError({ method: 'debug_getBadBlocks', params: { file: 'a' } }, [])?.code, -32602)
  for (const options of [
    { tracer: { stateGasTracer: null } },
    { tracer: { muxTracer: null }, tracerConfig: { stateGasTracer: {} } },
  ])
    assert.match(
      errorOf('debug_traceCallMany', [[], null, options], { denyMethods: ['stateGasTracer'] })?.message ?? '',
      /denied/,
    )
})

test('an unlisted method needs its exact name, which does not help a forbidden one', () => {
  const message = 'the method optimism_outputAtBlock does not exist/is not available'
  assert.deepEqual(errorOf('optimism_outputAtBlock', [], { forwardMethods: ['*'] }), {
    code: -32601,
    message,
  })
  assert.equal(
    errorOf('optimism_outputAtBlock', [], { forwardMethods: ['optimism_outputAtBlock'] }),
    undefined,
  )
  assert.equal(errorOf('debug_setHead', [], { forwardMethods: ['debug_setHead'] })?.code, -32601)
  assert.equal(errorOf('debug_getBadBlocks', ['blocks.json'], { forwardMethods: ['*'] })?.code, -32602)
})

test('native tracers are on, and JavaScript needs its name in a list', () => {
  assert.equal(tracing('stateGasTracer'), undefined)
  assert.match(tracing('stateGasTracer', { denyMethods: ['stateGasTracer'] }) ?? '', /denied/)
  for (const tracer of [SCRIPT, 'opcountTracer']) {
    assert.match(tracing(tracer, { forwardMethods: ['*'] }) ?? '', /--forward-methods jsTracers/)
    assert.equal(tracing(tracer, {}, { forwardMethods: ['jsTracers'] }), undefined)
    assert.match(
      tracing(tracer, { forwardMethods: ['jsTracers'] }, { denyMethods: ['jsTracers'] }) ?? '',
      /denied/,
    )
  }
  assert.equal(tracing('opcountTracer', { forwardMethods: ['opcountTracer'] }), undefined)
  assert.match(tracing('stylusTracer') ?? '', /^ReferenceError: stylusTracer is not defined/)
  assert.equal(tracing('stylusTracer', { forwardMethods: ['stylusTracer'] }), undefined)
})

test('a script is found in every method, at any depth and under any spelling of its keys', async () => {
  const tracer = fc.constantFrom('tracer', 'Tracer', 'TRACER')
  const config = fc.constantFrom('tracerConfig', 'TracerConfig', 'tracerconfig')
  const beside = fc.constantFrom({}, { tRacer: 'callTracer' }, { tRacer: null }, { tracerCONFIG: {} })
  const method = fc.constantFrom(...TRACER_OPTIONS, ['l2_traceBundle', 1] as [string, number])
  const drawn = fc.tuple(method, tracer, config, fc.nat(4), beside, beside)
  await fc.assert(
    fc.property(drawn, ([[name, index], tracerKey, configKey, depth, before, after]) => {
      let muxed: object = { callTracer: {}, [SCRIPT]: {} }
      for (let i = 1; i < depth; i++) muxed = { noopTracer: {}, muxTracer: muxed }
      const own = depth === 0 ? { [tracerKey]: SCRIPT } : { [tracerKey]: 'muxTracer', [configKey]: muxed }
      const params = [...Array(index).fill(null), { ...before, ...own, ...after }]
      assert.match(
        errorOf(name, params, { forwardMethods: [name] })?.message ?? '',
        /^JavaScript tracers are off/,
      )
    }),
  )
})

test('every method of a replica that takes trace options is in the tables of tracers', () => {
  const tracing = Object.entries(METHODS).filter(([, { about }]) => about.includes('options:'))
  assert.deepEqual(
    tracing.map(([name]) => name).sort(),
    [...TRACER_OPTIONS.keys()].filter((name) => name in METHODS),
  )
  for (const [name, { about }] of tracing)
    assert.equal(
      TRACER_OPTIONS.get(name),
      about.split(', ').findIndex((param) => param.startsWith('options:')),
    )
})

test('a listed subscription is on, another needs its exact name, and a denial wins', () => {
  for (const [name, lists, isOn] of [
    ['pendingLogs', [], true],
    ['pendingLogs', [{}, { denyMethods: ['eth_subscribe:pendingLogs'] }], false],
    ['pendingLogs', [{ denyMethods: ['*'] }], false],
    ['newMoons', [{ forwardMethods: ['*'] }], false],
    ['newMoons', [{}, { forwardMethods: ['eth_subscribe:newMoons'] }], true],
  ] as const)
    assert.equal(isForwardedSubscription(name, lists), isOn)
})

test('checkForwardLists rejects an entry that is forbidden or would have no effect', () => {
  checkForwardLists({
    forwardMethods: ['*', 'jsTracers', 'admin_peers', 'l2_a', 'eth_subscribe:newMoons'],
    denyMethods: ['ots_*', 'l2_a', 'eth_subscribe:pendingLogs', 'eth_subscribe:logs', 'eth_subscribe'],
  })
  for (const [lists, message] of [
    [{ forwardMethods: ['debug_setHead'] }, /controls the node, so it is never forwarded/],
    [{ forwardMethods: ['personal_sign'] }, /signs/],
    [{ forwardMethods: ['debug_standardTraceBlockToFile'] }, /files/],
    [{ forwardMethods: ['debug_getbadblocks'] }, /only in case/],
    [{ forwardMethods: ['admin_*'] }, /exact name/],
    [{ forwardMethods: ['debug_traceCall'] }, /Drover serves it/],
    [{ forwardMethods: ['eth_subscribe:logs'] }, /Drover serves it/],
    [{ denyMethods: ['callTracer'] }, /Drover serves it/],
    [{ denyMethods: ['*_call'] }, /only at the end/],
    [{ denyMethods: ['l2_a'] }, /matches nothing in docs\S+ or docs\S+\.md$/],
  ] as const)
    assert.throws(() => checkForwardLists(lists), message)
})

test('a gateway with default settings asks no node for the whole pool, even in a batch', async () => {
  await using stage = await openHarness({
    replicas: [{ respond: () => undefined }],
    masters: [() => ({ result: 'pool' })],
  })
  const { json } = await stage.post([rpc('txpool_content'), rpc('txpool_inspect'), rpc('txpool_status')])

  assert.deepEqual(
    json.map(({ result, error }: { result?: string; error?: { code: number } }) => result ?? error?.code),
    [-32601, -32601, 'pool'],
  )
  assert.deepEqual(stage.masters[0]?.received, ['txpool_status'])
})
