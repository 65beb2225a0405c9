import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { createEvm } from '#ethereum/revm/evm.ts'
import type { EvmEnvironment, EvmLog, EvmOutcome } from '#ethereum/revm/evm-values.ts'
import type { EnteredFrame, ExitedFrame, RunWatcher } from '#ethereum/revm/run-watcher.ts'
import { overrideState } from '#ethereum/evm/call/overrides.ts'
import { environmentOf } from '#ethereum/evm/environment.ts'
import { code } from '#ethereum/evm/testing/bytecode.ts'
import { address, createWorld } from '#ethereum/evm/testing/world.ts'
import { bigintFrom, bigintTo, fromHex, fromUtf8, toHex } from '#base/lib/bytes.ts'
import { watchAccess } from './access-list.ts'
import { watchTransfers } from './transfers.ts'

const ETHER = 10n ** 18n
const hexOf = (n: number) => toHex(address(n)).slice(2)
const call = (n: number, wei: number) => `0 0 0 0 ${wei} 0x${hexOf(n)} GAS CALL POP`

const world = createWorld({
  1: { balance: ETHER },
  // A log, then 5 wei to account 9, and another log.
  2: { balance: 100n, code: code(`0 0 LOG0 ${call(9, 5)} 0 0 LOG0`) },
  // The same transfer in a frame that reverts.
  3: { balance: 100n, code: code(`${call(9, 5)} 0 0 REVERT`) },
  4: { balance: 100n, code: code(`${call(3, 1)} ${call(2, 2)}`) },
  5: { balance: 7n, code: code(`0x${hexOf(9)} SELFDESTRUCT`) },
  6: { code: code(`7 SLOAD POP 0x${hexOf(9)} BALANCE POP 0 0 REVERT`), storage: { 7: 1n } },
  7: { code: code(`1 3 SSTORE ${call(6, 0)}`) },
  // What the identity precompile (4) returns for 32 bytes.
  8: { code: code('0x2a 0 MSTORE 32 32 32 0 4 GAS STATICCALL POP 32 32 RETURN') },
})
const environment = environmentOf(world.header, world.rules, 'call')
const evm = createEvm()

const messageTo = (n: number) => ({
  type: 0,
  from: address(1),
  to: address(n),
  gas: 1_000_000n,
  gasPrice: 0n,
  value: 3n,
  nonce: 0n,
  data: new Uint8Array(0),
})
function run(n: number, watcher?: RunWatcher, rules: EvmEnvironment = environment): EvmOutcome {
  evm.bind(world.view, rules)
  return evm.call(messageTo(n), watcher)
}
const formatLog = ({ address: from, topics, data }: EvmLog): string =>
  topics.length === 0
    ? `log of ${bigintFrom(from.subarray(16))}`
    : `${bigintFrom(data)} wei to ${bigintFrom((topics[2] as Uint8Array).subarray(28))}`

function transfersOf(n: number): string[] {
  const watcher = watchTransfers()
  assert.equal(run(n, watcher).kind, 'success')
  return watcher.logs.map(formatLog)
}

test('watchTransfers interleaves transfers with logs and drops those of reverted frames', () => {
  assert.deepEqual(transfersOf(2), ['3 wei to 2', 'log of 2', '5 wei to 9', 'log of 2'])
  assert.deepEqual(transfersOf(4), ['3 wei to 4', '2 wei to 2', 'log of 2', '5 wei to 9', 'log of 2'])
  assert.deepEqual(transfersOf(5), ['3 wei to 5', '10 wei to 9'])
})

test('watchAccess lists the keys that instructions reference, even in reverted frames', () => {
  const sender = toHex(address(1))
  const watcher = watchAccess([], new Set([sender, toHex(address(7))]))
  run(7, watcher)
  assert.deepEqual(
    watcher.list().map((item) => [toHex(item.address), item.storageKeys.map(bigintFrom)]),
    [
      [toHex(address(6)), [7n]],
      [toHex(address(7)), [3n]],
      [toHex(address(9)), []],
    ],
  )
})

