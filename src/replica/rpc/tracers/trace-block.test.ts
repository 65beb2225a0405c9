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
