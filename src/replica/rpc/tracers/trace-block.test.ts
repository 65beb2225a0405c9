import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { code } from '#ethereum/evm/testing/bytecode.ts'
import { address, createWorld, nextBlock } from '#ethereum/evm/testing/world.ts'
import type { Replay } from '#ethereum/evm/trace/block-session.ts'
import { unpaced } from '#base/lib/pace.ts'
import type { TraceConfig } from '#ethereum/rpc/decode/trace-config.ts'
import { JsonBytes } from '#ethereum/rpc/encode/json-bytes.ts'
import { RpcFailure } from '#ethereum/rpc/server/errors.ts'
import { createTracer } from './create-tracer.ts'
import { traceTransactions } from './trace-block.ts'
import { DeadlineExceeded } from '#replica/rpc/view/rpc-context.ts'
import { createTraceBudget } from '#replica/rpc/view/trace-output.ts'
import { parseGenesis } from '#ethereum/chain/fork/genesis-file.ts'
import type { Fork } from '#ethereum/chain/fork/rules.ts'
import { borConfig } from '#ethereum/chain/testing/other-configs.ts'
import { MapState } from '#ethereum/evm/testing/map-state.ts'
import { fromHex, fromUtf8, toHex } from '#base/lib/bytes.ts'

const world = createWorld({
  1: { balance: 10n ** 18n },
  3: { code: code('JUMPDEST 0 JUMP') },
  // Calls an empty account as often as it can.
  4: { code: code('JUMPDEST 0 0 0 0 0 0 STATICCALL POP 0 JUMP') },
  // Hashes a megabyte that differs each time, and never pays for it: it calls itself with little gas to do that.
  5: {
    code: code(`CALLDATASIZE 24 JUMPI JUMPDEST GAS 0 MSTORE 0 0 32 0 ADDRESS 99 STATICCALL 4 JUMP
      JUMPDEST 0 CALLDATALOAD 0 MSTORE 1000000 0 KECCAK256`),
  },
})
const send = (to: number, nonce: number) => ({ from: address(1), to: address(to), nonce })

function trace(
  config: TraceConfig,
  block: ReturnType<typeof nextBlock>,
  { nowMs = (): number => 0, pace = unpaced, bytesMax = undefined as number | undefined } = {},
): void {
  traceTransactions(
    { nowMs, pace, storeView: { hasPartialState: false } },
    { block, rules: world.rules, view: world.view },
    {
      tracer: (deps) => createTracer(config, deps),
      timeout: config.timeout,
      first: 0,
      last: 0,
      around: (_, run) => run(),
    },
    { out: new JsonBytes(), budget: createTraceBudget(bytesMax) },
  )
}

test("a transaction that exceeds its trace timeout fails with geth's error", () => {
  let now = 0
  const endless = nextBlock(world, [{ ...send(3, 0), gas: 16_000_000n }])
  assert.throws(
    () => trace({ tracer: 'callTracer', timeout: '50ms' }, endless, { nowMs: () => now++ }),
    (error) => error instanceof RpcFailure && error.error.message === 'execution timeout',
  )
})

test("a trace that exceeds the call timeout reports the server's limit", () => {
  const endless = nextBlock(world, [{ ...send(3, 0), gas: 16_000_000n }])
  const over = (): never => {
    throw new DeadlineExceeded()
  }
  assert.throws(
    () => trace({ timeout: '60s', tracer: 'callTracer' }, endless, { pace: over }),
    /execution timeout: .*--rpc-evm-timeout/,
  )
})

test('a trace fails if its call frames exceed the memory budget', () => {
  const crowded = nextBlock(world, [{ ...send(4, 0), gas: 16_000_000n }])
  for (const tracer of ['callTracer', 'flatCallTracer', 'erc7562Tracer'])
    assert.throws(() => trace({ tracer }, crowded), /response too large/)
})

test('a trace fails if its preimages exceed the memory budget', () => {
  const block = nextBlock(world, [{ ...send(5, 0), gas: 100_000n }])
  for (const tracer of ['erc7562Tracer', 'keccak256PreimageTracer'])
    assert.throws(() => trace({ tracer }, block, { bytesMax: 5e6 }), /response too large/)
})

