/** Each condition of the guard, for calls, estimates and traces, beside nodes with several forks and prices. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { assemble, hexOf } from '#ethereum/evm/portable/assemble.ts'
import { fromHex, type Hex } from '#base/lib/bytes.ts'
import { dropInstances } from '#ethereum/revm/evm.ts'
import { RULE_SET } from '#ethereum/revm/evm-values.ts'
import { installNativeCode, nativeCode } from '#ethereum/revm/module.ts'
import { addressOf } from '#test/bench/workload/world.ts'
import { addon, NEEDS_ADDON } from '#test/support/evm-builds.ts'
import type { Served } from './members.ts'
import { type Accounts, type Call, type NodeOptions, startChain, word } from './virtual-chain.ts'

const TOKEN = addressOf('token')
const THROWER = addressOf('thrower')
const NOBODY = addressOf('nobody')
const WALLET = addressOf('wallet')
const PREDEPLOY: Hex = '0x4200000000000000000000000000000000000006'
/** It has code and nonce 0. */
const UNDEPLOYED = addressOf('undeployed')
const DEAD: Hex = `0x${hexOf(0xdead, 20)}`

const NATIVE: Hex = `0x${hexOf(0x64, 20)}`
const delegatingTo = (delegate: Hex) => ({ [NOBODY]: { code: `0xef0100${delegate.slice(2)}` } })

const returning = (text: string): string => `${text} 0 MSTORE 32 0 RETURN`
const calling = (to: string, { gas = 'GAS', value = 0, bytes = 0 } = {}): string =>
  `32 0 ${bytes} 0 ${value} ${to} ${gas} CALL`
const FEES = { from: WALLET, maxFeePerGas: '0xb2d05e00', maxPriorityFeePerGas: '0x1' }

interface Row {
  /** The code of the call's recipient. It returns what this leaves on the stack. */
  readonly text: string
  readonly fields?: Call
  readonly overrides?: object
  /** Why the call is forwarded. Without it, the call is served. */
  readonly reason?: Served
  /** The same for the estimate, if that differs. */
  readonly estimate?: Served | 'served'
}

