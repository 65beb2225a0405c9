/**
 * Tests invalid blocks that op-geth would never produce. Valid blocks are covered by `npm run test:chaos --
 * op-stack` and by recorded blocks.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import type { Block } from '#chain/block/frame.ts'
import { ETHEREUM } from '#chain/ethereum/rule-set.ts'
import { parseGenesis } from '#chain/fork/genesis-file.ts'
import { headerFromFields, type HeaderFields } from '#chain/header/header-rlp.ts'
import { DEPOSIT } from '#chain/op-stack/deposit.ts'
import { opConfig } from '#chain/testing/other-configs.ts'
import { decodeTransaction } from '#chain/transaction/transaction-rlp.ts'
import { toHex } from '#lib/bytes.ts'
import { deriveBlock } from './block/derive-block.ts'
import { MapState } from './testing/map-state.ts'
import { sealBlock, fullWitness } from './testing/witness.ts'
import { address, nextBlock } from './testing/world.ts'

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