test('an oversized trace fails with its limit instead of being truncated', () => {
  const budget = createTraceBudget(100)
  budget.reserve(100)
  assert.throws(() => budget.reserve(1), /too large: the trace has more than 100 bytes/)
})

test('before Homestead, a creation that cannot pay for its code is out of gas without failing', () => {
  // The init code returns 1,000 bytes.
  const creator = code(`${toHex(code('1000 0 RETURN'))} 0 MSTORE 6 26 0 CREATE`)
  const [{ outOfGas, error, output }] = traceInFork('frontier', creator, 'erc7562Tracer').calls
  assert.deepEqual([outOfGas, error, output], [true, undefined, `0x${'00'.repeat(1_000)}`])
})

test('code in the form of a delegation is followed only from Prague on', () => {
  const delegation = fromHex(`0xef0100${toHex(address(3)).slice(2)}`)
  const errors = (['prague', 'cancun', 'prague'] as const).map(
    (fork) => traceInFork(fork, delegation, 'callTracer').error,
  )
  assert.deepEqual(errors, [undefined, 'invalid opcode: opcode 0xef not defined', undefined])
})

test('a prestate has the account that an instruction of a later fork references', () => {
  const other = toHex(address(3))
  for (const program of [
    `${other} EXTCODEHASH`,
    `0 0 0 0 ${other} 0 DELEGATECALL`,
    `0 0 0 0 ${other} 0 STATICCALL`,
  ])
    assert.ok(other in traceInFork('frontier', code(program), 'prestateTracer'), program)
})

/** Traces a call to this code. Account 3 has code too. */
function traceInFork(fork: Fork, bytecode: Uint8Array, tracer: string) {
  const accounts = { 1: { balance: 10n ** 18n }, 2: { code: bytecode }, 3: { code: code('STOP') } }
  const old = createWorld(accounts, fork)
  const block = nextBlock(old, [{ ...send(2, 0), gas: 100_000n }])
  const transactions = block.transactions.map((one) => ({ ...one, type: 0 as const, gasPrice: 10n ** 9n }))
  return traceToJson({ ...old, block: { ...block, transactions } }, { tracer })
}

function traceToJson(replay: Omit<Replay, 'pace'>, config: TraceConfig) {
  const out = new JsonBytes()
  traceTransactions(
    { nowMs: () => 0, pace: unpaced, storeView: { hasPartialState: false } },
    replay,
    { tracer: (deps) => createTracer(config, deps), first: 0, last: 0, around: (_, run) => run() },
    { out, budget: createTraceBudget() },
  )
  return JSON.parse(fromUtf8(out.view()))
}

/** Traces a call with 100 wei and a tip to a contract on Polygon, and returns the JSON. */
function traceOnPolygon(bytecode: string, config: TraceConfig) {
  const user = toHex(address(1))
  const contract = toHex(address(2))
  const genesis = parseGenesis(
    JSON.stringify({
      config: borConfig(137, { coinbase: { 0: toHex(address(3)) } }),
      alloc: { [user]: { balance: String(10n ** 18n) }, [contract]: { code: `0x${bytecode}` } },
      gasLimit: 45e6,
      baseFeePerGas: '7',
    }),
  )
  const view = MapState.fromGenesis(genesis)
  const rules = genesis.config.rulesAt(1, 0)
  const block = nextBlock({ ...genesis, view, rules }, [{ ...send(2, 0), value: 100n }])
  const transactions = block.transactions.map((one) => ({ ...one, maxPriorityFeePerGas: 1n }))
  return traceToJson({ block: { ...block, transactions }, rules, view }, config)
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
  const tracerConfig = { callTracer: { withLog: true }, erc7562Tracer: { withLog: true } }
  for (const muxed of Object.values<Traced>(traceOnPolygon(calls, { tracer: 'muxTracer', tracerConfig })))
    assert.deepEqual(logsOf(muxed), logsOf(traced(calls, false)))
})

test("the struct logger shows Chicago's storage prices", () => {
  const { structLogs } = traceOnPolygon('5f546001600155', {})
  assert.deepEqual(
    structLogs.map(({ gasCost }: { gasCost: number }) => gasCost),
    [2, 5_460, 3, 3, 22_940, 0],
  )
})