const ROWS: readonly Row[] = [
  // Fields
  { text: '1 SLOAD GAS ADD' },
  { text: '1 SLOAD GAS ADD', fields: { from: WALLET, gas: '0x30000' } },
  { text: '5 1 SSTORE 5 2 SSTORE GAS', fields: { gas: '0xffffffffff' } },
  { text: 'GASPRICE BASEFEE ADD', fields: { value: '0x0', gasPrice: '0x0', accessList: [], nonce: null } },
  { text: 'COINBASE PREVRANDAO XOR', fields: { maxFeePerGas: '0x0', maxPriorityFeePerGas: '0x0', type: '0x2', chainId: '0x1' } },
  { text: 'CALLVALUE SELFBALANCE ADD', fields: { from: WALLET, value: '0x9', nonce: '0x63' } },
  { text: `${TOKEN} BALANCE GAS ADD`, fields: { accessList: [{ address: TOKEN, storageKeys: [word(1)] }] } },
  { text: '1', fields: { from: DEAD } },
  { text: '1', fields: { from: NOBODY, value: '0x1' }, reason: 'call_request' },
  { text: '1', fields: { chainId: '0x2' }, reason: 'call_request' },
  { text: '1', fields: { feeCurrency: TOKEN }, reason: 'call_request' },
  { text: '1', fields: { GAS: '0x30000' }, reason: 'call_request' },
  { text: '1', fields: { data: '0x01', input: '0x02' }, reason: 'call_request' },
  { text: '1', fields: { authorizationList: [] }, reason: 'call_request' },
  { text: '1', fields: { data: `0x${'01'.repeat(2_000)}` } },

  // Fees
  { text: `1 SLOAD SELFBALANCE ADD ${TOKEN} BALANCE ADD GAS ADD`, fields: FEES },
  { text: '1', fields: { from: WALLET, gasPrice: '0xb2d05e00' } },
  { text: 'GASPRICE', fields: FEES, reason: 'call_value' },
  { text: 'BASEFEE', fields: FEES, reason: 'call_value' },
  { text: 'ORIGIN BALANCE', fields: FEES, reason: 'call_value' },
  { text: `${PREDEPLOY} BALANCE`, fields: FEES, reason: 'call_value' },
  { text: '1', fields: { ...FEES, maxFeePerGas: '0x2540be400' }, reason: 'call_value', estimate: 'served' },
  { text: '1', fields: { ...FEES, maxFeePerGas: '0x12309ce54000' }, reason: 'call_value' },
  // The sender has one ether, and sends a third, 90 % and 99 % of it.
  { text: '1', fields: { ...FEES, gas: '0x30000', value: '0x4a03ce68d215555' } },
  { text: '1', fields: { ...FEES, gas: '0x30000', value: '0xc7d713b49da0000' } },
  { text: '1', fields: { ...FEES, gas: '0x30000', value: '0xdbd2fc137a30000' }, reason: 'call_value' },
  { text: '1', fields: { from: WALLET, value: '0xdbd2fc137a30000' } },
  { text: '1', fields: { ...FEES, maxFeePerGas: '0x1' }, reason: 'call_request' },
  { text: '1', fields: { ...FEES, maxPriorityFeePerGas: '0xffffffffff' }, reason: 'call_request' },
  { text: '1', fields: { ...FEES, gasPrice: '0xb2d05e00' }, reason: 'call_request' },

  // Overrides
  { text: `${calling(NOBODY)} 0 MLOAD ADD`, overrides: { [NOBODY]: { code: assemble(returning('9')) } } },
  { text: `${calling(TOKEN)} 0 MLOAD ADD`, overrides: { [TOKEN]: { nonce: '0x0', state: {}, balance: '0x1' } } },
  { text: `${calling(PREDEPLOY)} 0 MLOAD ADD`, overrides: { [PREDEPLOY]: { stateDiff: { [word(1)]: word(2) } } } },
  { text: `${calling(PREDEPLOY)} 0 MLOAD ADD`, overrides: { [PREDEPLOY]: { code: assemble(returning('9')) } } },
  { text: calling(UNDEPLOYED), overrides: { [UNDEPLOYED]: { nonce: '0x1' } }, reason: 'call_request' },
  { text: calling(UNDEPLOYED), overrides: { [UNDEPLOYED]: { code: '0x' } }, reason: 'call_request' },
  { text: '1', overrides: { [NATIVE]: { balance: '0x1' } }, reason: 'call_request' },
  { text: 'ORIGIN BALANCE', overrides: { [`0x${hexOf(0, 20)}`]: { balance: '0x1' } } },
  { text: '1', overrides: { [`0x${hexOf(1, 20)}`]: { movePrecompileToAddress: NOBODY } }, reason: 'call_request' },
  { text: '1', overrides: { [TOKEN]: { storage: {} } }, reason: 'call_request' },

  // Value and creations
  { text: `${calling(TOKEN, { value: 1 })} ${calling(NOBODY, { value: 1 })} GAS` },
  { text: calling(TOKEN, { value: 6 }) },
  { text: '0 0 1 CREATE', fields: { from: WALLET } },
  { text: '0 0 0 0 0 0 0 0 CREATE GAS CALL' },

  // Halts
  { text: 'INVALID', reason: 'call_halt' },
  { text: '0 0 REVERT' },
  { text: 'GAS 0 MSTORE 32 0 REVERT', estimate: 'call_gas' },
  { text: `${calling(TOKEN, { gas: '5' })} GAS` },
  { text: `${calling(THROWER, { gas: '9000' })} GAS` },
  { text: calling(THROWER), estimate: 'call_gas' },
  { text: '0x620100016000f3 0 MSTORE 7 25 0 CREATE', reason: 'call_halt' },
  { text: `1 0 MSTORE ${calling('6', { bytes: 128 })}`, reason: 'call_halt' },
  // The subcall lacks the gas to access a cold account, which may be warm at the node.
  { text: `CALLDATASIZE @inner JUMPI 0 0 1 0 0 ADDRESS 900 CALL 0 MSTORE 32 0 RETURN :inner ${calling('0x64')}`, reason: 'call_gas' },

  // Opcodes and sizes
  { text: '0 SELFDESTRUCT', reason: 'call_opcode' },
  { text: '.ef', reason: 'call_opcode' },
  { text: 'CALLDATASIZE 70 EQ @end JUMPI 0 0 CALLDATASIZE 1 ADD 0 0 ADDRESS GAS CALL :end 1', reason: 'call_size' },
  { text: calling('5', { bytes: 4_097 }), reason: 'call_size' },
  { text: '0x200001 0 RETURN', reason: 'call_size' },
  { text: `${calling('4', { bytes: 5_000 })} ${calling('5', { bytes: 96 })} GAS` },

  // Accounts
  { text: `${calling(NOBODY, { bytes: 36 })} ${NOBODY} EXTCODESIZE ${NOBODY} BALANCE GAS` },
  { text: `${PREDEPLOY} EXTCODESIZE ${calling(PREDEPLOY)} ${calling(UNDEPLOYED)} GAS` },
  { text: 'CALLER EXTCODESIZE GAS' },
  { text: '1', fields: { to: PREDEPLOY } },
  { text: '1', fields: { to: NOBODY } },
  { text: '1', fields: { to: NOBODY, data: '0x01' }, reason: 'call_no_code' },
  { text: calling('0x64'), reason: 'call_no_code' },
  { text: `${calling('0', { bytes: 36 })} ${calling(DEAD, { value: 1 })} ${calling(`0x${'ee'.repeat(20)}`)} 0 EXTCODESIZE GAS` },
  { text: '1', fields: { to: DEAD, from: WALLET, value: '0x1' } },
  { text: calling('COINBASE'), reason: 'call_no_code' },
  { text: '0x64 EXTCODESIZE', reason: 'call_no_code' },
  { text: '3 EXTCODEHASH', reason: 'call_no_code' },
  { text: '0x64 BALANCE', estimate: 'call_gas' },
  { text: '0x64 BALANCE GAS', reason: 'call_gas' },
  { text: `GAS ${UNDEPLOYED} EXTCODEHASH`, reason: 'call_gas' },
  { text: '1', fields: { to: undefined, from: WALLET, data: assemble(returning('GAS POP 1')) } },
] // biome-ignore format: one table

