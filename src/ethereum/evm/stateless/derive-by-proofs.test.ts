import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import type { Block, Frame } from '#ethereum/chain/block/frame.ts'
import { headerFromFields } from '#ethereum/chain/header/header-rlp.ts'
import { KeySet, type StateKeys } from '#ethereum/chain/proof/state-keys.ts'
import { code } from '#ethereum/evm/testing/bytecode.ts'
import { proofNodes, sealBlock, fullWitness } from '#ethereum/evm/testing/witness.ts'
import { address, createWorld, nextBlock } from '#ethereum/evm/testing/world.ts'
import { dropInstances } from '#ethereum/revm/evm.ts'
import { bigintTo, type Hex, toHex } from '#base/lib/bytes.ts'
import { deriveBlock } from '#ethereum/evm/block/derive-block.ts'
import { deriveByProofs, type Proofs } from './derive-by-proofs.ts'

/** Stores its second word in the slot of its first. */
const STORE = code('32 CALLDATALOAD 0 CALLDATALOAD SSTORE STOP')
/** Follows two slot pointers from slot 1 and stores the value that it finds. */
const FOLLOW = code('1 SLOAD SLOAD SLOAD 9 SSTORE 3 NUMBER SUB BLOCKHASH 8 SSTORE STOP')
const SLOTS = 24

/** A block on a known state, and a node that proves single keys of the states before and after it. */
function scene(cleared: readonly number[]) {
  const storage = Object.fromEntries(Array.from({ length: SLOTS }, (_, i) => [i, 7n]))
  const others = Array.from({ length: 30 }, (_, i) => [100 + i, { balance: BigInt(i + 1) }])
  const world = createWorld({
    1: { balance: 10n ** 18n },
    2: { code: STORE, storage },
    3: { code: FOLLOW, storage: { 1: 2n, 2: 3n, 3: 5n } },
    ...Object.fromEntries(others),
  })
  const first = sealBlock(nextBlock(world, []), world)
  const parent = sealBlock(nextBlock({ ...world, header: first.header }, []), world).header
  const witness = { ...fullWitness(parent, world.view), headers: [parent.rlp, first.header.rlp] }
  const before = (keys: StateKeys): Uint8Array[] => proofNodes(old, keys)
  const old = createWorld({}).view
  for (const name of ['accounts', 'slots', 'codes'] as const)
    for (const [key, value] of world.view[name])
      (old[name] as Map<string, unknown>).set(key, value instanceof Map ? new Map(value) : value)
  const calls = cleared.map((slot, i) => ({
    from: address(1),
    nonce: i,
    to: address(2),
    data: Uint8Array.of(...bigintTo(BigInt(slot), 32), ...new Uint8Array(32)),
  }))
  const last = { from: address(1), nonce: cleared.length, to: address(3) }
  const block = sealBlock(nextBlock({ ...world, header: parent }, [...calls, last]), world)
  const after = (keys: StateKeys): Uint8Array[] => proofNodes(world.view, keys)
  return { block, rules: world.rules, witness, parent, first: first.header, before, after, codes: old.codes }
}

/** Fetches proofs in rounds until nothing is missing. */
function byRounds({ block, rules, parent, first, before, after, codes }: ReturnType<typeof scene>) {
  dropInstances() // the EVM caches code that it has run
  let proofs: Proofs = { state: [], codes: [], headers: [parent.rlp] }
  for (let rounds = 1; ; rounds++) {
    assert.ok(rounds < 12, 'each round finds what the next one needs')
    const outcome = deriveByProofs(block, rules, structuredClone(proofs))
    if (!('missing' in outcome)) return { outcome, rounds, proofs }
    const { keys, codes: owners, removed, blockHash } = structuredClone(outcome.missing)
    proofs = {
      state: [...proofs.state, ...before(keys)],
      codes: owners.length > 0 ? [...codes.values()] : proofs.codes,
      headers: blockHash === undefined ? proofs.headers : [parent.rlp, first.rlp],
      ...(removed.size > 0 && { after: after(removed) }),
    }
  }
}

function frameIn(outcome: { frame: Frame } | { difference: unknown } | { missing: unknown }): Frame {
  return 'frame' in outcome ? outcome.frame : assert.fail(JSON.stringify(outcome))
}

test('deriveByProofs verifies a block in rounds, from proofs of the keys that each run reports', () => {
  const all = scene([4, 5, 6])
  const { outcome, rounds } = byRounds(all)
  const whole = frameIn(deriveBlock(all.block, all.rules, all.witness))
  assert.deepEqual(frameIn(outcome), { ...whole, source: 'proofs' })
  assert.ok(rounds > 4, 'one read leads to the next')
})

test('deriveByProofs takes the sibling of a deleted slot from its post-state proof', () => {
  let needed = 0
  for (let slot = 0; slot < SLOTS; slot++) {
    const { outcome, proofs } = byRounds(scene([slot]))
    frameIn(outcome)
    if (proofs.after !== undefined) needed++
  }
  assert.ok(needed > 3 && needed < SLOTS, `${needed} of ${SLOTS}`)
  frameIn(byRounds(scene(Array.from({ length: SLOTS - 1 }, (_, i) => i))).outcome)
})

test('deriveByProofs rejects an invalid block and names the field, even if leaves were deleted', () => {
  for (const fields of [{ stateRoot: new Uint8Array(32) }, { receiptsRoot: new Uint8Array(32) }]) {
    const whole = scene([1, 2, 3])
    const header = headerFromFields({ ...whole.block.header, ...fields })
    const block: Block = { ...whole.block, header }
    const { outcome } = byRounds({ ...whole, block })
    assert.equal('difference' in outcome && outcome.difference.field, Object.keys(fields)[0])
  }
})

test('deriveByProofs reports each account once, with all its missing slots', () => {
  const { block, rules, parent } = scene([1])
  const outcome = deriveByProofs(block, rules, { state: [], codes: [], headers: [parent.rlp] })
  assert.ok('missing' in outcome)
  const named: [Hex, number][] = [...outcome.missing.keys].map(([who, slots]) => [who, slots.size])
  assert.ok(named.some(([who]) => who === toHex(address(1))))
  assert.equal(outcome.missing.removed.size, 0)
  assert.ok(outcome.missing.keys instanceof KeySet)
})
