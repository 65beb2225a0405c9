import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { code } from '#evm/testing/bytecode.ts'
import { address, createWorld, nextBlock } from '#evm/testing/world.ts'
import { unpaced } from '#lib/pace.ts'
import type { TraceConfig } from '#rpc/decode/trace-config.ts'
import { JsonBytes } from '#rpc/encode/json-bytes.ts'
import { RpcFailure } from '#rpc/errors.ts'
import { createTracer } from './create-tracer.ts'
import { traceTransactions } from './trace-block.ts'
import { DeadlineExceeded } from '#replica/rpc/view/rpc-context.ts'
import { createTraceBudget } from '#replica/rpc/view/trace-output.ts'
import { parseGenesis } from '#chain/fork/genesis-file.ts'
import { borConfig } from '#chain/testing/other-configs.ts'
import { MapState } from '#evm/testing/map-state.ts'
import { fromUtf8, toHex } from '#lib/bytes.ts'

const world = createWorld({
  1: { balance: 10n ** 18n },
  3: { code: code('JUMPDEST 0 JUMP') },
  // Calls an empty account as often as it can.
  4: { code: code('JUMPDEST 0 0 0 0 0 0 STATICCALL POP 0 JUMP') },
})
const send = (to: number, nonce: number) => ({ from: address(1), to: address(to), nonce })

function trace(
  config: TraceConfig,
  block: ReturnType<typeof nextBlock>,
  nowMs = () => 0,
  pace = unpaced,
): void {
  traceTransactions(
    { nowMs, pace, snapshot: { hasPartialState: false } },
    { block, rules: world.rules, view: world.view },
    {
      tracer: (deps) => createTracer(config, deps),
      timeout: config.timeout,
      first: 0,
      last: 0,
      around: (_, run) => run(),
    },
    { out: new JsonBytes(), budget: createTraceBudget() },
  )
}

test("a transaction that exceeds its trace timeout fails with geth's error", () => {
  let now = 0
  const endless = nextBlock(world, [{ ...send(3, 0), gas: 16_000_000n }])
  assert.throws(
    () => trace({ tracer: 'callTracer', timeout: '50ms' }, endless, () => now++),
    (error) => error instanceof RpcFailure && error.error.message === 'execution timeout',
  )
})

test("a trace that exceeds the call timeout reports the server's limit", () => {
  const endless = nextBlock(world, [{ ...send(3, 0), gas: 16_000_000n }])
  const over = (): never => {
    throw new DeadlineExceeded()
  }
  assert.throws(
    () => trace({ timeout: '60s', tracer: 'callTracer' }, endless, () => 0, over),
    /execution timeout: .*--rpc-evm-timeout/,
  )
})

test('a trace fails if its call frames exceed the memory budget', () => {
  const crowded = nextBlock(world, [{ ...send(4, 0), gas: 16_000_000n }])
  for (const tracer of ['callTracer', 'flatCallTracer'])
    assert.throws(() => trace({ tracer }, crowded), /response too large/)
})

test('an oversized trace fails with its limit instead of being truncated', () => {
  const budget = createTraceBudget(100)
  budget.reserve(100)
  assert.throws(() => budget.reserve(1), /too large: the trace has more than 100 bytes/)
})

/** Traces a call with 100 wei and a tip to a contract on Polygon, and returns the JSON. */
function traceOnPolygon(bytecode: string, config: TraceConfig) {
  const [user, contract] = [toHex(address(1)), toHex(address(2))]
  const genesis = parseGenesis(
    JSON.stringify({
      config: borConfig(137, { coinbase: { 0: toHex(address(3)) } }),
      alloc: { [user]: { balance: String(10n ** 18n) }, [contract]: { code: `0x${bytecode}` } },
      gasLimit: 45e6,
      baseFeePerGas: '7',
    }),
  )
  const [view, rules] = [MapState.fromGenesis(genesis), genesis.config.rulesAt(1, 0)]
  const block = nextBlock({ ...genesis, view, rules }, [{ ...send(2, 0), value: 100n }])
  const transactions = block.transactions.map((one) => ({ ...one, maxPriorityFeePerGas: 1n }))
  const out = new JsonBytes()
  traceTransactions(
    { nowMs: () => 0, pace: unpaced, snapshot: { hasPartialState: false } },
    { block: { ...block, transactions }, rules, view },
    { tracer: (deps) => createTracer(config, deps), first: 0, last: 0, around: (_, run) => run() },
    { out, budget: createTraceBudget() },
  )
  return JSON.parse(fromUtf8(out.view()))
}

test("callTracer shows Polygon's log of a transfer in the frame that it starts, and that of the tip last", () => {
  type Traced = { logs?: { data: string; index: string; position: string }[]; calls?: Traced[] }
  const logsOf = ({ logs = [], calls = [] }: Traced): unknown[] => [
    logs.map(({ data, index, position }) => [data.slice(0, 66), index, position].map(Number)),
    ...calls.map(logsOf),
  ]
  const pay = (wei: string, to: string) => `5f5f5f5f60${wei}60${to}61fffff1`
  // To an account without code, to a precompile, and to one that fails.
  const calls = pay('05', 'aa') + pay('06', '04') + pay('07', '09')
  const traced = (bytecode: string, onlyTopCall: boolean) =>
    traceOnPolygon(bytecode, { tracer: 'callTracer', tracerConfig: { withLog: true, onlyTopCall } })
  const tip = Number(traced(calls, false).gasUsed)
  assert.deepEqual(logsOf(traced(calls, false)), [[[100, 0, 0], [tip, 3, 3]], [[[5, 1, 0]]], [[[6, 2, 0]]], [[]]]) // biome-ignore format: one tree
  assert.deepEqual(logsOf(traced(calls, true)), [[[100, 0, 0], [tip, 3, 0]]]) // biome-ignore format: one tree
  assert.deepEqual(logsOf(traced(`${pay('05', 'aa')}5f5ffd`, false)), [[], [[]]])
})

test("the struct logger shows Chicago's storage prices", () => {
  const { structLogs } = traceOnPolygon('5f546001600155', {})
  assert.deepEqual(
    structLogs.map(({ gasCost }: { gasCost: number }) => gasCost),
    [2, 5_460, 3, 3, 22_940, 0],
  )
})