const programAt = (index: number): Hex => addressOf(`program ${index}`)
const ACCOUNTS: Accounts = {
  [TOKEN]: { source: returning('1 SLOAD') },
  [THROWER]: { source: 'INVALID' },
  [PREDEPLOY]: { source: returning('1 SLOAD') },
  [UNDEPLOYED]: { source: returning('1 SLOAD'), nonce: 0 },
  [WALLET]: { balance: 10n ** 18n },
  ...Object.fromEntries(ROWS.map(({ text }, i) => [programAt(i), { source: returning(text) }])),
}

const POLYGON = {
  ruleSet: RULE_SET.bor,
  baseFeeRecipient: undefined,
  storageGas: 'pip88',
  precompiles: [],
} as const
const NODES: Record<string, NodeOptions> = {
  Osaka: {},
  Cancun: { fork: 'cancun' },
  Amsterdam: { fork: 'amsterdam' },
  'other prices and another environment': {
    own: {
      chain: POLYGON,
      surcharges: [900, 0, 0, -5_000, 70],
      beneficiary: fromHex(addressOf('other')),
      number: 77,
    },
  },
}

for (const [build, native] of [
  ['WebAssembly', undefined],
  ['native', addon],
] as const)
  for (const [name, node] of Object.entries(NODES))
    test(
      `each condition of the guard forwards its calls, and the others equal a node with ${name} (${build})`,
      build === 'native' ? NEEDS_ADDON : {},
      async (t) => {
        const before = nativeCode()
        const use = (code: typeof before) => (dropInstances(), installNativeCode(code))
        use(native)
        t.after(() => use(before))

        const { send, truth, clock } = await startChain(t, ACCOUNTS, node)
        const wrong: string[] = []
        for (const [i, { text, fields, overrides, reason, estimate = reason ?? 'served' }] of ROWS.entries())
          for (const [method, expected] of [
            ['call', reason ?? 'served'],
            ['estimate', estimate],
          ] as const) {
            const call = JSON.parse(JSON.stringify({ to: programAt(i), ...fields }))
            const served = await send(call, { method, overrides })

            if (served !== (expected === 'served' ? truth(call, { method, overrides }) : expected))
              wrong.push(
                `${method} ${text} ${JSON.stringify({ fields, overrides })}: ${served}`.slice(0, 300),
              )
            await clock.advance(500) // refills the budget
          }
        assert.deepEqual(wrong, [])
      },
    )

const COPYING = addressOf('copying')
const READING = addressOf('reading')
const COUNTER = addressOf('counter')
/** Each repeats a step, which a tracer copies, as often as the first word of its input says. */
const COPIED = {
  inputs: `0 0 100000 0 0 ${TOKEN} GAS CALL POP`,
  outputs: `0 0 0 0 0 ${COPYING} GAS CALL POP`,
  logs: '100000 0 LOG0',
  preimages: 'DUP1 0 MSTORE 100000 0 KECCAK256 POP',
  'the slots of each frame': `0 0 0 0 0 ${READING} GAS CALL POP`,
}
const TRACED: Accounts = {
  ...ACCOUNTS,
  [COPYING]: { source: '100000 0 RETURN' },
  [READING]: { source: '1500 :loop DUP1 SLOAD POP 1 SWAP1 SUB DUP1 @loop JUMPI' },
  // It calls a native contract once it has been called before.
  [COUNTER]: { source: `2 SLOAD 1 2 SSTORE @again JUMPI STOP :again ${calling('0x64')}` },
  ...Object.fromEntries(
    Object.entries(COPIED).map(([name, step]) => [
      addressOf(name),
      { source: `0 CALLDATALOAD :loop ${step} 1 SWAP1 SUB DUP1 @loop JUMPI` },
    ]),
  ),
}

