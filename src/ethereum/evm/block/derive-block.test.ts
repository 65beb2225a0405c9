import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import type { Block, Frame } from '#ethereum/chain/block/frame.ts'
import type { Difference } from '#ethereum/chain/block/verify-block.ts'
import type { Witness } from '#ethereum/chain/block/witness.ts'
import { valuesBefore } from '#ethereum/chain/delta/values-before.ts'
import { headerFromFields } from '#ethereum/chain/header/header-rlp.ts'
import type { Fork, Rules } from '#ethereum/chain/fork/rules.ts'
import { dropInstances } from '#ethereum/revm/evm.ts'
import { bigintFrom, concatBytes } from '#base/lib/bytes.ts'
import { code, deploying } from '#ethereum/evm/testing/bytecode.ts'
import { sealBlock, fullWitness } from '#ethereum/evm/testing/witness.ts'
import { address, createWorld, nextBlock, type World } from '#ethereum/evm/testing/world.ts'
import { deriveBlock } from './derive-block.ts'
import { executeBlock } from './execute-block.ts'

const ETHER = 10n ** 18n
/** Stores its second word in the slot of its first. */
const STORE = code('32 CALLDATALOAD 0 CALLDATALOAD SSTORE STOP')
/** Stores the hash of the block three below its own. */
const REMEMBER = code('3 NUMBER SUB BLOCKHASH 1 SSTORE STOP')
const data = (slot: number, value: number): Uint8Array =>
  concatBytes(new Uint8Array(31), Uint8Array.of(slot), new Uint8Array(31), Uint8Array.of(value))

/** A block that changes, adds and removes slots and accounts, on a state of 40 accounts. */
function scene(fork: Fork = 'osaka'): { block: Block; witness: Witness; world: World; rules: Rules } {
  const others = Array.from({ length: 36 }, (_, i) => [100 + i, { balance: BigInt(i + 1) }])
  const world = createWorld(
    {
      1: { balance: ETHER },
      2: { code: STORE, storage: { 1: 1n, 2: 2n, 3: 3n, 4: 4n } },
      3: { code: REMEMBER },
      ...Object.fromEntries(others),
    },
    fork,
  )
  const first = sealBlock(
    nextBlock(world, [{ from: address(1), nonce: 0, to: address(9), value: 1n }]),
    world,
  )
  const { header } = sealBlock(nextBlock({ ...world, header: first.header }, []), world)
  const witness = fullWitness(header, world.view)
  const to = address(2)
  const block = nextBlock({ ...world, header }, [
    { from: address(1), nonce: 1, to, data: data(1, 7) },
    { from: address(1), nonce: 2, to, data: data(2, 0) },
    { from: address(1), nonce: 3, to, data: data(5, 5) },
    { from: address(1), nonce: 4, to: address(3) },
    { from: address(1), nonce: 5, data: deploying(STORE) },
    { from: address(1), nonce: 6, to: address(777), value: 5n },
  ])
  return {
    block,
    witness: { ...witness, headers: [...witness.headers, first.header.rlp] },
    world,
    rules: world.rules,
  }
}

function proven(outcome: ReturnType<typeof deriveBlock>): Frame {
  if ('difference' in outcome) assert.fail(JSON.stringify(outcome.difference))
  return outcome.frame
}
function differenceOf(outcome: ReturnType<typeof deriveBlock>): Difference {
  return 'difference' in outcome ? outcome.difference : assert.fail('the block was proven')
}

test('deriveBlock verifies a block from a witness alone and returns the replaced values', () => {
  const { block, witness, world, rules } = scene()
  const whole = executeBlock(block, rules, world.view)
  if (whole.kind === 'rejected') assert.fail(whole.reason)
  const before = valuesBefore(whole.delta, world.view)
  const frame = proven(deriveBlock(sealBlock(block, world), rules, witness))
  assert.deepEqual(frame.deltaHash, whole.deltaHash)
  assert.deepEqual(frame.before, before)
  assert.ok(whole.delta.slots.count >= 4)
  const values = Array.from({ length: 4 }, (_, i) =>
    bigintFrom(before.slotValues.subarray(32 * i, 32 * i + 32)),
  )
  assert.ok(values.some((value) => value > 0n))
  assert.deepEqual([frame.level, frame.source], ['root', 'witness'])
})

test('deriveBlock fails on altered or missing witness entries and ignores extra ones', () => {
  const { block: unsealed, witness: whole, world, rules } = scene()
  const block = sealBlock(unsealed, world)
  const parts = ['state', 'codes', 'headers'] as const
  const derive = (witness: Witness): ReturnType<typeof deriveBlock> => {
    dropInstances() // the EVM caches code that it has run
    return deriveBlock(block, rules, witness)
  }
  const without = (witness: Witness, part: keyof Witness, i: number): Witness => ({
    ...witness,
    [part]: witness[part].toSpliced(i, 1),
  })
  // Minimize the witness: keep an entry only if the block cannot be verified without it.
  let witness = whole
  for (const part of parts)
    for (let i = witness[part].length - 1; i >= 0; i--) {
      const less = without(witness, part, i)
      if ('frame' in derive(less)) witness = less
    }
  const frame = proven(derive(witness))
  assert.ok(witness.state.length > 10 && witness.state.length < whole.state.length)
  assert.deepEqual([witness.codes.length, witness.headers.length], [2, 2])
  for (const part of parts)
    for (const [i, bytes] of witness[part].entries()) {
      const missing = differenceOf(derive(without(witness, part, i)))
      assert.equal(missing.field, 'witness')
      assert.match(missing.expected, /^the .* 0x|^the hash of block 0/)
      const altered = bytes.with(i % bytes.length, (bytes[i % bytes.length] as number) ^ 1)
      const outcome = derive({ ...witness, [part]: witness[part].with(i, altered) })
      assert.deepEqual(differenceOf(outcome), missing)
      const more = { ...witness, [part]: [altered, ...witness[part], altered] }
      assert.deepEqual(proven(derive(more)), frame)
    }
})

test('deriveBlock rejects a wrong header field and names the field', () => {
  const { block: unsealed, witness, world, rules } = scene()
  const block = sealBlock(unsealed, world)
  const changed = (fields: object): Block => ({
    ...block,
    header: headerFromFields({ ...block.header, ...fields }),
  })
  for (const field of ['stateRoot', 'receiptsRoot', 'transactionsRoot', 'requestsHash'])
    assert.equal(
      differenceOf(deriveBlock(changed({ [field]: new Uint8Array(32) }), rules, witness)).field,
      field,
    )
  for (const fields of [{ gasUsed: 1n }, { number: 5 }])
    assert.equal(differenceOf(deriveBlock(changed(fields), rules, witness)).field, Object.keys(fields)[0])
})

test('touching an empty account clears its storage, also on a witness', () => {
  for (const fork of ['shanghai', 'osaka'] as const) {
    const world = createWorld({ 1: { balance: ETHER }, 77: { storage: { 1: 1n } } }, fork)
    const witness = fullWitness(world.header, world.view)
    const block = nextBlock(world, [{ from: address(1), nonce: 0, to: address(77) }])
    const executed = executeBlock(block, world.rules, world.view)
    assert.deepEqual(executed.kind === 'executed' && executed.delta.preimages?.cleared, address(77), fork)
    assert.partialDeepStrictEqual(deriveBlock(sealBlock(block, world), world.rules, witness), {
      frame: { delta: { cleared: keccak256(address(77)) } },
    })
  }
})
