/**
 * Tests the bor rules that no recorded block with state covers. The expected values are calculated by hand.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { parseGenesis } from '#chain/fork/genesis-file.ts'
import { borConfig } from '#chain/testing/other-configs.ts'
import type { Log } from '#chain/transaction/receipt.ts'
import { bigintFrom, fromHex, type Hex, toHex } from '#lib/bytes.ts'
import { executeBlock } from './block/execute-block.ts'
import { MapState } from './testing/map-state.ts'
import { address, nextBlock } from './testing/world.ts'
import type { Transaction } from '#chain/transaction/transaction.ts'
import { decodeTransaction } from '#chain/transaction/transaction-rlp.ts'
import { encodeRlp } from '#chain/codec/rlp.ts'

const [USER, CONTRACT, PRODUCER, BURNT] = [1, 2, 3, 4].map((n) => toHex(address(n))) as [Hex, Hex, Hex, Hex]
const FUNDS = 10n ** 18n
const [BASE_FEE, TIP] = [7n, 2n]

/** Block 1, in which the user sends 100 wei to a contract with this code. */
function execute(code: string, bor: object = {}, last: readonly Transaction[] = []) {
  const config = borConfig(137, { coinbase: { 0: PRODUCER }, burntContract: { 0: BURNT }, ...bor })
  const alloc = { [USER]: { balance: String(FUNDS) }, [CONTRACT]: { code: `0x${code}` } }
  const genesis = parseGenesis(
    JSON.stringify({ config, alloc, difficulty: 21, gasLimit: 45e6, baseFeePerGas: String(BASE_FEE) }),
  )
  const [view, rules] = [MapState.fromGenesis(genesis), genesis.config.rulesAt(1, 0)]
  const block = nextBlock({ ...genesis, view, rules }, [
    { from: fromHex(USER), to: fromHex(CONTRACT), nonce: 0, value: 100n, gas: 30_000_000n },
  ])
  const transactions = block.transactions.map((one) => ({ ...one, maxPriorityFeePerGas: TIP }))
  const executed = executeBlock(
    { ...block, transactions: [...transactions, ...last], senders: [...block.senders, new Uint8Array(20)] },
    rules,
    view,
  )
  if (executed.kind === 'rejected') throw new Error(executed.reason)
  view.applyDelta(executed.delta)
  const { logs, outcome, cumulativeGasUsed: gas } = executed.receipts[0] ?? assert.fail()
  const [stored] = view.slots.get(CONTRACT)?.values() ?? []
  return {
    receipts: executed.receipts,
    view,
    gas,
    outcome,
    logs: logs.map(wordsOf),
    stored: stored && bigintFrom(stored),
  }
}

/** The amount, both balances before, both after. */
function wordsOf({ data }: Log): bigint[] {
  return [0, 1, 2, 3, 4].map((i) => bigintFrom(data.subarray(32 * i, 32 * i + 32)))
}

const feeLog = (gas: bigint) => [TIP * gas, FUNDS, 0n, FUNDS - TIP * gas, TIP * gas]

test('bor logs each unreverted transfer, logs the tip last, and credits the base fee to a recipient', () => {
  const send = (opcode: string, wei: string) => `5f5f5f5f60${wei}60aa5a${opcode}`
  // CALL with 5, with 0 and with too much; CALLCODE; CREATE with 3; CREATE with 4 whose code reverts.
  const { logs, gas, view } = execute(
    `${send('f1', '05')}${send('f1', '00')}${send('f1', 'ff')}${send('f2', '01')}5f5f6003f0625f5ffd5f526003601d6004f0`,
  )
  const prepaid = FUNDS - 30_000_000n * (BASE_FEE + TIP)
  assert.deepEqual(logs, [
    [100n, prepaid, 0n, prepaid - 100n, 100n],
    [5n, 100n, 0n, 95n, 5n],
    [3n, 95n, 0n, 92n, 3n],
    feeLog(gas),
  ])
  assert.deepEqual(
    [PRODUCER, BURNT].map((one) => view.accounts.get(one)?.balance),
    [TIP * gas, BASE_FEE * gas],
  )
})

test('a failed bor transaction emits only the fee log, and blob opcodes are invalid', () => {
  for (const code of ['5f5ffd', '5f49', '4a']) {
    const { outcome, logs, gas } = execute(code)
    assert.deepEqual({ outcome, logs }, { outcome: { status: 0 }, logs: [feeLog(gas)] })
  }
})

test('on bor, opcode 0x44 returns the difficulty, COINBASE the fee recipient, and CLZ activates with Lisovo', () => {
  assert.equal(execute('445f55').stored, 21n)
  assert.equal(execute('415f55').stored, BigInt(PRODUCER))
  assert.deepEqual(
    [1, 2].map((lisovoBlock) => execute('5f1e5f55', { lisovoBlock }).stored),
    [256n, undefined],
  )
})

test('bor adds, removes and reprices precompiles by fork', () => {
  const call = (to: string, bor: object) => execute(`5f5f5f5f61${to}61fffffa5f55`, bor)
  assert.equal(call('0100', {}).gas - call('0100', { lisovoBlock: 2 }).gas, 3_450n)
  assert.equal(
    call('0005', { lisovoBlock: 2 }).gas - call('0005', { lisovoBlock: 2, madhugiriBlock: 2 }).gas,
    300n,
  )
  // The point evaluation precompile rejects empty input, but an account without code accepts it.
  assert.deepEqual(
    [1, 2].map((lisovoProBlock) => call('000a', { lisovoProBlock }).stored),
    [1n, undefined],
  )
})

test('bor allows 32 KiB of contract code from Ahmedabad on', () => {
  const create = '646180005ff35f526005601b5ff03b5f55'
  assert.deepEqual(
    [1, 2].map((ahmedabadBlock) => execute(create, { ahmedabadBlock }).stored),
    [32_768n, undefined],
  )
})

test('blockAlloc replaces code after the transactions and preserves storage and balance', () => {
  const { view, stored } = execute('60075f55', {
    blockAlloc: { 1: { [CONTRACT]: { code: '0xfe', balance: '0x9' } } },
  })
  const { balance, codeHash } = view.accounts.get(CONTRACT) ?? assert.fail()
  assert.deepEqual([stored, balance, toHex(view.code(codeHash) ?? assert.fail())], [7n, 100n, '0xfe'])
})

test('the first block of a sprint is rejected before Madhugiri, because no receipt shows its system calls', () => {
  assert.throws(
    () => execute('00', { madhugiriBlock: 2, lisovoBlock: 2, sprint: { 0: 1 } }),
    /before bor.madhugiriBlock/,
  )
})

test('state sync calls share warm keys, transient storage and original values', () => {
  const events = [1, 2].map((id) => [Uint8Array.of(id), address(9), new Uint8Array(0), new Uint8Array(32)])
  const sync = decodeTransaction(Uint8Array.of(0x7f, ...encodeRlp(events)))
  // Raises a transient counter, stores it, and logs the gas of the SSTORE with 7 more, and the counter.
  const { receipts } = execute('5f5c600101805f5d5a815f555a90035f5fa2', { stateReceiverContract: CONTRACT }, [
    sync,
  ])
  assert.deepEqual(
    receipts[1]?.logs.map(({ topics }) => topics.map(bigintFrom)),
    [
      [2_907n, 2n],
      [107n, 3n],
    ],
  )
})