test('a trace may go to the node only if its calls are portable, and all that a tracer copies is small', async (t) => {
  const { send } = await startChain(t, TRACED)
  const trace = (calls: object) => send(calls, { method: 'trace' })

  for (const name of Object.keys(COPIED)) {
    assert.equal(await trace({ to: addressOf(name), data: word(3) }), 'call_trace', name)
    assert.equal(await trace({ to: addressOf(name), data: word(45) }), 'call_size', name)
  }
  const some = { to: addressOf('inputs'), data: word(25) }
  assert.equal(await trace([some, some]), 'call_size')

  assert.equal(await trace({ to: PREDEPLOY }), 'call_trace')
  assert.equal(await trace({ to: NATIVE }), 'call_no_code')
  assert.equal(await trace({ to: TOKEN, gas: '0xffffffffff' }), 'call_gas')
})

test('the account to which a callee delegates counts as inspected', async (t) => {
  const { send } = await startChain(t, ACCOUNTS)
  const callTo = (delegate: Hex, text: string) =>
    send(
      { to: TOKEN },
      { overrides: { ...delegatingTo(delegate), [TOKEN]: { code: assemble(returning(text)) } } },
    )
  // The subcall lacks the gas to access a cold delegate.
  const starved = `CALLDATASIZE @inner JUMPI ${NOBODY} BALANCE 0 0 1 0 0 ADDRESS 900 CALL 0 MSTORE 32 0 RETURN :inner ${calling(NOBODY)}`

  assert.match(await callTo(THROWER, `${calling(NOBODY, { gas: '9000' })} GAS`), /^0x/)
  assert.equal(await callTo(PREDEPLOY, calling(NOBODY)), word(1))
  assert.equal(await callTo(PREDEPLOY, `${calling(NOBODY)} GAS`), 'call_gas')
  assert.equal(await callTo(PREDEPLOY, starved), 'call_gas')
  assert.equal(await callTo(NATIVE, calling(NOBODY)), 'call_no_code')
})

test('each call of a traced list runs on the state that the earlier ones leave', async (t) => {
  const { send } = await startChain(t, TRACED)
  assert.equal(await send([{ to: COUNTER }, { to: PREDEPLOY }], { method: 'trace' }), 'call_trace')
  assert.equal(await send([{ to: COUNTER }, { to: COUNTER }], { method: 'trace' }), 'call_no_code')
})

test('without a gas cap, a trace that depends on its gas needs a limit, because a node may trace with less gas', async (t) => {
  const reading = addressOf('gas')
  const halting = addressOf('halting')
  const accounts = {
    ...ACCOUNTS,
    [reading]: { source: returning('GAS') },
    [halting]: { source: calling(THROWER, { gas: '9000' }) },
  }
  const { send } = await startChain(t, accounts, { gasCap: 2n ** 64n - 1n })
  const trace = (call: Call) => send(call, { method: 'trace' })

  assert.equal(await trace({ to: TOKEN }), 'call_trace')
  for (const to of [reading, halting])
    assert.deepEqual([await trace({ to }), await trace({ to, gas: '0x30000' })], ['call_gas', 'call_trace'])
})

/** Its subcall reads the balance of the address in its input, and has the gas for that only if the account is warm. */
const WARM_ONLY = addressOf('warm only')
const WARMTH: Accounts = {
  [WARM_ONLY]: {
    source: `CALLER ADDRESS EQ @inner JUMPI 0 CALLDATALOAD 0 MSTORE ${returning(calling('ADDRESS', { gas: '900', bytes: 32 }))}
      :inner 0 CALLDATALOAD BALANCE`,
  },
}

test('no call is served that has enough gas only because of a precompile which the node lacks', async (t) => {
  for (const number of [0x0a, 0x0b, 0x11, 0x100]) {
    const precompiles = [{ number, version: 'absent' }] as const
    const { send, truth } = await startChain(t, WARMTH, { own: { chain: { ...POLYGON, precompiles } } })

    const call = { to: WARM_ONLY, data: word(number) }
    assert.deepEqual([truth(call), await send(call)], [word(0), 'call_gas'])
  }
})

test("a block that borrows a profile does not take its header's coinbase to be warm", async (t) => {
  const { serve, truth, chain, addBlock } = await startChain(t, WARMTH, {
    own: { beneficiary: fromHex(addressOf('signer')) },
  })
  // Clique and Bor leave the coinbase in the header at zero.
  Object.assign(addBlock(), { beneficiary: new Uint8Array(20) })
  chain.change = () => new Promise(() => {})

  const call = { from: WALLET, to: WARM_ONLY, data: word(0) }
  assert.deepEqual([truth(call), serve(call)], [word(0), 'call_no_profile'])
})
