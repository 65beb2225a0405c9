/** Tests stateless execution of a block that destroys a contract and creates its account again, as before Cancun. */
import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { valuesBefore } from '#ethereum/chain/delta/values-before.ts'
import { KeySet } from '#ethereum/chain/proof/state-keys.ts'
import { deriveByProofs } from '#ethereum/evm/stateless/derive-by-proofs.ts'
import { code } from '#ethereum/evm/testing/bytecode.ts'
import { fullWitness, proofNodes, sealBlock } from '#ethereum/evm/testing/witness.ts'
import { address, createWorld, nextBlock } from '#ethereum/evm/testing/world.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { bigintTo, concatBytes, type Hex, toHex } from '#base/lib/bytes.ts'
import { deriveBlock } from './derive-block.ts'
import { executeBlock } from './execute-block.ts'

const SENDER = address(1)
const FACTORY = address(2)
/** Stores its value in the slots from 1 to that value, and deploys `CALLER SELFDESTRUCT`. */
const INIT = code(
  'CALLVALUE JUMPDEST DUP1 CALLVALUE SWAP1 SSTORE 1 SWAP1 SUB DUP1 1 JUMPI 0x33ff 0 MSTORE 2 30 RETURN',
)
const CONTRACT = keccak256(
  concatBytes(Uint8Array.of(0xff), FACTORY, new Uint8Array(32), keccak256(INIT)),
).slice(12)
const OLD_SLOTS = 4
const deploy = (slots: number) => ({ to: FACTORY, data: INIT, value: BigInt(slots), gas: 1_000_000n })

const CASES = [
  { name: 'a transfer', call: { to: CONTRACT, value: 1n }, changed: OLD_SLOTS, hasPreimages: false },
  { name: 'CREATE2 with fewer slots', call: deploy(2), changed: OLD_SLOTS, hasPreimages: false },
  { name: 'CREATE2 with the same slots', call: deploy(OLD_SLOTS), changed: 0, hasPreimages: true },
  { name: 'CREATE2 with more slots', call: deploy(6), changed: 6, hasPreimages: true },
]

for (const derive of [deriveBlock, deriveByProofs])
  for (const { name, call, changed, hasPreimages } of CASES) {
    test(`${derive.name} lists the changed slots of an account that is recreated by ${name}`, () => {
      const { block, rules, witness, expected } = recreate(call)
      const derived = derive(block, rules, witness)
      assert.ok('frame' in derived)
      const { delta, deltaHash, before } = derived.frame
      assert.deepEqual({ deltaHash, before }, expected)
      assert.deepEqual([delta.slots.count, delta.preimages !== undefined], [changed, hasPreimages])
    })

    test(`${derive.name} needs all old slots of an account that is recreated by ${name}`, () => {
      const { block, rules, witness, nodesWithOneSlot } = recreate(call)
      const derived = derive(block, rules, { ...witness, state: nodesWithOneSlot })
      assert.ok('difference' in derived)
      assert.match(derived.difference.computed, /requires all of its storage/)
    })
  }

/** Builds a block that destroys the contract and then makes `call`, along with its results on a full state. */
function recreate(call: (typeof CASES)[number]['call']) {
  const factory = code('CALLDATASIZE 0 0 CALLDATACOPY 0 CALLDATASIZE 0 CALLVALUE CREATE2 STOP')
  const world = createWorld({ 1: { balance: 10n ** 19n }, 2: { code: factory } }, 'shanghai')
  const { rules, view } = world
  const { header } = sealBlock(nextBlock(world, [{ from: SENDER, nonce: 0, ...deploy(OLD_SLOTS) }]), world)
  const unsealed = nextBlock({ ...world, header }, [
    { from: SENDER, nonce: 1, to: CONTRACT },
    { from: SENDER, nonce: 2, ...call },
  ])
  const executed = executeBlock(unsealed, rules, view)
  assert.ok(executed.kind === 'executed')
  const expected = { deltaHash: executed.deltaHash, before: valuesBefore(executed.delta, view) }
  const keys = new KeySet()
  for (const account of view.accounts.keys()) keys.add(account as Hex, [toHex(bigintTo(1n, 32))])
  const witness = fullWitness(header, view)
  const nodesWithOneSlot = proofNodes(view, keys)
  return { block: sealBlock(unsealed, world), rules, witness, nodesWithOneSlot, expected }
}
