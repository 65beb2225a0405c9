import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import '#test/support/wasm.ts'
import { blockFromRlp } from '#ethereum/chain/block/block-rlp.ts'
import { accountAt, slotAt } from '#ethereum/chain/delta/delta-builder.ts'
import type { Delta } from '#ethereum/chain/delta/delta.ts'
import { parseGenesis } from '#ethereum/chain/fork/genesis-file.ts'
import { decodeRlpAt } from '#ethereum/chain/codec/rlp.ts'
import { stateRoot } from '#ethereum/chain/block/roots.ts'
import { isActive } from '#ethereum/chain/fork/rules.ts'
import { recoverSender } from '#ethereum/chain/transaction/sender.ts'
import { makeDelta } from '#ethereum/chain/delta/delta-builder.ts'
import { NO_ROWS, stagedRows, updateStateTrie } from '#ethereum/chain/trie/state-trie.ts'
import { executionDifference } from '#ethereum/chain/block/verify-block.ts'
import { toHex } from '#base/lib/bytes.ts'
import { needs, testData } from '#test/support/prerequisites.ts'
import { executeBlock } from './execute-block.ts'
import { MapState } from '#ethereum/evm/testing/map-state.ts'

test(
  'executeBlock reproduces the gas, receipts, bloom, requests and state root of every conformance chain block',
  needs('execution-apis'),
  () => {
    const dir = testData('execution-apis')
    const genesis = parseGenesis(readFileSync(join(dir, 'genesis.json'), 'utf8'))
    const state = MapState.fromGenesis(genesis)
    const trie = stagedRows(NO_ROWS)
    updateStateTrie(
      trie,
      makeDelta({
        accounts: [...genesis.accounts],
        slots: [...genesis.slots],
        codes: [...genesis.codes],
        cleared: [],
      }),
    )
    const file = readFileSync(join(dir, 'chain.rlp'))
    let executed = 0
    for (let at = 0; at < file.length;) {
      const { item, end } = decodeRlpAt(file, at)
      at = end
      const read = blockFromRlp(item)
      const block = {
        ...read,
        senders: read.transactions.map((t) => recoverSender(t) ?? assert.fail('a sender')),
      }
      const { header } = block
      const rules = genesis.config.rulesAt(header.number, header.timestamp)
      if (!isActive(rules, 'byzantium')) assert.equal(executeBlock(block, rules, state).kind, 'rejected')
      const outcome = executeBlock(block, rules, state, { trie })
      assert.equal(outcome.kind, 'executed', outcome.kind === 'rejected' ? outcome.reason : '')
      if (outcome.kind !== 'executed') return
      executed++
      assert.equal(executionDifference(block, outcome), undefined, `block ${header.number}`)
      assert.equal(outcome.gasUsed, header.gasUsed)
      assertNet(outcome.delta, state)
      state.applyDelta(outcome.delta)
      state.hashes.set(header.number, header.hash)
      const { accounts, slots } = state.contents()
      assert.equal(toHex(stateRoot(accounts, slots)), toHex(header.stateRoot), `block ${header.number}`)
      const root = updateStateTrie(trie, outcome.delta)
      assert.equal(toHex(root), toHex(header.stateRoot), `the trie after block ${header.number}`)
    }
    assert.equal(executed, 54)
  },
)

/** Asserts that every entry of the delta differs from the previous state. */
function assertNet(delta: Delta, before: MapState): void {
  for (let i = 0; i < delta.accounts.count; i++) {
    const { address, after } = accountAt(delta, i)
    assert.notDeepEqual(before.accounts.get(toHex(address)), after, `${toHex(address)} has changed`)
  }
  const value = new Uint8Array(32)
  for (let i = 0; i < delta.slots.count; i++) {
    const slot = slotAt(delta, i)
    before.slot(slot.address, slot.key, value)
    assert.notDeepEqual(value, slot.value, `${toHex(slot.address)} ${toHex(slot.key)} has changed`)
  }
}
