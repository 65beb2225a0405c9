/**
 * Tests the bor rules that no recorded block with state covers. The expected values are calculated by hand.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { testBothBuilds } from '#test/support/evm-builds.ts'
import { parseGenesis } from '#ethereum/chain/fork/genesis-file.ts'
import { borConfig } from '#ethereum/chain/testing/other-configs.ts'
import type { Log } from '#ethereum/chain/transaction/receipt.ts'
import { bigintFrom, bigintTo, fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import { executeBlock } from './block/execute-block.ts'
import { MapState } from './testing/map-state.ts'
import { address, nextBlock } from './testing/world.ts'
import type { Transaction } from '#ethereum/chain/transaction/transaction.ts'
import { decodeTransaction } from '#ethereum/chain/transaction/transaction-rlp.ts'
import { encodeRlp } from '#ethereum/chain/codec/rlp.ts'

const [USER, CONTRACT, PRODUCER, BURNT] = [1, 2, 3, 4].map((n) => toHex(address(n))) as [Hex, Hex, Hex, Hex]
/** The contract's slot 0x77 holds 1. */
const storage = { [toHex(bigintTo(0x77n, 32))]: toHex(bigintTo(1n, 32)) }
const FUNDS = 10n ** 18n
const BASE_FEE = 7n
const TIP = 2n

