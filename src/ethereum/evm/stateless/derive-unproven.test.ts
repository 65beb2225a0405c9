import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { ACCOUNT_BYTES } from '#ethereum/chain/state-view.ts'
import { dropInstances } from '#ethereum/revm/evm.ts'
import { executeBlock } from '#ethereum/evm/block/execute-block.ts'
import { code } from '#ethereum/evm/testing/bytecode.ts'
import { sealBlock } from '#ethereum/evm/testing/witness.ts'
import { address, createWorld, nextBlock } from '#ethereum/evm/testing/world.ts'
import { fromHex, type Hex } from '#base/lib/bytes.ts'
import { deriveUnproven, type UnprovenState } from './derive-unproven.ts'

/** Adds the value of each call to slot 1, and remembers a block's hash. */
const COUNT = code('1 SLOAD CALLVALUE ADD 1 SSTORE 2 NUMBER SUB BLOCKHASH 2 SSTORE STOP')

test('deriveUnproven executes a block on reported values, requesting more until none is missing', () => {
  dropInstances() // the EVM caches code that it has run
  const world = createWorld({ 1: { balance: 10n ** 18n }, 2: { code: COUNT, storage: { 1: 7n } } })
  const first = sealBlock(nextBlock(world, []), world)
  const unsealed = nextBlock({ ...world, header: first.header }, [
    { from: address(1), nonce: 0, to: address(2), value: 5n },
  ])
  const whole = executeBlock(unsealed, world.rules, world.view)
  assert.ok(whole.kind === 'executed')
  const before = createWorld({ 1: { balance: 10n ** 18n }, 2: { code: COUNT, storage: { 1: 7n } } }).view
  const block = sealBlock(unsealed, world)

  let reported: UnprovenState = { accounts: new Map(), slots: new Map(), codes: [], blockHashes: new Map() }
  for (let round = 1; ; round++) {
    assert.ok(round < 9)
    const outcome = deriveUnproven(block, world.rules, structuredClone(reported))
    if ('difference' in outcome) assert.fail(JSON.stringify(outcome.difference))
    if ('frame' in outcome) {
      const { frame } = outcome
      assert.deepEqual(frame.deltaHash, whole.deltaHash)
      assert.deepEqual([frame.level, frame.source], ['receipts', 'trace'])
      return
    }
    const accounts = new Map(reported.accounts)
    const slots = new Map<Hex, Map<Hex, Uint8Array>>()
    for (const [who, wanted] of outcome.missing.keys) {
      const account = new Uint8Array(ACCOUNT_BYTES)
      accounts.set(who, before.account(fromHex(who), account) > 0 ? account : undefined)
      const words = new Map(reported.slots.get(who))
      for (const slot of wanted) {
        const word = new Uint8Array(32)
        before.slot(fromHex(who), fromHex(slot), word)
        words.set(slot, word)
      }
      slots.set(who, words)
    }
    const { blockHash } = outcome.missing
    reported = {
      accounts,
      slots: new Map([...reported.slots, ...slots]),
      codes: [...before.codes.values()],
      blockHashes: new Map(blockHash === undefined ? reported.blockHashes : [[blockHash, world.header.hash]]),
    }
  }
})
