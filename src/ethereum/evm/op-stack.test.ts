/**
 * Tests invalid blocks that op-geth would never produce, and each rule of Karst, which op-geth lacks. Other valid
 * blocks are covered by test/e2e/chains/op-stack.e2e.test.ts and by recorded blocks.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { GETH_DIALECT, withTraits } from '#ethereum/chain/dialect.ts'
import '#test/support/wasm.ts'
import type { Block } from '#ethereum/chain/block/frame.ts'
import { ETHEREUM } from '#ethereum/chain/ethereum/rule-set.ts'
import { parseGenesis } from '#ethereum/chain/fork/genesis-file.ts'
import { headerFromFields, type HeaderFields } from '#ethereum/chain/header/header-rlp.ts'
import { DEPOSIT } from '#ethereum/chain/op-stack/deposit.ts'
import { OP_FORKS } from '#ethereum/chain/op-stack/forks.ts'
import { opConfig } from '#ethereum/chain/testing/other-configs.ts'
import { decodeTransaction } from '#ethereum/chain/transaction/transaction-rlp.ts'
import { bigintFrom, bigintTo, concatBytes, toHex } from '#base/lib/bytes.ts'
import { unpaced } from '#base/lib/pace.ts'
import { complete } from '#base/lib/steps.ts'
import { deriveBlock } from './block/derive-block.ts'
import { executeBlock } from './block/execute-block.ts'
import { type CallInput, createCallRunner } from './call/call.ts'
import { estimateGas } from './call/estimate-gas.ts'
import { code, deploying, returning } from './testing/bytecode.ts'
import { MapState } from './testing/map-state.ts'
import { sealBlock, fullWitness } from './testing/witness.ts'
import { address, nextBlock, type World } from './testing/world.ts'

const alloc = { '0x4200000000000000000000000000000000000016': { nonce: 1, storage: { '0x01': '0x07' } } }
const genesis = parseGenesis(JSON.stringify({ config: opConfig(10), alloc }))
const world = { ...genesis, rules: genesis.config.rulesAt(1, 12), view: MapState.fromGenesis(genesis) }
const witness = fullWitness(genesis.header, world.view)
const json = { sourceHash: genesis.header.hash, from: toHex(address(1)), mint: 5, gas: 90_000, input: '0x' }
const transactions = [decodeTransaction(DEPOSIT.fromJson?.(json) ?? assert.fail())]
const sealed = sealBlock({ ...nextBlock(world, []), transactions, senders: [address(1)] }, world)

function differenceOf(fields: Partial<HeaderFields>, body: Partial<Block> = {}, rules = world.rules) {
  const withdrawalsRoot = genesis.header.withdrawalsRoot ?? assert.fail()
  const header = headerFromFields({ ...sealed.header, withdrawalsRoot, ...fields })
  const derived = deriveBlock({ ...sealed, ...body, header }, rules, witness)
  return 'difference' in derived ? derived.difference : undefined
}

test("from Isthmus on, withdrawalsRoot must be the message passer's storage root, and the list must be empty", () => {
  assert.equal(differenceOf({}), undefined)
  assert.equal(differenceOf({ withdrawalsRoot: new Uint8Array(32) })?.field, 'withdrawalsRoot')
  const withdrawals = [{ index: 0n, validatorIndex: 0n, address: address(2), amount: 1n }]
  assert.equal(differenceOf({}, { withdrawals })?.field, 'withdrawalsRoot')
})

test('deriveBlock rejects a wrong DA footprint', () => {
  assert.equal(differenceOf({ blobGasUsed: 1n })?.field, 'blobGasUsed')
})

test("deriveBlock rejects a deposit with a mismatched sender or under Ethereum's rules", () => {
  assert.match(differenceOf({}, { senders: [address(2)] })?.computed ?? '', /another sender/)
  assert.match(
    differenceOf({}, {}, { ...world.rules, set: ETHEREUM })?.computed ?? '',
    /no transactions of type 126/,
  )
})

const GAS_CAP = 2n ** 24n
const USER = address(1)
const CLZ = address(2)
const GREEDY = address(3)
const KARST_TIME = 12

/** Returns a genesis state whose next block is the first of Karst, with the rules of that fork or of Jovian. */
function worldAt(fork: 'jovian' | 'karst'): World {
  const times = OP_FORKS.slice(1).map((one) => (one === 'karst' ? KARST_TIME : 0))
  const accounts = {
    [toHex(USER)]: { balance: String(10n ** 18n) },
    [toHex(CLZ)]: { code: toHex(returning('1 .1e')) },
    // Expands its memory for about 19 million gas.
    [toHex(GREEDY)]: { code: toHex(code('3150000 MLOAD')) },
  }
  const file = { config: opConfig(10, times), gasLimit: 30e6, alloc: { ...alloc, ...accounts } }
  const parsed = parseGenesis(JSON.stringify(file))
  const rules = parsed.config.rulesAt(1, fork === 'karst' ? KARST_TIME : KARST_TIME - 1)
  return { ...parsed, rules, view: MapState.fromGenesis(parsed) }
}

