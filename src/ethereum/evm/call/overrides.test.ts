/** Calls on states that only overrides can build. test/differential/overridden-states.ts compares such calls with geth. */
import assert from 'node:assert/strict'
import { bigintFrom, bigintTo, toHex } from '#base/lib/bytes.ts'
import { unpaced } from '#base/lib/pace.ts'
import type { AccountOverride, CallInput } from '#ethereum/chain/call-input.ts'
import type { Fork } from '#ethereum/chain/fork/rules.ts'
import { createdAddress } from '#ethereum/chain/transaction/sender.ts'
import { code, deploying, returning } from '#ethereum/evm/testing/bytecode.ts'
import { address, createWorld } from '#ethereum/evm/testing/world.ts'
import { testBothBuilds } from '#test/support/evm-builds.ts'
import { createCallRunner } from './call.ts'
import { callMany } from './call-many.ts'
import { overrideState } from './overrides.ts'

type Overrides = readonly (readonly [Uint8Array, AccountOverride])[]

const SENDER = address(1)
const FACTORY = address(2)
const OTHER = address(3)
const SYSTEM = new Uint8Array(20).fill(0xff).with(19, 0xfe)
/** Where the sender and the factory create their first contracts. */
const BY_SENDER = createdAddress(SENDER, 0n)
const BY_FACTORY = createdAddress(FACTORY, 0n)
const WORD_MAX = 2n ** 256n - 1n
const NONCE_MAX = 2n ** 64n - 1n

const SLOTS = new Map([[toHex(bigintTo(0n, 32)), bigintTo(42n, 32)]])
const READER = returning('0 SLOAD')
/** Creates a contract from its call data with its value, and leaves the address on the stack. */
const CREATE = 'CALLDATASIZE 0 0 CALLDATACOPY CALLDATASIZE 0 CALLVALUE CREATE'

const byAddress = (overrides: Overrides) => new Map(overrides.map(([at, account]) => [toHex(at), account]))
const contextAt = (fork: Fork) => ({
  ...createWorld({ 1: { balance: 10n ** 18n } }, fork),
  gasMax: 5_000_000n,
  pace: unpaced,
})

function call(input: CallInput, overrides: Overrides, fork: Fork = 'osaka') {
  const context = contextAt(fork)
  const overridden = overrideState(context.view, byAddress(overrides), undefined)
  assert.ok(!('kind' in overridden))

  const outcome = createCallRunner().call({ from: SENDER, ...input }, { ...context, view: overridden.view })
  assert.ok(outcome.kind === 'returned', JSON.stringify(outcome.kind === 'halted' && outcome.reason))
  return { word: bigintFrom(outcome.output), gasUsed: outcome.gasUsed, gasSpent: outcome.gasSpent }
}

/** Runs calls on the state that the earlier ones have left, and returns the word that the last one returns. */
function lastWord(inputs: readonly CallInput[], overrides: Overrides, fork: Fork = 'osaka'): bigint {
  const calls = inputs.map((input) => ({ from: SENDER, ...input }))
  const outcome = callMany([{ calls, block: {}, blockHashes: new Map() }], byAddress(overrides), {
    ...contextAt(fork),
    chargeOutput() {},
  })
  const last = outcome.kind === 'executed' ? outcome.results[0]?.at(-1) : undefined
  assert.ok(last?.kind === 'returned')
  return bigintFrom(last.output)
}

testBothBuilds('a new contract has the storage that an override has given its address', () => {
  const factory = code(`32 0 0 0 0 ${CREATE} GAS CALL 32 0 RETURN`)
  for (const storage of [{ state: SLOTS }, { stateDiff: SLOTS }]) {
    assert.equal(call({ input: READER }, [[BY_SENDER, storage]]).word, 42n)

    const overrides: Overrides = [
      [FACTORY, { code: factory }],
      [BY_FACTORY, storage],
    ]
    assert.equal(call({ to: FACTORY, input: deploying(READER) }, overrides).word, 42n)
    assert.equal(lastWord([{ input: deploying(READER) }, { to: BY_SENDER }], [[BY_SENDER, storage]]), 42n)
  }
})

testBothBuilds('SSTORE in a new contract is priced and refunded by the overridden value', () => {
  const overrides: Overrides = [[BY_SENDER, { stateDiff: SLOTS }]]
  const changes = code('1 0 SSTORE')
  assert.equal(
    call({ input: changes }, []).gasUsed - call({ input: changes }, overrides).gasUsed,
    20_000n - 2_900n,
  )

  const { gasSpent, gasUsed } = call({ input: code('0 0 SSTORE') }, overrides)
  assert.equal(gasSpent - gasUsed, 4_800n)
})

testBothBuilds('overridden storage outlasts a reverted creation, but not a deletion', () => {
  const next = createdAddress(SENDER, 1n)
  const factory = code('CALLDATASIZE 0 0 CALLDATACOPY CALLDATASIZE 0 CALLVALUE CREATE 0 0 REVERT')
  const reverted: Overrides = [
    [FACTORY, { code: factory }],
    [next, { stateDiff: SLOTS }],
  ]
  assert.equal(lastWord([{ to: FACTORY, input: code('7 0 SSTORE') }, { input: READER }], reverted), 42n)

  // A call without a value deletes an empty account (EIP-161).
  assert.equal(lastWord([{ to: next }, { input: READER }], [[next, { stateDiff: SLOTS }]]), 0n)
})

testBothBuilds('a balance wraps around when it overflows, and a revert restores it', () => {
  const full = { balance: WORD_MAX, code: returning('SELFBALANCE') }
  assert.equal(call({ to: OTHER, value: 3n }, [[OTHER, full]]).word, 2n)
  assert.equal(call({ input: full.code, value: 3n }, [[BY_SENDER, { balance: WORD_MAX }]]).word, 2n)

  const factory = returning(`0 0 0 0 3 ${toHex(OTHER)} GAS CALL POP ${toHex(OTHER)} BALANCE`)
  const overrides: Overrides = [
    [FACTORY, { code: factory }],
    [OTHER, { ...full, code: code('0 0 REVERT') }],
  ]
  assert.equal(call({ to: FACTORY, value: 3n }, overrides).word, WORD_MAX)
})

testBothBuilds('from Amsterdam on, a sender with the highest nonce creates a contract', () => {
  const { word } = call({ input: returning('ADDRESS') }, [[SENDER, { nonce: NONCE_MAX }]], 'amsterdam')
  assert.equal(word, bigintFrom(createdAddress(SENDER, NONCE_MAX)))
})

testBothBuilds('a call from the system address shows its value, but transfers none', () => {
  const overrides: Overrides = [
    [SYSTEM, { balance: 9n }],
    [OTHER, { code: returning('CALLVALUE SELFBALANCE ADD') }],
  ]
  assert.equal(call({ from: SYSTEM, to: OTHER, value: 3n }, overrides).word, 3n)
})