/** Block 1, in which the user sends 100 wei to a contract with this code. */
function execute(code: string, bor: object = {}, last: readonly Transaction[] = []) {
  const config = borConfig(137, { coinbase: { 0: PRODUCER }, burntContract: { 0: BURNT }, ...bor })
  const alloc = { [USER]: { balance: String(FUNDS) }, [CONTRACT]: { code: `0x${code}`, storage } }
  const genesis = parseGenesis(
    JSON.stringify({ config, alloc, difficulty: 21, gasLimit: 45e6, baseFeePerGas: String(BASE_FEE) }),
  )
  const view = MapState.fromGenesis(genesis)
  const rules = genesis.config.rulesAt(1, 0)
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
  const word = new Uint8Array(32)
  view.slot(fromHex(CONTRACT), new Uint8Array(32), word)
  return {
    receipts: executed.receipts,
    view,
    gas,
    outcome,
    logs: logs.map(wordsOf),
    stored: bigintFrom(word) || undefined,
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

testBothBuilds('Chicago reprices storage, and the refunds for it (PIP-88)', () => {
  const load = '607754'
  const store = (value: number) => `600${value}607755`
  const cases: [name: string, code: string, before: number, after: number][] = [
    ['cold SLOAD', load, 2_100, 5_460],
    ['warm SLOAD', load + load, 2_100 + 100, 5_460 + 100],
    ['cold SSTORE of the same value', store(1), 2_100 + 100, 2_940 + 100],
    ['cold SSTORE to an empty slot', '6001607855', 2_100 + 20_000, 2_940 + 20_000],
    ['cold SSTORE of another value', store(2), 5_000, 5_000],
    ['warm SSTORE of another value', load + store(2), 2_100 + 2_900, 5_460 + 2_060],
    ['clearing a slot', store(0), 5_000 - 4_800, 5_000 - 3_960],
    ['undoing that', store(0) + store(2), 5_000 + 100, 5_000 + 100],
    ['restoring a value', store(2) + store(1), 5_000 + 100 - 2_800, 5_000 + 100 - 1_960],
    ['a cold account', '607731', 2_600, 2_600],
  ]
  for (const [name, code, ...expected] of cases) {
    const pushes = 3 * (code.match(/60../g)?.length ?? 0)
    const gas = [2, 1].map((chicagoBlock) => Number(execute(code, { chicagoBlock }).gas) - 21_000 - pushes)
    assert.deepEqual(gas, expected, name)
  }
})

testBothBuilds('Chicago reprices BN254, BLAKE2 F and BLS12-381, and no other precompile (PIP-88)', () => {
  // Zeros are the point at infinity. The fourth byte is the number of BLAKE2 rounds.
  const cases: [address: number, inputBytes: number, before: number, after: number][] = [
    [0x01, 128, 3_000, 3_000],
    [0x02, 32, 72, 72],
    [0x03, 32, 720, 720],
    [0x04, 32, 18, 18],
    [0x05, 96, 500, 500],
    [0x06, 128, 150, 540],
    [0x07, 96, 6_000, 12_600],
    [0x08, 0, 45_000, 67_500],
    [0x08, 2 * 192, 113_000, 169_500],
    [0x09, 213, 12, 264],
    [0x0b, 256, 375, 1_050],
    [0x0c, 160, 12_000, 73_200],
    [0x0c, 2 * 160, 22_776, 138_933], // a discount of 0.949
    [0x0d, 512, 600, 1_620],
    [0x0e, 288, 22_500, 144_000],
    [0x0e, 3 * 288, 62_302, 398_736], // 0.923
    [0x0f, 384, 70_300, 203_870],
    [0x0f, 2 * 384, 102_900, 298_410],
    [0x10, 64, 5_500, 15_400],
    [0x11, 128, 23_800, 66_640],
    [0x100, 160, 6_900, 6_900],
  ]
  const push = (value: number) => `62${value.toString(16).padStart(6, '0')}`
  for (const [address, bytes, ...prices] of cases)
    for (const [i, price] of prices.entries()) {
      const call = (gas: number) =>
        execute(
          `${address === 9 ? '600c600353' : ''}5f5f${push(bytes)}5f${push(address)}${push(gas)}fa5f55`,
          {
            chicagoBlock: 2 - i,
          },
        )
      const exact = call(price)
      const short = call(price - 1)
      const ample = call(price + 1_000)
      assert.deepEqual(
        [exact.stored, short.stored, ample.gas],
        [1n, undefined, exact.gas],
        `${address}: ${price}`,
      )
    }
})

/**
 * Runs `code` for the user's transaction, and then for the events of a state sync.
 *
 * @returns the topics that the events log
 */
function syncTopics(code: string, bor: object, ids = [1, 2]): bigint[] {
  const events = ids.map((id) => [Uint8Array.of(id), address(9), new Uint8Array(0), new Uint8Array(32)])
  const sync = decodeTransaction(Uint8Array.of(0x7f, ...encodeRlp(events)))
  const { receipts } = execute(code, { stateReceiverContract: CONTRACT, ...bor }, [sync])
  return receipts[1]?.logs.flatMap(({ topics }) => topics.map(bigintFrom)) ?? []
}

const LOG_TOP = '5f5fa1'
/** Code that logs the gas of `instruction`, and 2 more. The instruction must leave the stack empty. */
const logGasOf = (instruction: string) => `5a${instruction}5a9003${LOG_TOP}`
const beforeAndFromAustin = (code: string) => [2, 1].map((austinBlock) => syncTopics(code, { austinBlock }))

test('an event of a state sync inherits transient storage before Austin, and starts without from then on', () => {
  assert.deepEqual(beforeAndFromAustin(`5f5c600101805f5d${LOG_TOP}`), [
    [2n, 3n],
    [1n, 1n],
  ])
})

test('an event of a state sync inherits warm keys before Austin, and has those of a new transaction from then on', () => {
  const balanceOf = (account: string) => `73${account.slice(2).padStart(40, '0')}3150`
  const warm = 100n
  const cold = 2_600n
  const cases: [name: string, code: string, before: bigint, after: bigint][] = [
    ['a slot', '60775450', warm, 5_460n],
    ['an account', balanceOf('0xaa'), warm, cold],
    ['the sender of the last transaction', balanceOf(USER), warm, cold],
    ['the fee recipient', balanceOf(PRODUCER), warm, cold],
    ['the system address', balanceOf(`0x${'f'.repeat(39)}e`), warm, warm],
    ["the header's coinbase", balanceOf('0x0'), warm, warm],
    ['the receiver', balanceOf(CONTRACT), warm, warm],
    ['a precompile', balanceOf('0x100'), warm, warm],
    ['a precompile that was removed', balanceOf('0xa'), warm, cold],
  ]
  // PUSH, POP and GAS cost 7.
  for (const [name, code, ...gas] of cases)
    assert.deepEqual(
      beforeAndFromAustin(logGasOf(code)),
      gas.map((one) => [one + 7n, one + 7n]),
      name,
    )
})

test('the events of a state sync share the original values of slots, also from Austin on', () => {
  // Stores a counter. PUSH0 twice, PUSH1, ADD and GAS cost 12. The slot is not empty, and the second event finds it dirty.
  assert.deepEqual(beforeAndFromAustin(logGasOf('5f546001015f55')), [
    [100n + 2_060n + 12n, 100n + 100n + 12n],
    [5_460n + 2_060n + 12n, 5_460n + 100n + 12n],
  ])
})

test('a system call has 2^25 gas', () => {
  assert.deepEqual(syncTopics(`5a${LOG_TOP}`, {}), [2n ** 25n - 2n, 2n ** 25n - 2n])
})

test('an event that fails makes the present values of slots the original ones', () => {
  // Reverts if the event's id, the third byte of its record, is 2.
  const code = `6066355f1a60021415600f575f5ffd5b${logGasOf('5f546001015f55')}`
  assert.deepEqual(syncTopics(code, { austinBlock: 2 }, [1, 2, 3, 4]), [2_172n, 2_172n, 212n])
})
