import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { environmentOf } from '#ethereum/evm/environment.ts'
import { equalBytes, toHex } from '#base/lib/bytes.ts'
import { unpaced } from '#base/lib/pace.ts'
import { createCallRunner } from './call.ts'
import { type Estimate, estimateGas } from './estimate-gas.ts'
import type { CallInput } from '#ethereum/chain/call-input.ts'
import { code, deploying } from '#ethereum/evm/testing/bytecode.ts'
import { address, createWorld, type World } from '#ethereum/evm/testing/world.ts'
import { complete } from '#base/lib/steps.ts'

const ETHER = 10n ** 18n
const caller = createCallRunner()
const from = address(1)

function estimateAt(world: World, input: CallInput, gasMax = 50_000_000n): Estimate {
  return complete(estimateGas(caller, { from, ...input }, { ...world, gasMax, pace: unpaced }))
}
function gasOf(estimate: Estimate): bigint {
  return estimate.kind === 'estimated' ? estimate.gas : assert.fail(estimate.kind)
}
/** Finds the lowest gas limit with which the call succeeds, by trial. */
function leastGas(world: World, input: CallInput): bigint {
  let low = 0n
  let high = 16_777_216n
  while (low + 1n < high) {
    const gas = (low + high) / 2n
    const outcome = caller.call({ from, ...input, gas }, { ...world, gasMax: gas, pace: unpaced })
    if (outcome.kind === 'returned') high = gas
    else low = gas
  }
  return high
}

const world = createWorld({
  1: { balance: ETHER },
  // Sets a slot and clears another: a refund.
  2: { code: code('1 7 SSTORE 0 8 SSTORE STOP'), storage: { 8: 1n } },
  // Calls 2 with all but a 64th of its gas, and reverts where that failed.
  3: { code: code(`0 0 0 0 0 ${toHex(address(2))} GAS CALL 41 JUMPI 0 0 REVERT JUMPDEST`) },
  4: { code: code('JUMPDEST 0 JUMP') },
  5: { code: code('0 0 REVERT') },
  6: { code: code('INVALID') },
})

test('estimateGas reports a missing recipient account, however low the block gas limit is', () => {
  const cold = address(9)
  const view: StateView = {
    account: (who, out) => (equalBytes(who, cold) ? Lookup.missing : world.view.account(who, out)),
    slot: (...requested) => world.view.slot(...requested),
    code: (hash) => world.view.code(hash),
    blockHash: (...requested) => world.view.blockHash(...requested),
  }
  const environment = { ...environmentOf(world.header, world.rules, 'call'), gasLimit: 0n }
  const context = { ...world, view, environment, gasMax: 50_000_000n, pace: unpaced }
  const estimate = complete(estimateGas(caller, { from, to: cold }, context))
  assert.equal(estimate.kind === 'failed' && estimate.outcome.kind, 'missing')
})

test('estimateGas returns 21,000 for a plain transfer', () => {
  assert.equal(gasOf(estimateAt(world, { to: address(9), value: 1n })), 21_000n)
  assert.equal(gasOf(estimateAt(world, { to: address(9) })), 21_000n)
})

test('estimateGas returns a sufficient limit close to the minimum', () => {
  const inputs: CallInput[] = [
    { to: address(2) },
    { to: address(3) },
    { input: deploying(new Uint8Array(500)) },
    { to: address(9), accessList: [{ address: address(9), storageKeys: [new Uint8Array(32)] }] },
    { to: address(9), input: new Uint8Array(1_000).fill(1) },
  ]
  for (const input of inputs) {
    const gas = gasOf(estimateAt(world, input))
    const least = leastGas(world, input)
    assert.ok(gas >= least, `${gas} is enough where ${least} is`)
    assert.ok(Number(gas - least) / Number(gas) < 0.016, `${gas} is near ${least}`)
  }
})

test('estimateGas distinguishes an exceeded allowance, a revert, a halt and a rejection', () => {
  assert.deepEqual(estimateAt(world, { to: address(4) }), { kind: 'exceeds', allowance: 16_777_216n })
  assert.deepEqual(estimateAt(world, { to: address(4), gas: 100_000n }), {
    kind: 'exceeds',
    allowance: 100_000n,
  })
  assert.deepEqual(estimateAt(world, { to: address(4) }, 90_000n), { kind: 'exceeds', allowance: 90_000n })
  const reverted = estimateAt(world, { to: address(5) })
  assert.equal(reverted.kind === 'failed' && reverted.outcome.kind, 'reverted')
  const halted = estimateAt(world, { to: address(6) })
  assert.equal(halted.kind === 'failed' && halted.outcome.kind, 'halted')
  const poor = estimateAt(world, { to: address(2), value: 2n * ETHER })
  assert.equal(poor.kind === 'failed' && poor.outcome.kind, 'rejected')
})

test('estimateGas bounds gas by the balance if a price is set, and rejects a sender who cannot pay', () => {
  const base = world.header.baseFeePerGas ?? assert.fail('a base fee')
  const poor = createWorld({ 1: { balance: 30_000n * base }, 4: { code: code('JUMPDEST 0 JUMP') } })
  assert.deepEqual(estimateAt(poor, { to: address(4), gasPrice: base }), {
    kind: 'exceeds',
    allowance: 30_000n,
  })
  assert.deepEqual(estimateAt(poor, { from: address(8), to: address(4), gasPrice: base }), {
    kind: 'noFunds',
    reason: 'insufficient funds for transfer',
  })
})

test('estimateGas excludes the transferred value from the funds for gas', () => {
  const gasPrice = world.header.baseFeePerGas ?? assert.fail('a base fee')
  const nearlyAll = { to: address(2), gasPrice, value: ETHER - 100_000n * gasPrice }
  assert.ok(gasOf(estimateAt(world, nearlyAll)) <= 100_000n)
  assert.deepEqual(estimateAt(world, { ...nearlyAll, to: address(4) }), {
    kind: 'exceeds',
    allowance: 100_000n,
  })
})
