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
  const costly = { [METER]: { result: { frameBytes: 0, gasUsed: 100e6 } } }
  for (const [options, isSmall] of [
    [CALL_TRACER, true],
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
