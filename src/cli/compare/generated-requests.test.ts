import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import test from 'node:test'
import { createPrng } from '#base/lib/prng.ts'
import { METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { boundOf, refusal } from '#ethereum/rpc/node-load/bounds.ts'
import { traceOptionsOf } from '#ethereum/rpc/node-load/trace-options.ts'
import { isHeavy, workloadOf } from '#ethereum/rpc/node-load/workload.ts'
import { CLIENT_TRACERS, PASS_THROUGH, REPLICA_TRACERS } from '#ethereum/rpc/pass-through/table.ts'
import { nameOf, type Reply, whyNotSent } from '#ethereum/rpc/compare/calls.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import { Coverage } from './coverage.ts'
import { whyNoExample } from '#ethereum/rpc/compare/example-calls.ts'
import { generateRequests, sampleBlocks } from './generated-requests.ts'
import { judge, judgeGenerated } from '#ethereum/rpc/compare/judge.ts'

const HEAD = 2_000
const ADDRESS = `0x${'1a'.repeat(20)}`
const RLP = '0xc0'

/** Generates calls about a chain in which each hash is the number of its block. */
async function generate(requests: number, hasTransaction = (_block: number) => true) {
  const call = async (method: string, number: unknown): Promise<Reply> => {
    if (method === 'debug_getRawBlock') return { result: RLP }
    const hash = `0x${Number(number).toString(16).padStart(64, '0')}`
    const transaction = {
      hash,
      from: ADDRESS,
      gas: quantityText(16e6),
      nonce: '0x0',
      transactionIndex: '0x0',
    }
    const transactions = hasTransaction(Number(number)) ? [transaction] : []
    return { result: { number, hash, miner: ADDRESS, timestamp: '0x1', transactions } }
  }
  const sample = await sampleBlocks({ call }, HEAD)
  assert.ok(sample)
  const source = generateRequests(sample, createPrng(1))
  return Array.from({ length: requests }, () => source.next()).flatMap((next) =>
    next.done ? [] : next.value.calls,
  )
}

function reasonsOf(coverage: Coverage): Map<string, string> {
  return new Map(coverage.notCompared().flatMap(({ reason, names }) => names.map((name) => [name, reason])))
}

test('the first requests use every method and tracer, except those that have a reason', async () => {
  const calls = await generate(300, (block) => block < HEAD - 3)
  const coverage = new Coverage('unsent')
  for (const call of calls) coverage.record(call, { kind: 'same' })
  const reasons = reasonsOf(coverage)
  for (const method of [...Object.keys(METHODS), ...PASS_THROUGH.keys()]) {
    const isSent = calls.some((call) => call.method === method)
    assert.equal(isSent, whyNoExample(method) === undefined, `${method} needs parameters in example-calls.ts`)
    assert.equal(reasons.get(method), whyNoExample(method), method)
  }
  assert.ok(![...reasons.values()].includes('unsent'))
  for (const tracer of [
    ...REPLICA_TRACERS,
    ...CLIENT_TRACERS.keys(),
    'structLogs',
    'trace',
    'stateDiff',
    'vmTrace',
  ])
    assert.ok(
      calls.some((call) => nameOf(call).endsWith(`:${tracer}`)),
      tracer,
    )
})

test('a default run sends only reads that are bounded or tiny, and few heavy ones', async () => {
  const calls = await generate(1_000)
  for (const call of calls) {
    const text = JSON.stringify(call)
    const [first] = [call.params].flat(3) as [{ gas?: string; data?: string; to?: string } | string]
    const { kind } = boundOf(call, 0)
    assert.equal(whyNotSent(call, { sendsTransactions: false }), undefined, text)
    assert.notEqual(workloadOf(call), 'dump', text)
    if (kind === 'structLogs') assert.ok(Number(traceOptionsOf(call)?.limit) <= 65_536, text)
    if ((kind === 'unbounded' || workloadOf(call) === 'tracedCall') && first !== RLP)
      assert.ok(
        typeof first === 'object' &&
          !first.to &&
          Number(first.gas) <= 500_000 &&
          Number(first.data?.length) < 200,
        text,
      )
    if (workloadOf(call) === 'replay' && typeof first === 'string')
      assert.ok(Number(first) >= HEAD - 64, text)
  }
  assert.ok(calls.filter(isHeavy).length < 120)
  assert.ok(calls.filter(({ method }) => /trace_?(replay)?block|trace_filter/i.test(method)).length <= 10)
})

test('Coverage names what recent blocks cannot show, what had no result, and unknown namespaces', async () => {
  const replies: Record<string, Reply> = {
    eth_call: { error: { code: -32602, message: 'invalid argument 0' } },
    eth_getLogs: { result: [] },
    eth_getBlockByHash: { result: null },
  }
  const coverage = new Coverage('unsent')
  coverage.addModules({ eth: '1.0', ots: '1.0', novel: '1.0' })
  for (const call of await generate(400, () => false)) {
    const reply = replies[call.method] ?? { result: '0x1' }
    coverage.record(call, judge(call, reply, reply))
  }
  const reasons = reasonsOf(coverage)
  for (const method of Object.keys(replies))
    assert.match(reasons.get(method) ?? '', /errors or empty/, method)
  assert.equal(reasons.get('debug_traceTransaction:callTracer'), 'unsent')
  assert.equal(reasons.get('debug_traceCall:callTracer'), undefined)
  assert.deepEqual(
    [...reasons.keys()].filter((name) => name.endsWith('*')),
    ['novel_*'],
  )
})

test('judgeGenerated excuses only the refusal of what is off by default', () => {
  const kindOf = (tracer: string, error = refusal('it')) =>
    judgeGenerated({ method: 'debug_traceCall', params: [{}, '0x1', { tracer }] }, { result: {} }, { error })
      .kind
  assert.deepEqual(
    ['callTracer', 'opcountTracer', 'noopTracer'].map((name) => kindOf(name)),
    ['skipped', 'skipped', 'refused'],
  )
  assert.equal(kindOf('callTracer', { code: -32002, message: 'request timed out' }), 'refused')
  assert.equal(kindOf('callTracer', { code: -32000, message: 'out of gas' }), 'different')
})
