import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { slotAt } from '#ethereum/chain/delta/delta-builder.ts'
import { decodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { headerFromFields } from '#ethereum/chain/header/header-rlp.ts'
import { executionDifference } from '#ethereum/chain/block/verify-block.ts'
import { executeBlock } from './block/execute-block.ts'
import { fromHex, toHex } from '#base/lib/bytes.ts'
import { EMPTY_CODE_HASH } from '#ethereum/chain/state-view.ts'
import { createdAddress } from '#ethereum/chain/transaction/sender.ts'
import { SPEC } from '#ethereum/revm/evm-values.ts'
import { createCallRunner } from './call/call.ts'
import { estimateGas } from './call/estimate-gas.ts'
import { unpaced } from '#base/lib/pace.ts'
import { floorDataGas, intrinsicGas } from './intrinsic-gas.ts'
import { address, createWorld, nextBlock } from './testing/world.ts'
import { complete } from '#base/lib/steps.ts'

const SENDER = 1
const CONTRACT = 2
/** SLOTNUM NUMBER SSTORE STOP (EIP-7843). */
const KEEPS_SLOT = Uint8Array.of(0x4b, 0x43, 0x55, 0x00)

function slotKept(slotNumber: bigint) {
  const world = createWorld(
    { [SENDER]: { balance: 10n ** 20n }, [CONTRACT]: { code: KEEPS_SLOT, nonce: 1 } },
    'amsterdam',
  )
  const made = nextBlock(world, [{ from: address(SENDER), to: address(CONTRACT), nonce: 0 }])
  const block = { ...made, header: headerFromFields({ ...made.header, slotNumber }) }
  const executed = executeBlock(block, world.rules, world.view)
  if (executed.kind === 'rejected') assert.fail(executed.reason)
  return { block, executed }
}

test('SLOTNUM returns the header’s slot number (EIP-7843)', () => {
  const { executed } = slotKept(77n)
  assert.ok(executed.delta.slots.count > 0)
  const values = Array.from({ length: executed.delta.slots.count }, (_, i) => slotAt(executed.delta, i))
  assert.ok(values.some(({ value }) => value[31] === 77 && value.slice(0, 31).every((byte) => byte === 0)))
})

test('block gas is the larger of regular and state gas, not the sum of the receipts (EIP-8037)', () => {
  const { block, executed } = slotKept(1n)
  const paid = executed.receipts.at(-1)?.cumulativeGasUsed ?? 0n
  assert.ok(executed.gasUsed > 0n && executed.gasUsed < paid, `${executed.gasUsed} of ${paid}`)
  const withReceiptGas = { ...block, header: headerFromFields({ ...block.header, gasUsed: paid }) }
  assert.deepEqual(executionDifference(withReceiptGas, executed), {
    field: 'gasUsed',
    expected: String(paid),
    computed: String(executed.gasUsed),
  })
})

test('the block access list has every touched account, and each write under its transaction index (EIP-7928)', () => {
  const { block, executed } = slotKept(77n)
  assert.ok(executed.accessList)
  const accounts = new Map(
    (decodeRlp(executed.accessList) as Uint8Array[][]).map(([who, ...rest]) => [
      toHex(who as Uint8Array),
      rest,
    ]),
  )
  assert.deepEqual([...accounts.keys()], [...accounts.keys()].toSorted())
  const first = Uint8Array.of(1)
  const [slots, reads, balances, nonces, codes] = accounts.get(toHex(address(CONTRACT))) ?? []
  assert.deepEqual(slots, [[Uint8Array.of(block.header.number), [[first, Uint8Array.of(77)]]]])
  assert.deepEqual([reads, balances, nonces, codes], [[], [], [], []])
  assert.deepEqual(accounts.get(toHex(address(SENDER)))?.[3], [[first, Uint8Array.of(1)]])
  assert.ok(accounts.has(toHex(block.header.beneficiary)))
})

test('intrinsic gas covers touched accounts and each access list byte (EIP-2780, 7976, 7981, 8038)', () => {
  const from = address(1)
  const to = address(2)
  const none = { from, to, value: 0n, data: new Uint8Array() }
  const gas = (more: object): bigint => intrinsicGas({ ...none, ...more }, SPEC.amsterdam)
  assert.equal(gas({}), 15_000n)
  assert.equal(gas({ value: 1n }), 21_000n)
  assert.equal(gas({ to: from, value: 1n }), 12_000n)
  assert.equal(gas({ to: undefined, value: 1n }), 24_000n)
  const accessList = [{ address: to, storageKeys: [new Uint8Array(32), new Uint8Array(32)] }]
  assert.equal(gas({ accessList }), 15_000n + 2_900n + 20n * 64n + 2n * (2_000n + 32n * 64n))
  const data = Uint8Array.of(0, 1)
  const floor = floorDataGas({ ...none, data, accessList }, SPEC.amsterdam)
  assert.equal(floor, 15_000n + 64n * (2n + 20n + 64n))
  assert.equal(floorDataGas({ ...none, data }, SPEC.prague), 21_000n + 10n * 5n)
})

test('estimateGas caps execution gas like a transaction, but eth_call does not (EIP-8037)', () => {
  const caller = createCallRunner()
  /** PUSH4 gas, GAS LT 11 JUMPI STOP, JUMPDEST 0 0 REVERT. */
  const demands = (gas: number): Uint8Array =>
    fromHex(`0x63${gas.toString(16).padStart(8, '0')}5a10600b57005b5f5ffd`)
  const world = createWorld(
    { 2: { code: demands(20_000_000) }, 3: { code: demands(16_700_000) } },
    'amsterdam',
  )
  const context = { ...world, gasMax: 50_000_000n, pace: unpaced }
  const input = { from: address(1), to: address(2) }
  assert.equal(caller.call(input, context).kind, 'returned')
  const estimate = complete(estimateGas(caller, input, context))
  assert.equal(estimate.kind === 'failed' && estimate.outcome.kind, 'reverted')
  assert.equal(complete(estimateGas(caller, { ...input, to: address(3) }, context)).kind, 'estimated')
})

test('a creation pays for the new account even if the sender’s first contract exists (EIP-8037)', () => {
  const world = createWorld({ 1: { nonce: 1 } }, 'amsterdam')
  const first = { nonce: 1n, balance: 0n, codeHash: fromHex(EMPTY_CODE_HASH) }
  world.view.accounts.set(toHex(createdAddress(address(1), 0n)), first)
  const outcome = createCallRunner().call(
    { from: address(1) },
    { ...world, gasMax: 50_000_000n, pace: unpaced },
  )
  assert.equal(outcome.kind === 'returned' && outcome.gasUsed, 207_600n) // as in geth 1.17.8
})
