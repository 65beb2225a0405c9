import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import type { Fork } from '#ethereum/chain/fork/rules.ts'
import { Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { contractAddressOf } from '#ethereum/chain/transaction/sender.ts'
import type { Transaction } from '#ethereum/chain/transaction/transaction.ts'
import { code } from '#ethereum/evm/testing/bytecode.ts'
import {
  address,
  createWorld,
  nextBlock,
  type WorldAccount,
  type WorldTransaction,
} from '#ethereum/evm/testing/world.ts'
import type { Replay } from '#ethereum/evm/trace/block-session.ts'
import { fromUtf8, toHex } from '#base/lib/bytes.ts'
import { alwaysWarm } from '#base/io/storage/page-cache.ts'
import { unpaced } from '#base/lib/pace.ts'
import { createPrng } from '#base/lib/prng.ts'
import { createResultCache } from '#replica/rpc/view/result-cache.ts'
import { createTraceBudget } from '#replica/rpc/view/trace-output.ts'
import { JsonBytes } from '#ethereum/rpc/encode/json-bytes.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { dropInstances } from '#ethereum/revm/evm.ts'
import { createTracer } from './create-tracer.ts'
import { resumeReplay, STEP_TRANSACTIONS } from './resume-replay.ts'
import { traceTransactions } from './trace-block.ts'

const LAST = 4 * STEP_TRANSACTIONS + 3
const COUNTER = code('0 SLOAD 1 ADD 0 SSTORE 0 0 LOG0')
const CREATION = code(`${toHex(COUNTER)} 0 MSTORE ${COUNTER.length} ${32 - COUNTER.length} RETURN`)
const ACCOUNTS: Record<number, WorldAccount> = {
  1: { balance: 10n ** 20n },
  2: { code: code('1 SLOAD 2 ADD 1 SSTORE 0 0 LOG0') },
  3: { code: code('0 SLOAD ISZERO 0 SSTORE'), storage: { 0: 1n } },
  4: { code: code('0 SLOAD SELFDESTRUCT'), storage: { 0: 77n }, balance: 5n },
  5: {},
  6: { code: code('1 0 SSTORE 0 0 LOG0 0 JUMP') },
}
const TRACERS = [
  { tracer: 'callTracer', tracerConfig: { withLog: true } },
  { tracer: 'prestateTracer', tracerConfig: { includeEmpty: true } },
  { tracer: 'prestateTracer', tracerConfig: { diffMode: true } },
]

for (const fork of ['homestead', 'london', 'osaka', 'amsterdam'] as const)
  test(`a resumed replay gives the same traces as one from the start of the block, in ${fork}`, () => {
    const replay = drawReplay(fork)
    const context = createContext()
    assert.equal(resumeReplay(context, replay, LAST), replay)
    for (let index = 0; index <= LAST; index++)
      assert.equal(tracesOf(resumeReplay(context, replay, index), index), tracesOf(replay, index))
    dropInstances() // the EVM has cached the created code
    for (let index = LAST; index >= 2 * STEP_TRANSACTIONS; index--)
      tracesOf(resumeReplay(context, replay, index), index)
    const unreadable = failingAt(0, replay.view, () => assert.fail('a cached step was executed'))
    assert.equal(resumeReplay(context, { ...replay, view: unreadable }, LAST).startIndex, LAST - 3)
  })

test('resumeReplay caches nothing of a step in which a read throws or finds a key missing', () => {
  const replay = drawReplay('osaka')
  const expected = tracesOf(replay, LAST)
  for (const fail of [() => assert.fail('unreadable'), () => Lookup.missing])
    for (let reads = 0; reads < 16; reads++) {
      const context = createContext()
      resumeReplay(context, replay, LAST)
      assert.throws(() =>
        resumeReplay(context, { ...replay, view: failingAt(reads, replay.view, fail) }, LAST),
      )
      assert.equal(tracesOf(resumeReplay(context, replay, LAST), LAST), expected)
    }
})

test('a resumed replay fails at an invalid transaction, as one from the start does', () => {
  const valid = drawReplay('osaka')
  const context = createContext()
  const senders = valid.block.senders.with(STEP_TRANSACTIONS + 1, address(7))
  const replay = { ...valid, block: { ...valid.block, senders } }
  resumeReplay(context, replay, LAST)
  const resumed = resumeReplay(context, replay, LAST)
  assert.equal(resumed.startIndex, STEP_TRANSACTIONS)
  assert.throws(() => tracesOf(resumed, LAST), /tracing failed/)
})

function createContext() {
  const cache = createResultCache(1e6, createMeterRegistry())
  return {
    cache,
    nowMs: () => 0,
    pace: unpaced,
    storeView: { hasPartialState: true, pageCache: alwaysWarm() },
  }
}

/** Draws a block that calls the accounts above and an absent one, creates contracts and calls those. */
function drawReplay(fork: Fork): Replay {
  const world = createWorld(ACCOUNTS, fork)
  const prng = createPrng(fork)
  const from = address(1)
  const targets = [2, 3, 4, 5, 6, 7].map(address)
  const drawn = Array.from({ length: LAST + 1 }, (_, nonce): WorldTransaction => {
    if (nonce % 20 > 0) return { from, nonce, to: prng.pick(targets), value: prng.chance(0.2) ? 1n : 0n }
    const creation = { from, nonce, data: CREATION }
    targets.push(
      contractAddressOf(
        nextBlock(world, [creation]).transactions[0] as Transaction,
        from,
        undefined,
      ) as Uint8Array,
    )
    return creation
  })
  const block = nextBlock(world, drawn)
  const transactions = block.transactions.map((one) => ({
    ...one,
    type: 0 as const,
    gasPrice: 2n * 10n ** 9n,
  }))
  return { rules: world.rules, view: world.view, pace: unpaced, block: { ...block, transactions } }
}

function failingAt(reads: number, view: StateView, fail: () => Lookup): StateView {
  let left = reads
  return {
    account: (who, out) => (left-- > 0 ? view.account(who, out) : fail()),
    slot: (who, key, out) => (left-- > 0 ? view.slot(who, key, out) : fail()),
    code: (hash) => view.code(hash),
    blockHash: (number, out) => view.blockHash(number, out),
  }
}

function tracesOf(replay: Omit<Replay, 'pace'>, index: number): string {
  const out = new JsonBytes()
  for (const config of TRACERS)
    traceTransactions(
      createContext(),
      replay,
      { tracer: (deps) => createTracer(config, deps), first: index, last: index, around: (_, run) => run() },
      { out, budget: createTraceBudget() },
    )
  return fromUtf8(out.view())
}