test('a watcher receives frames in order, each with its outcome', () => {
  const events: string[] = []
  const frames = {
    enter: ({ opcode, value }: EnteredFrame) => void events.push(`${opcode.toString(16)} ${value}`),
    exit: ({ kind }: ExitedFrame) => void events.push(kind),
  }
  run(4, { frames })
  const inner = ['f1 5', 'success']
  const failed = ['f1 1', 'f1 5', 'success', 'revert']
  assert.deepEqual(events, [
    'f1 3',
    ...(failed as string[]),
    'f1 2',
    ...(inner as string[]),
    'success',
    'success',
  ])
})

test('a throwing watcher aborts the run without affecting the next one', () => {
  const full = new Error('enough')
  const frames = {
    enter() {
      throw full
    },
    exit() {},
  }
  assert.throws(() => run(4, { frames }), full)
  assert.equal(run(4).kind, 'success')
})

test('a watched transaction keeps its changes in the block session', () => {
  evm.bind(world.view, environment)
  evm.begin()
  const watcher = watchTransfers()
  for (let i = 0; i < 2; i++) evm.transact(messageTo(9), i === 0 ? undefined : watcher)
  assert.equal(watcher.logs.length, 1)
  const changed = evm.finish().accounts.find((account) => bigintFrom(account.address.subarray(16)) === 9n)
  assert.equal(changed && bigintFrom(changed.balance), 6n)
})

test('a moved precompile runs at its new address, and its old address runs ordinary code', () => {
  const identity = fromHex(`0x${'4'.padStart(40, '0')}`)
  const outputOf = (n: number | undefined, rules: EvmEnvironment): bigint => {
    evm.bind(world.view, rules)
    const message = { ...messageTo(0), to: n === undefined ? identity : address(n) }
    const outcome = evm.call({ ...message, value: 0n, data: bigintTo(42n, 32) })
    return outcome.kind === 'success' && outcome.output.length > 0 ? bigintFrom(outcome.output) : 0n
  }
  const moved = overrideState(
    world.view,
    new Map([[toHex(identity), { movePrecompileTo: address(77) }]]),
    environment,
  )
  assert.ok('view' in moved)
  const rules = { ...environment, precompiles: moved.precompiles }
  assert.deepEqual([outputOf(8, environment), outputOf(undefined, environment)], [42n, 42n])
  assert.deepEqual([outputOf(8, rules), outputOf(undefined, rules), outputOf(77, rules)], [0n, 0n, 42n])
  assert.deepEqual([outputOf(8, environment), outputOf(77, environment)], [42n, 0n])
})

test('steps are reported as JSON, and one that halts has an error but no cost or storage', () => {
  let text = ''
  const steps = {
    hasStack: true,
    hasMemory: false,
    hasStorage: true,
    hasReturnData: false,
    textBytesMax: 0,
    text: (piece: Uint8Array) => void (text += fromUtf8(piece)),
  }
  evm.bind(world.view, environment)
  const outcome = evm.call({ ...messageTo(7), gas: 21_000n + 10_000n }, { steps })
  assert.equal(outcome.kind, 'halt')
  const parsedSteps = JSON.parse(`[${text}]`) as readonly Record<string, unknown>[]
  assert.deepEqual(parsedSteps[0], { pc: 0, op: 'PUSH1', gas: 10_000, gasCost: 3, depth: 1, stack: [] })
  assert.deepEqual(parsedSteps.at(-1), {
    pc: 4,
    op: 'SSTORE',
    gas: 9_994,
    gasCost: 0,
    depth: 1,
    error: 'out of gas',
    stack: ['0x1', '0x3'],
  })
})

test('a creation by an account at the maximum nonce fails without consuming its gas', () => {
  const { view } = createWorld({ 1: { balance: ETHER } })
  const account = view.accounts.get(toHex(address(1))) ?? assert.fail()
  view.accounts.set(toHex(address(1)), { ...account, nonce: 2n ** 64n - 1n })
  const left: unknown[] = []
  evm.bind(view, environment)
  const frames = { enter() {}, exit: ({ reason, gasUsed }: ExitedFrame) => void left.push(reason, gasUsed) }
  const outcome = evm.call({ ...messageTo(1), to: undefined }, { frames })
  assert.ok(outcome.kind === 'halt')
  assert.deepEqual(
    [outcome.reason, outcome.gasUsed, ...left],
    ['NonceOverflow', 53_000n, 'NonceOverflow', 0n],
  )
})