const runner = createCallRunner()
const contextOf = (at: World) => ({ ...at, gasMax: 50_000_000n, pace: unpaced })
const JOVIAN = worldAt('jovian')
const KARST = worldAt('karst')

/** Returns the output of a call as a number, or how it failed, under Jovian and under Karst. */
function callBoth(input: CallInput): (bigint | string)[] {
  return [JOVIAN, KARST].map((at) => {
    const outcome = runner.call(input, contextOf(at))
    return outcome.kind === 'returned' ? bigintFrom(outcome.output) : outcome.kind
  })
}

/** Returns the price of a precompile under Jovian and under Karst, less that of the identity without input. */
function pricesOf(precompile: number, words: readonly number[] = []): (bigint | string)[] {
  const store = words.map((word, i) => `${word} ${32 * i} MSTORE`).join(' ')
  const cost = (to: number, bytes: number) => `GAS 0 0 ${bytes} 0 ${to} GAS STATICCALL POP GAS SWAP1 SUB`
  return callBoth({
    input: returning(`${store} ${cost(4, 0)} ${cost(precompile, 32 * words.length)} SUB 15 ADD`),
  })
}

const precompile = (number: number): Uint8Array => bigintTo(BigInt(number), 20)

function deposit(fields: object) {
  const raw = DEPOSIT.fromJson?.({ ...json, from: toHex(USER), ...fields }) ?? assert.fail()
  return decodeTransaction(raw)
}

test("a deposit's receipt has the L1 fields, with a fee of zero, only in the node's dialect", () => {
  // The L1 base fee is 7 and its scalar is 2^24.
  const attributes = new Uint8Array(178).with(4, 1).with(67, 7)
  const transaction = deposit({ input: toHex(attributes) })
  for (const { rules } of [JOVIAN, KARST]) {
    const fieldsIn = (ordinaryDeposits: boolean) =>
      rules.set.receiptFields?.(
        transaction.raw,
        withTraits(GETH_DIALECT, { ordinaryDeposits }),
      )(transaction.raw)
    assert.equal(fieldsIn(false), undefined)
    assert.partialDeepStrictEqual(fieldsIn(true), { l1Fee: 0n, l1GasPrice: 7n, l1GasUsed: 1_600n })
  }
})

test('Karst adds CLZ', () => {
  assert.deepEqual(callBoth({ to: CLZ }), ['halted', 255n])
})

test('Karst raises the price of MODEXP, and limits its operands to 1,024 bytes', () => {
  assert.deepEqual(pricesOf(5, [1, 1, 1]), [200n, 500n])
  const withBase = (bytes: bigint) => ({
    to: precompile(5),
    input: concatBytes(bigintTo(bytes, 32), bigintTo(1n, 64)),
  })
  assert.deepEqual(callBoth(withBase(1_024n)), [0n, 0n])
  assert.deepEqual(callBoth(withBase(1_025n)), [0n, 'halted'])
})

