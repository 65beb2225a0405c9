import assert from 'node:assert/strict'
import test from 'node:test'
import { METER, measureTrace } from './measure-trace.ts'
import type { NodeOutcome } from './workload.ts'

const blockHash = `0x${'11'.repeat(32)}`
const SMALL = { result: { frameBytes: 1_000, gasUsed: 50_000 } }
const CALL_TRACER = { tracer: 'callTracer' }

/** Measures a call at a node that has one outcome for each tracer. */
async function measure(
  options: object,
  outcomes: Record<string, NodeOutcome> = {},
  { block = '0x5', gasCap = 50e6 } = {},
) {
  const runs: unknown[][] = []
  const call = { method: 'debug_traceCall', params: [{}, block, options] }

  const measured = await measureTrace(call, gasCap, async (method, [, at, given]) => {
    if (method === 'eth_getBlockByNumber') return { result: { hash: blockHash } }

    const { tracer } = given as { tracer: string }
    runs.push([at, tracer])
    return outcomes[tracer] ?? (tracer === METER ? SMALL : { result: {} })
  })
  return { measured, runs }
}

test('measureTrace runs the call at one block hash, and returns the parameters with that hash', async () => {
  for (const [gasCap, first] of [
    [50e6, '4byteTracer'],
    [0, 'noopTracer'],
  ] as const)
    assert.deepEqual(await measure(CALL_TRACER, {}, { gasCap }), {
      measured: { params: [{}, { blockHash }, CALL_TRACER] },
      runs: [first, METER].map((tracer) => [{ blockHash }, tracer]),
    })
})

test('measureTrace runs nothing for the pending block, or for a tracer whose output a run does not show', async () => {
  const none = { measured: undefined, runs: [] }
  assert.deepEqual(await measure(CALL_TRACER, {}, { block: 'pending' }), none)
  assert.deepEqual(await measure({ tracer: 'muxTracer', tracerConfig: { erc7562Tracer: {} } }), none)
})

test('measureTrace runs no JavaScript for a call with huge inputs', async () => {
  const { measured, runs } = await measure(CALL_TRACER, {
    '4byteTracer': { result: { '0x00000000-1000000': 20 } },
  })
  assert.deepEqual([measured, runs.length], [undefined, 1])
})

test('measureTrace counts the gas for logs and for the prestate', async () => {
  const costly = { [METER]: { result: { frameBytes: 0, gasUsed: 200e6 } } }
  for (const [options, isSmall] of [
    [CALL_TRACER, true],
    [{ tracer: '4byteTracer' }, true],
    [{ ...CALL_TRACER, tracerConfig: { WITHLOG: true } }, false],
    [{ ...CALL_TRACER, tracerConfig: [false, true] }, false],
    [{ tracer: 'prestateTracer' }, false],
  ] as const)
    assert.equal((await measure(options, costly)).measured !== undefined, isSmall, JSON.stringify(options))
})

test("measureTrace returns the call's error, but none about its own tracers", async () => {
  const failed = (message: string) => ({ error: { code: -32000, message } })
  const outcomeOf = async (outcomes: Record<string, NodeOutcome>) =>
    (await measure(CALL_TRACER, outcomes)).measured

  assert.deepEqual(
    await outcomeOf({ '4byteTracer': failed('insufficient funds') }),
    failed('insufficient funds'),
  )
  assert.equal(await outcomeOf({ '4byteTracer': failed('Tracer not found') }), undefined)
  assert.equal(await outcomeOf({ [METER]: failed('too large') }), undefined)
  assert.equal(await outcomeOf({ [METER]: { result: { structLogs: [] } } }), undefined)
})

test('measureTrace gives its JavaScript tracer at most the default timeout', async () => {
  const timeouts: unknown[] = []
  for (const timeout of ['1h', '2s']) {
    const params = [{}, { blockHash }, { ...CALL_TRACER, timeout }]
    await measureTrace({ method: 'debug_traceCall', params }, 50e6, async (_, [, , options]) => {
      timeouts.push((options as { timeout: unknown }).timeout)
      return SMALL
    })
  }
  assert.deepEqual(timeouts, ['1h', '5s', '2s', '2s'])
})

test('measureTrace measures a trace_call only where debug_traceCall runs it in the same way', async () => {
  const to = `0x${'22'.repeat(20)}`
  const overrides = { [to]: { code: '0x00' } }
  const measureAt = async (
    client: string,
    {
      types = ['trace'],
      blockOverrides = [] as object[],
      gasCap = 50e6,
      outcome = SMALL as NodeOutcome,
    } = {},
  ) => {
    const params = [{ to }, types, '0x5', overrides, ...blockOverrides]
    const call = { method: 'trace_call', params, traceFormat: client === 'geth' ? 'geth' : 'reth' } as const

    return measureTrace(call, gasCap, async (method, [traced, at, options]) => {
      if (method === 'web3_clientVersion') return { result: `${client}/v2` }
      if (method === 'eth_getBlockByNumber') return { result: { hash: blockHash } }

      const { stateOverrides } = options as { stateOverrides: unknown }
      assert.deepEqual(
        [method, traced, at, stateOverrides],
        ['debug_traceCall', { to }, { blockHash }, overrides],
      )
      return outcome
    })
  }
  const small = { params: [{ to }, ['trace'], { blockHash }, overrides] }
  const costly = { result: { frameBytes: 0, gasUsed: 10e6 } }
  const failed = (message: string, code = -32000) => ({ outcome: { error: { code, message } } })

  for (const [client, options, expected] of [
    ['geth', {}, small],
    ['reth', {}, small],
    ['erigon', {}, undefined],
    ['geth', { gasCap: 0 }, undefined],
    ['geth', { blockOverrides: [{ number: '0x6' }] }, undefined],
    ['geth', { outcome: costly }, small],
    ['geth', { outcome: costly, types: ['stateDiff'] }, undefined],
    ['geth', failed('tracing failed: insufficient funds for gas * price + value'), small],
    ['geth', failed('unknown field "insufficient funds"', -32602), undefined],
    ['geth', failed('execution timeout'), undefined],
  ] as [string, Parameters<typeof measureAt>[1], unknown][])
    assert.deepEqual(await measureAt(client, options), expected, JSON.stringify([client, options]))
})
