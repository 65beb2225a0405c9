/**
 * Draws blocks in which contracts are destroyed and created again, as is possible before Cancun. Execution must give
 * the delta that a comparison of the two states gives, whether on flat state, a local store, a witness or proofs.
 */
import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import test from 'node:test'
import { inspect } from 'node:util'
import { type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import { type AccountDiff, deltaFromDiffs } from '#ethereum/chain/delta/state-diff.ts'
import { EMPTY_TRIE_ROOT } from '#ethereum/chain/trie/trie-root.ts'
import { deriveBlock } from '#ethereum/evm/block/derive-block.ts'
import { executeBlock } from '#ethereum/evm/block/execute-block.ts'
import { deriveByProofs } from '#ethereum/evm/stateless/derive-by-proofs.ts'
import { code, deploying } from '#ethereum/evm/testing/bytecode.ts'
import type { MapState } from '#ethereum/evm/testing/map-state.ts'
import { fullWitness, sealBlock } from '#ethereum/evm/testing/witness.ts'
import {
  address,
  createWorld,
  nextBlock,
  type World,
  type WorldTransaction,
} from '#ethereum/evm/testing/world.ts'
import { AssertionFailed } from '#base/lib/assert.ts'
import { bigintTo, concatBytes, fromHex, toHex } from '#base/lib/bytes.ts'
import { createPrng, type Prng } from '#base/lib/prng.ts'
import { LocalProver } from '#master/execute/local-prover.ts'
import { compareEntries, END_KEY, FIRST_KEY, NO_SLOT } from '#store/base-state/entries.ts'
import { addCodes, addRange, resetSyncedState } from '#store/base-state/synced-state.ts'
import { openStore } from '#store/open-store.ts'
import { encodeAccount } from '#store/rows/rows.ts'
import type { Store } from '#store/store.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { sized } from '#test/support/size.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'

const SENDER = address(1)
const FACTORY = address(2)
const ZERO = new Uint8Array(32)
/** Destroys itself if it has no input, and otherwise stores its second word in the slot of its first. */
const MORTAL = code(
  'CALLDATASIZE 6 JUMPI CALLER SELFDESTRUCT JUMPDEST 32 CALLDATALOAD 0 CALLDATALOAD SSTORE STOP',
)
const INITS = [0, 1].map((n) => concatBytes(deploying(MORTAL), Uint8Array.of(n)))
const CONTRACTS = INITS.map((init) =>
  keccak256(concatBytes(Uint8Array.of(0xff), FACTORY, ZERO, keccak256(init))).slice(12),
)

test('before Cancun, every way of executing a block gives the delta of the two states', () => {
  const seen = { cleared: 0, hashed: 0 }
  for (let seed = 0; seed < sized(4, 100); seed++) {
    const prng = createPrng(seed)
    const factory = code('CALLDATASIZE 0 0 CALLDATACOPY 0 CALLDATASIZE 0 0 CREATE2 STOP')
    let world = createWorld({ 1: { balance: 10n ** 19n }, 2: { code: factory } }, 'shanghai')
    const fromGenesis = genesisStore(world)
    const full = new LocalProver(fromGenesis, stored)
    const store = syncedStore(world)
    const prover = new LocalProver(store, stored)
    const following = syncedStore(world)
    const unapplied: Frame[] = []
    for (let nonce = 0; nonce < 150; nonce += 5) {
      const transactions = [0, 1, 2, 3, 4].map((i) => ({ from: SENDER, nonce: nonce + i, ...drawCall(prng) }))
      const unsealed = nextBlock(world, transactions)
      const before = copyOf(world.view)
      const executed = executeBlock(unsealed, world.rules, world.view)
      const witness = fullWitness(world.header, world.view)
      const block = sealBlock(unsealed, world)
      const expected = deltaFromDiffs(diffsOf(before, world.view))
      assert.deepEqual(executed.kind === 'executed' && executed.delta, expected.delta, `seed ${seed}`)
      const proof = prover.prove(block, world.rules, refOf(world.header))
      assert.ok('frame' in proof && !proof.isFlatStateWrong, `seed ${seed}`)
      // An attached store that has applied the earlier blocks no longer knows their keys.
      const hashed = new LocalProver(following, stored).prove(block, world.rules, refOf(world.header))
      assert.ok(
        'frame' in hashed && !hashed.isFlatStateWrong,
        `seed ${seed}: ${inspect(hashed, { depth: 0 })}`,
      )
      following.commit((writer) => writer.apply(hashed.frame))
      for (const derived of [
        proof,
        hashed,
        deriveBlock(block, world.rules, witness),
        deriveByProofs(block, world.rules, witness),
      ]) {
        assert.ok('frame' in derived, `seed ${seed}`)
        const { delta, before: replaced } = derived.frame
        // A trie has only the hashes of the slots that a recreated contract has lost.
        const completed = { preimages: expected.delta.preimages, ...delta }
        assert.deepEqual([completed, replaced], [expected.delta, expected.before], `seed ${seed}`)
        if (delta.preimages === undefined) seen.hashed++
      }
      // A store from genesis knows every key, whether it has applied the last blocks or not.
      const exact = full.prove(block, world.rules, refOf(world.header))
      assert.ok('frame' in exact && !exact.isFlatStateWrong, `seed ${seed}`)
      assert.deepEqual(exact.frame.delta, expected.delta, `seed ${seed}`)
      unapplied.push(exact.frame)
      if (nonce % 15 === 0)
        for (const frame of unapplied.splice(0)) fromGenesis.commit((writer) => writer.apply(frame))
      seen.cleared += expected.delta.cleared.length
      world = { ...world, header: block.header }
    }
  }
  assert.ok(seen.cleared > 0 && seen.hashed > 0)
})

test('a bug in the prover costs one block, whereas a failed read restarts the store', () => {
  const obstacleAfter = (error: Error) => {
    const view = (): never => {
      throw error
    }
    return new LocalProver({ view }, stored).check(refOf(createWorld({}, 'shanghai').header))
  }
  const reason = 'internal error, please report it: x'
  assert.deepEqual(obstacleAfter(new AssertionFailed('x')), { obstacle: 'block', reason })
  assert.equal(obstacleAfter(new Error('EIO'))?.obstacle, 'error')
})

function drawCall(prng: Prng): Pick<WorldTransaction, 'to' | 'data' | 'value'> {
  const i = prng.between(0, 1)
  const to = CONTRACTS[i] as Uint8Array
  const word = (): Uint8Array => bigintTo(BigInt(prng.between(0, 2)), 32)
  const write = { to, data: concatBytes(word(), word()), value: BigInt(prng.chance(0.2)) }
  return prng.pick([{ to: FACTORY, data: INITS[i] as Uint8Array }, { to }, write, write])
}

type Contents = Pick<MapState, 'accounts' | 'slots'>

function copyOf({ accounts, slots }: Contents): Contents {
  return structuredClone({ accounts, slots })
}

function diffsOf(before: Contents, after: MapState): AccountDiff[] {
  return [...new Set([...before.accounts.keys(), ...after.accounts.keys()])].map((who) => {
    const leafIn = ({ accounts, slots }: Contents) => {
      const account = accounts.get(who)
      const storageRoot = slots.get(who)?.size ? ZERO : fromHex(EMPTY_TRIE_ROOT)
      return (
        account && {
          ...account,
          nonce: bigintTo(account.nonce, 8),
          balance: bigintTo(account.balance, 32),
          storageRoot,
        }
      )
    }
    const old = before.slots.get(who)
    const now = after.slots.get(who)
    const slots = [...new Set([...(old?.keys() ?? []), ...(now?.keys() ?? [])])].map((key) => ({
      hash: keccak256(fromHex(key)),
      key: fromHex(key),
      before: old?.get(key) ?? ZERO,
      after: now?.get(key) ?? ZERO,
    }))
    const newCode = after.codes.get(toHex(leafIn(after)?.codeHash ?? ZERO))
    const key = { hash: keccak256(fromHex(who)), address: fromHex(who) }
    return { ...key, before: leafIn(before), after: leafIn(after), code: newCode, slots }
  })
}

function genesisStore({ header, config, view }: World): Store {
  const store = openStore(memoryKeyValue(), { compress: stored, trie: true, holds: 'state' })
  const codes = [...view.codes].map(([hash, bytes]) => ({ hash: fromHex(hash), code: bytes }))
  const identity = { ...createChainBuilder().identity, genesisHash: header.hash, chainId: config.chainId }
  store.initialise(identity, { header, config, ...view.contents(), codes })
  return store
}

/** Creates an attached store that has copied the state of a world without storage, and has built its trie. */
function syncedStore({ header, view }: World): Store {
  const copy = memoryKeyValue()
  const entries = view.contents().accounts.map(({ address: who, after }) => {
    const { nonce, balance, codeHash } = after ?? assert.fail()
    const value = encodeAccount(bigintTo(nonce, 8), bigintTo(balance, 32), codeHash)
    return { account: keccak256(who), slot: NO_SLOT, value }
  })
  resetSyncedState(copy, refOf(header))
  addCodes(copy, [...view.codes.values()])
  const range = { from: FIRST_KEY, to: END_KEY, entries: entries.sort(compareEntries) }
  addRange(copy, range, { readAt: refOf(header), secondsLeft: 0 })
  const store = openStore(memoryKeyValue(), { compress: stored, copy, trie: true })
  store.initialise(createChainBuilder().identity, { header, hashesBelow: new Uint8Array(0) })
  while (store.buildTrie(1_000).kind === 'building');
  return store
}