test('Karst doubles the price of P256VERIFY', () => {
  assert.deepEqual(pricesOf(0x100), [3_450n, 6_900n])
})

test("Karst limits the BN254 pairing to 300 pairs, and keeps Jovian's limits for BLS12-381", () => {
  const withZeros = (number: number, bytes: number) =>
    callBoth({ to: precompile(number), input: new Uint8Array(bytes) })
  assert.deepEqual(withZeros(8, 300 * 192), [1n, 1n])
  assert.deepEqual(withZeros(8, 301 * 192), [1n, 'halted'])
  for (const [number, bytes] of [
    [12, 1_807 * 160],
    [14, 969 * 288],
    [15, 409 * 384],
  ] as const)
    assert.deepEqual(withZeros(number, bytes), ['halted', 'halted'])
})

test('as in op-geth, a precompile checks the gas before the size limit of its input', () => {
  for (const [number, bytes] of [
    [8, 428 * 192],
    [12, 1_807 * 160],
    [14, 969 * 288],
    [15, 409 * 384],
  ] as const) {
    const errorWith = (gas: bigint): string => {
      const outcome = runner.call(
        { to: precompile(number), input: new Uint8Array(bytes), gas },
        contextOf(JOVIAN),
      )
      return outcome.kind === 'halted' ? outcome.reason : outcome.kind
    }
    assert.equal(errorWith(8_000_000n), 'out of gas')
    assert.match(errorWith(20_000_000n), /input size/)
  }
})

test('Karst caps the gas of transactions and estimates, but not of calls', () => {
  const kindsWith = (gas: bigint) =>
    [JOVIAN, KARST].map(
      (at) => executeBlock(nextBlock(at, [{ from: USER, to: USER, nonce: 0, gas }]), at.rules, at.view).kind,
    )
  assert.deepEqual(kindsWith(GAS_CAP), ['executed', 'executed'])
  assert.deepEqual(kindsWith(GAS_CAP + 1n), ['executed', 'rejected'])
  const [before, after] = [JOVIAN, KARST].map((at) =>
    complete(estimateGas(runner, { to: GREEDY }, contextOf(at))),
  )
  assert.deepEqual([before?.kind, after], ['estimated', { kind: 'exceeds', allowance: GAS_CAP }])
  assert.deepEqual(callBoth({ to: GREEDY }), [0n, 0n])
})

test('the first block of Karst may raise the gas limit, for upgrade deposits that spend more than the gas cap', () => {
  const at = worldAt('karst')
  const before = fullWitness(at.header, at.view)
  const upgrades = [
    deposit({ input: toHex(deploying(code('STOP'))) }),
    deposit({ to: toHex(GREEDY), gas: 25_000_000 }),
    deposit({ to: toHex(GREEDY), gas: 25_000_000 }),
  ]
  const next = nextBlock(at, [])
  const extraData = Uint8Array.of(1, 0, 0, 0, 250, 0, 0, 0, 6, ...new Uint8Array(8))
  const raised = headerFromFields({ ...next.header, extraData, gasLimit: 85_000_000n })
  const block = sealBlock(
    { ...next, header: raised, transactions: upgrades, senders: upgrades.map(() => USER) },
    at,
  )
  const header = headerFromFields({
    ...block.header,
    withdrawalsRoot: at.header.withdrawalsRoot ?? assert.fail(),
  })
  const derived = deriveBlock({ ...block, header }, at.rules, before)
  assert.ok('frame' in derived)
  assert.deepEqual(
    derived.frame.receipts.map(({ outcome }) => outcome),
    upgrades.map(() => ({ status: 1 })),
  )
  assert.ok(header.gasUsed > 2n * GAS_CAP)
  assert.equal(at.rules.set.headerDifference(header, at.header), undefined)
  assert.equal(at.rules.set.headerDifference({ ...header, gasLimit: at.header.gasLimit }, header), undefined)
})
