import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import '#test/support/wasm.ts'
import { makeDelta } from '#ethereum/chain/delta/delta-builder.ts'
import type { ChainConfig, Fork } from '#ethereum/chain/fork/rules.ts'
import { NO_ROWS, stagedRows, updateStateTrie } from '#ethereum/chain/trie/state-trie.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import type { AccountOverride } from '#ethereum/chain/call-input.ts'
import { code, returning } from '#ethereum/evm/testing/bytecode.ts'
import { address, createWorld } from '#ethereum/evm/testing/world.ts'
import { bigintTo, equalBytes, fromHex, toHex } from '#base/lib/bytes.ts'
import { unpaced } from '#base/lib/pace.ts'
import type { BlockOfCalls } from './complete-chain.ts'
import { simulate, type Simulation } from './simulate.ts'
import { EmptyBlockCache } from './empty-block-cache.ts'

const BEACON_ROOTS = fromHex('0x000f3df6d732807ef1319fb7b8bb8522d0beac02')
const WITHDRAWALS = fromHex('0x00000961ef480eb55e80d19ad83579a64c007002')
const DEPOSITS = fromHex('0x00000000219ab540356cbb839cbe05303d7705fa')
const IDENTITY = bigintTo(4n, 20)
const SENDER = address(1)
const COUNTER = address(2)
const HELPER = address(3)
const READER = address(4)
const COUNTING = code('0 SLOAD BASEFEE ADD 1 ADD DUP1 0 SSTORE 0 MSTORE 32 0 RETURN')
/** A system contract that depends on another account, and on a precompile. */
const DEPENDING = code(
  `${toHex(HELPER)} BALANCE 1 ADD 1 SSTORE 32 0 32 0 4 GAS STATICCALL POP RETURNDATASIZE 2 SSTORE`,
)
const DEPOSIT_EVENT = '0x649bbc62d0e31342afea4e5cd82d4049e7e1ee912fc0889aa790803be39038c5'
const DEPOSIT_WORDS = [[0, 160], [32, 256], [64, 320], [96, 384], [128, 512], [160, 48], [256, 32], [320, 8], [384, 96], [512, 8]] // biome-ignore format: one table
const DEPOSITING = code(
  `${DEPOSIT_WORDS.map(([at, word]) => `${word} ${at} MSTORE`).join(' ')} ${DEPOSIT_EVENT} 576 0 LOG1`,
)

/** Test setups for the same fork share one config. */
const CONFIGS = new Map<Fork, ChainConfig>()

function rig(fork: Fork, helperWei = 5n) {
  const { view, header, config } = createWorld(
    {
      1: { balance: 10n ** 20n },
      2: { code: COUNTING },
      4: { code: returning(`${toHex(WITHDRAWALS)} BALANCE`) },
    },
    fork,
  )
  const contracts = [
    [BEACON_ROOTS, DEPENDING],
    [WITHDRAWALS, COUNTING],
    [DEPOSITS, DEPOSITING],
    [HELPER, code('STOP')],
  ] as const
  for (const [at, bytes] of contracts) {
    view.accounts.set(toHex(at), { nonce: 1n, balance: helperWei, codeHash: keccak256(bytes) })
    view.codes.set(toHex(keccak256(bytes)), bytes)
  }
  const trie = stagedRows(NO_ROWS)
  updateStateTrie(trie, makeDelta({ ...view.contents(), cleared: [], codes: [] }))
  const seen = { systemReads: 0 }
  const account = view.account.bind(view)
  view.account = (at, out) => {
    if (equalBytes(at, BEACON_ROOTS)) seen.systemReads++
    return account(at, out)
  }
  const withDeposits = CONFIGS.get(fork) ?? {
    ...config,
    simulatedRules: (block) => ({ ...config.simulatedRules(block), depositContract: DEPOSITS }),
  }
  CONFIGS.set(fork, withDeposits)
  const limits = { blocksMax: 256, gasMax: 50_000_000n, chargeOutput() {}, pace: unpaced }
  const context = { base: { header, view, trie }, config: withDeposits, ...limits }
  const run = (simulation: Simulation, emptyBlockCache?: EmptyBlockCache, other = context.config) =>
    simulate(simulation, { ...context, config: other, ...(emptyBlockCache && { emptyBlockCache }) })
  return { seen, run, context, config: context.config }
}

