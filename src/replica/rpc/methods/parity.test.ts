import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import type { TouchedAccount } from '#ethereum/revm/run-watcher.ts'
import { changesOfTouched } from '#ethereum/evm/trace/touched-changes.ts'
import { createCallRunner } from '#ethereum/evm/call/call.ts'
import { code } from '#ethereum/evm/testing/bytecode.ts'
import { address, createWorld } from '#ethereum/evm/testing/world.ts'
import { unpaced } from '#base/lib/pace.ts'
import { EMPTY_CODE_HASH, type StateView } from '#ethereum/chain/state-view.ts'
import { bigintTo, fromHex, toHex } from '#base/lib/bytes.ts'
import { SPEC } from '#ethereum/revm/evm-values.ts'
import { JsonBytes } from '#ethereum/rpc/encode/json-bytes.ts'
import { createTraceBudget } from '#replica/rpc/view/trace-output.ts'
import { createReplayTracer, stateDiff } from '#replica/rpc/tracers/parity-tracer.ts'

const values = (balance: bigint, nonce = 0n) => ({
  balance,
  nonce,
  codeHash: fromHex(EMPTY_CODE_HASH),
  code: new Uint8Array(0),
})
const touched = (
  n: bigint,
  more: Pick<TouchedAccount, 'before' | 'after'> & Partial<TouchedAccount>,
): TouchedAccount => ({
  address: bigintTo(n, 20),
  isNamed: false,
  isReached: true,
  isCreated: false,
  isDestructed: false,
  isDeployed: false,
  slots: [],
  ...more,
})
const nameOf = (n: number): string => `0x${String(n).padStart(40, '0')}`

test('stateDiff marks only a contract at an address without ether as new, and no account as deleted', () => {
  const accounts = [
    touched(1n, { before: values(0n), after: values(5n) }),
    touched(2n, { before: values(7n, 1n), after: values(0n), atDeletion: values(0n, 1n) }),
    touched(3n, { before: values(0n), after: values(0n, 1n), isDeployed: true }),
    touched(4n, { before: values(7n), after: values(7n, 1n), isDeployed: true }),
    touched(5n, { before: values(7n), after: values(7n) }),
    touched(6n, { before: values(0n), after: values(0n), atDeletion: values(0n, 1n), isDeployed: true }),
  ]
  const changed = (from: string, to: string) => ({ '*': { from, to } })
  assert.deepEqual(stateDiff(accounts), {
    [nameOf(1)]: { balance: changed('0x0', '0x5'), code: '=', nonce: '=', storage: {} },
    [nameOf(2)]: { balance: changed('0x7', '0x0'), code: '=', nonce: '=', storage: {} },
    [nameOf(3)]: { balance: { '+': '0x0' }, code: { '+': '0x' }, nonce: { '+': '0x1' }, storage: {} },
    [nameOf(4)]: { balance: '=', code: changed('0x', '0x'), nonce: changed('0x0', '0x1'), storage: {} },
  })
  assert.equal(changesOfTouched(accounts).accounts.length, 4)
})

test('return data and touched accounts count towards the trace size limit', () => {
  const parts = { traced: { gas: 0n, spec: SPEC.osaka }, out: new JsonBytes() }
  const ended = {
    gasUsed: 0n,
    settlement: { regular: 0n, state: 0n, refund: 0n },
    isFailed: false,
    output: new Uint8Array(100),
  }
  assert.throws(
    () =>
      createReplayTracer({ format: 'reth', types: [] }, { ...parts, budget: createTraceBudget(199) }).write(
        ended,
      ),
    /response too large/,
  )
  const { watcher } = createReplayTracer(
    { format: 'reth', types: ['stateDiff'] },
    { ...parts, budget: createTraceBudget(1_000) },
  )
  const account = touched(1n, { before: values(0n), after: values(5n) })
  assert.throws(() => watcher.touched?.account(account), /response too large/)
})

test('a stateDiff reports missing code that the call itself did not need', () => {
  const { view: whole, header, rules } = createWorld({ 3: { code: code('1 2 3') } })
  const view: StateView = {
    account: (who, out) => whole.account(who, out),
    slot: (who, slot, out) => whole.slot(who, slot, out),
    blockHash: (number, out) => whole.blockHash(number, out),
    code: () => undefined,
  }
  const deps = { traced: { gas: 0n, spec: SPEC.osaka }, out: new JsonBytes(), budget: createTraceBudget() }
  const { watcher } = createReplayTracer({ format: 'reth', types: ['stateDiff'] }, deps)
  const context = { view, header, rules, gasMax: 100_000n, pace: unpaced, watcher }
  assert.equal(
    createCallRunner().call({ from: address(1), input: code(`${toHex(address(3))} BALANCE`) }, context).kind,
    'missing',
  )
})