const anyAccount = fc.oneof(
  { weight: 4, arbitrary: fc.constantFrom(SENDER, COUNTER, DEPOSITS, address(9)) },
  fc.constantFrom(BEACON_ROOTS, WITHDRAWALS, HELPER, READER, IDENTITY),
)
const anyOverride = fc.constantFrom<AccountOverride>(
  { balance: 10n ** 20n + 1n },
  { code: COUNTING },
  { state: new Map() },
  { movePrecompileTo: address(8) },
)
const anyBlock = fc.record<BlockOfCalls>({
  block: fc.oneof(
    { weight: 6, arbitrary: fc.constant({}) },
    fc.constantFrom({ baseFee: 3n }, { beneficiary: HELPER }, { number: 3 }),
  ),
  state: fc
    .array(
      fc.tuple(
        anyAccount.map((at) => toHex(at)),
        anyOverride,
      ),
      { maxLength: 1 },
    )
    .map((entries) => new Map(entries)),
  calls: fc.array(
    fc.record({
      from: fc.constantFrom(SENDER, SENDER, SENDER, SENDER, HELPER),
      to: anyAccount,
      value: fc.constantFrom(0n, 1n),
      gas: fc.constant(200_000n),
      maxFeePerGas: fc.constant(10n ** 10n),
    }),
    { maxLength: 3 },
  ),
})
const anySimulation = fc.record({
  blocks: fc.array(anyBlock, { minLength: 1, maxLength: 2 }),
  validation: fc.boolean(),
  traceTransfers: fc.boolean(),
})
const COUNT: Simulation = {
  blocks: [{ block: {}, state: new Map(), calls: [{ from: SENDER, to: COUNTER }] }],
  validation: false,
  traceTransfers: false,
}

for (const fork of ['shanghai', 'cancun', 'osaka', 'amsterdam'] as const)
  test(`EmptyBlockCache does not change simulation results (${fork})`, async () => {
    const { run } = rig(fork)
    const emptyBlockCache = new EmptyBlockCache()
    await fc.assert(
      fc.property(anySimulation, (simulation) =>
        assert.deepEqual(run(simulation, emptyBlockCache), run(simulation)),
      ),
      { numRuns: 400 },
    )
  })

test('EmptyBlockCache skips system calls from the third simulation on a base', () => {
  const { run, seen } = rig('osaka')
  const emptyBlockCache = new EmptyBlockCache()
  const runsSystemCalls = (): boolean => {
    seen.systemReads = 0
    run(COUNT, emptyBlockCache)
    return seen.systemReads > 0
  }
  assert.deepEqual([runsSystemCalls(), runsSystemCalls(), runsSystemCalls()], [true, true, false])
})

test('EmptyBlockCache does not reuse a block whose base state differs', () => {
  const first = rig('osaka', 5n)
  const second = rig('osaka', 6n)
  const emptyBlockCache = new EmptyBlockCache()
  for (let i = 0; i < 3; i++) first.run(COUNT, emptyBlockCache)
  assert.deepEqual(second.run(COUNT, emptyBlockCache), second.run(COUNT))
})

test('EmptyBlockCache keeps no block that was computed from guesses', () => {
  const { run, context } = rig('osaka')
  const emptyBlockCache = new EmptyBlockCache()
  run(COUNT, emptyBlockCache)
  const { view } = rig('osaka', 6n).context.base
  const base = { ...context.base, view, throwIfGuessed: () => assert.fail('guessed') }
  assert.throws(() => simulate(COUNT, { ...context, base, emptyBlockCache }), /guessed/)
  assert.deepEqual(run(COUNT, emptyBlockCache), run(COUNT))
})

test('EmptyBlockCache is invalidated by a newly announced fork', () => {
  const { run } = rig('cancun')
  const { config } = rig('osaka')
  const emptyBlockCache = new EmptyBlockCache()
  for (let i = 0; i < 3; i++) run(COUNT, emptyBlockCache)
  assert.deepEqual(run(COUNT, emptyBlockCache, config), run(COUNT, undefined, config))
})

test('the access list keeps a withdrawal to a system contract that is called afterwards', () => {
  const listHashWith = (amount: bigint): unknown => {
    const withdrawals = [{ index: 0n, validatorIndex: 0n, address: WITHDRAWALS, amount }]
    const blocks = [{ block: { withdrawals }, state: new Map(), calls: [] }]
    const simulated = rig('amsterdam').run({ ...COUNT, blocks })
    assert.ok(!('kind' in simulated))
    return simulated[0]?.block.header.blockAccessListHash
  }
  assert.notDeepEqual(listHashWith(1n), listHashWith(2n))
})
