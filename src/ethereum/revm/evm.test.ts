import assert from 'node:assert/strict'
import test from 'node:test'
import { addon, NEEDS_ADDON, testBothBuilds, withNewInstances } from '#test/support/evm-builds.ts'
import { environmentOf } from '#ethereum/evm/environment.ts'
import { code, returning } from '#ethereum/evm/testing/bytecode.ts'
import { address, createWorld } from '#ethereum/evm/testing/world.ts'
import { bigintFrom, bigintTo, compareBytes, concatBytes, toHex } from '#base/lib/bytes.ts'
import { faultCode } from '#base/lib/fault.ts'
import { complete, type Steps } from '#base/lib/steps.ts'
import { watchAccess } from '#ethereum/evm/trace/access-list.ts'
import { createEvm, dropInstances, type Evm } from './evm.ts'
import type { BlockChange, BlockChanges, EvmOutcome, HostState } from './evm-values.ts'
import { NativeInstance } from './native-instance.ts'

const LOOP = code('JUMPDEST 0 JUMP')
/** Calls SHA-256 with 32 KB for ever. */
const PRECOMPILE_LOOP = code('JUMPDEST 0 0 32768 0 2 GAS STATICCALL POP 0 JUMP')

const world = createWorld({
  1: { balance: 10n ** 18n },
  2: { code: returning('7 SLOAD'), storage: { 7: 42n } },
  3: { code: LOOP },
  4: { code: PRECOMPILE_LOOP },
  5: { code: returning('32769 0 BLOCKHASH POP') },
})
const environment = environmentOf(world.header, world.rules, 'call')

function callTo(n: number) {
  return {
    type: 0,
    from: address(1),
    to: address(n),
    gas: 10_000_000n,
    gasPrice: 0n,
    value: 0n,
    nonce: 0n,
    data: new Uint8Array(0),
  }
}
/** The world's state, with some of its reads replaced. */
function stateWith(replaced: Partial<HostState>): HostState {
  return {
    account: (a, out) => world.view.account(a, out),
    slot: (a, slot, out) => world.view.slot(a, slot, out),
    code: (hash) => world.view.code(hash),
    blockHash: (number, out) => world.view.blockHash(number, out),
    ...replaced,
  }
}
function outputOf(outcome: EvmOutcome): bigint {
  assert.equal(outcome.kind, 'success')
  return outcome.kind === 'success' ? bigintFrom(outcome.output) : -1n
}

testBothBuilds(
  'an exception in a state read aborts the run, is rethrown and leaves the instance usable',
  () => {
    const evm = createEvm()
    const broken = new Error('the disk is gone')
    const failing = stateWith({
      slot() {
        throw broken
      },
    })
    evm.bind(failing, environment)
    assert.throws(() => evm.call(callTo(2)), broken)
    evm.bind(world.view, environment)
    assert.equal(outputOf(evm.call(callTo(2))), 42n)
  },
)

testBothBuilds('a run aborted by failing reads does not affect the next run', () => {
  const evm = createEvm()
  const over = new Error('its time is over')
  let isOver = false
  const failing = stateWith({
    account(a, out) {
      if (isOver) throw over
      return world.view.account(a, out)
    },
    slot() {
      isOver = true
      throw over
    },
  })
  evm.bind(failing, environment)
  assert.throws(() => evm.call(callTo(2)), over)
  evm.bind(world.view, environment)
  assert.equal(outputOf(evm.call(callTo(2))), 42n)
})

testBothBuilds('a missing state key aborts the run and is reported in the outcome', () => {
  let evm = createEvm()
  const slot = `0x${'07'.padStart(64, '0')}`
  for (const [replaced, key] of [
    [{ slot: () => -1 }, { kind: 'slot', address: toHex(address(2)), slot }],
    [{ account: () => -1 }, { kind: 'account', address: toHex(address(1)) }],
    [{ code: () => undefined }, { kind: 'code' }],
  ] as const) {
    // A new instance, because an instance caches code by its hash.
    evm = createEvm()
    evm.bind(stateWith(replaced), environment)
    const outcome = evm.call(callTo(2))
    assert.equal(outcome.kind, 'missing')
    if (outcome.kind === 'missing') assert.deepEqual({ ...outcome.keys[0], ...key }, outcome.keys[0])
  }
  evm.bind(world.view, environment)
  assert.equal(outputOf(evm.call(callTo(2))), 42n)
})

testBothBuilds('a trap throws a Fault, and the next run uses a new instance', () => {
  const evm = createEvm()
  const absurd = { length: 0xffff_fff0 } as Uint8Array
  evm.bind(stateWith({ code: () => absurd }), environment)
  assert.throws(
    () => evm.call(callTo(2)),
    (error) => faultCode(error) === 'wasm/trap',
  )
  evm.bind(world.view, environment)
  assert.equal(outputOf(evm.call(callTo(2))), 42n)
})

testBothBuilds('a precompile that exhausts the memory is a trap, and the next run succeeds', () => {
  const evm = createEvm()
  const { view, header, rules } = createWorld({}, 'cancun')
  evm.bind(view, environmentOf(header, rules, 'call'))
  const modexp = (exponentBytes: bigint) => {
    const data = concatBytes(...[1n, exponentBytes, 1n].map((length) => bigintTo(length, 32)))
    return evm.call({ ...callTo(0), to: bigintTo(5n, 20), gas: 1n << 50n, data })
  }
  assert.throws(
    () => modexp(1n << 40n),
    (error) => faultCode(error) === 'wasm/trap',
  )
  assert.equal(modexp(1n).kind, 'success')
})

test('an allocation above the limit of a native instance is a trap, wherever it happens', NEEDS_ADDON, () => {
  const native = addon ?? assert.fail()
  const { view } = createWorld({ 2: { code: returning('7 SLOAD') }, 6: { code: SUMMING } })
  const failures = new Set<string>()
  for (let bytesMax = 0, isEnough = false; !isEnough; bytesMax = Math.ceil(bytesMax * 1.05) + 100)
    withNewInstances(
      { ...native, newEvm: (imports) => new NativeInstance(native, imports, bytesMax) },
      () => {
        const evm = createEvm()
        try {
          evm.bind(view, environment)
          evm.begin()
          assert.equal(evm.transact({ ...callTo(6), gas: 16_000_000n }).kind, 'success')
          evm.finish()
          isEnough = true
        } catch (error) {
          assert.equal(faultCode(error), 'wasm/trap')
          failures.add(/cannot allocate (\d+) bytes/.exec(String(error))?.[1] ?? assert.fail(String(error)))
        }
      },
    )
  assert.ok(failures.size > 5)
})

testBothBuilds('the changes of a session are sorted, and so do not depend on the seed of a hash map', () => {
  const evm = createEvm()
  const numbers = Array.from({ length: 20 }, (_, i) => 120 - i)
  const { view } = createWorld({ 2: { code: code(numbers.map((n) => `1 ${n} SSTORE`).join(' ')) } })
  evm.bind(view, environment)
  evm.begin()
  evm.transact(callTo(2))
  evm.credit(numbers.map((n) => ({ address: address(n), wei: 1n })))
  const changes = evm.finish()
  assert.deepEqual(changes.accounts, byAddress(changes))
  const keys = changes.accounts.flatMap(({ slots }) => slots.map(({ key }) => Number(bigintFrom(key))))
  assert.deepEqual(keys, numbers.toReversed())
})

testBothBuilds('a throwing pace callback aborts an infinite loop or a precompile loop with its error', () => {
  const evm = createEvm()
  const over = new Error('time is over')
  for (const [n, looksMax] of [
    [3, 3],
    [4, 3],
  ] as const) {
    let looks = 0
    evm.bind(world.view, environment, () => {
      if (++looks === looksMax) throw over
    })
    assert.throws(() => evm.call({ ...callTo(n), gas: 1n << 40n }), over)
    assert.equal(looks, looksMax)
  }
  evm.bind(world.view, environment)
  assert.equal(outputOf(evm.call(callTo(2))), 42n)
})

testBothBuilds('re-entering the EVM from a state read fails an assertion', () => {
  const evm = createEvm()
  evm.bind(stateWith({ slot: () => (evm.call(callTo(1)), 0) }), environment)
  assert.throws(() => evm.call(callTo(2)), /must not re-enter the instance/)
})

testBothBuilds('code that does not fit in the cache is analysed again instead of rejected', () => {
  const many = createWorld(
    Object.fromEntries(
      Array.from({ length: 40 }, (_, i) => [100 + i, { code: returning(`${i} .5b`.repeat(1)) }]),
    ),
  )
  const evm = createEvm()
  evm.bind(many.view, environment)
  for (let round = 0; round < 2; round++)
    for (let i = 0; i < 40; i++) assert.equal(outputOf(evm.call(callTo(100 + i))), BigInt(i))
})

testBothBuilds('drop frees memory until the next run, but not while a session is open', () => {
  const evm = createEvm()
  evm.bind(world.view, environment)
  const before = outputOf(evm.call(callTo(2)))
  dropInstances()
  assert.equal(outputOf(evm.call(callTo(2))), before)
  evm.begin()
  dropInstances()
  assert.doesNotThrow(() => evm.finish())
})

testBothBuilds('runs without code leak no memory, as calls or in a session', () => {
  const evm = createEvm()
  evm.bind(world.view, environment)
  evm.begin()
  const usedBytes = () => process.memoryUsage().external + evm.nativeBytes()
  const before = usedBytes()
  for (let i = 0; i < 2_000; i++) {
    evm.call(callTo(9))
    evm.transact(callTo(9))
  }
  assert.ok(usedBytes() - before < 16 * 1024 * 1024)
})

testBothBuilds(
  'a session is isolated from the previous one, whether finished, abandoned or left open',
  () => {
    const { view, header, rules } = createWorld({
      1: { balance: 10n ** 18n },
      2: { code: returning('7 SLOAD 1 ADD DUP1 7 SSTORE') },
      3: { code: returning('8 BLOCKHASH') },
      4: { code: returning('GAS 1 BALANCE POP GAS SWAP1 SUB') }, // shows whether a precompile is warm
    })
    const inBlock = { ...environmentOf(header, rules, 'call'), number: 9 }
    const session = (evm: Evm, hashByte: number) => {
      const state: HostState = {
        account: (a, out) => view.account(a, out),
        slot: (a, slot, out) => view.slot(a, slot, out),
        code: (hash) => view.code(hash),
        blockHash(_, out) {
          out.fill(hashByte)
          return 1
        },
      }
      evm.bind(state, inBlock)
      evm.begin()
      const system = evm.systemCall(address(4), new Uint8Array(0))
      return [system, evm.transact(callTo(2)), evm.transact(callTo(3))].map(outputOf)
    }
    const fresh = createEvm()
    const expected = { outputs: session(fresh, 2), changes: fresh.finish() }
    assert.deepEqual(expected.outputs.slice(1), [1n, bigintFrom(new Uint8Array(32).fill(2))])
    for (const end of ['finish', 'abandon', undefined] as const) {
      const evm = createEvm()
      session(evm, 1)
      if (end !== undefined) evm[end]()
      assert.deepEqual(session(evm, 2), expected.outputs, end)
      assert.deepEqual(byAddress(evm.finish()), byAddress(expected.changes), end)
    }
  },
)

testBothBuilds('credit sums amounts per account and reports a missing account', () => {
  const evm = createEvm()
  evm.bind(world.view, environment)
  evm.begin()
  const credits = [9, 1, 9].map((n, i) => ({ address: address(n), wei: 10n ** BigInt(i) }))
  assert.equal(evm.credit(credits), 'done')
  const balances = byAddress(evm.finish()).map(({ balance }) => bigintFrom(balance))
  assert.deepEqual(balances, [10n ** 18n + 10n, 101n])
  evm.bind(stateWith({ account: () => -1 }), environment)
  evm.begin()
  const keys = [{ kind: 'account', address: toHex(address(1)) }]
  assert.deepEqual(evm.credit(credits), { kind: 'missing', keys })
})

function byAddress({ accounts }: BlockChanges): BlockChange[] {
  return accounts.toSorted((a, b) => compareBytes(a.address, b.address))
}

testBothBuilds('a halt without a frame does not report the frame of an earlier run', () => {
  const { view, header, rules } = createWorld({ 2: { code: code('1 0xffffffffffffffff MSTORE') } })
  const starved = { ...callTo(2), to: bigintTo(1n, 20), gas: 21_100n } // ecrecover costs 3,000
  for (const run of ['call', 'transact'] as const) {
    const evm = createEvm()
    evm.bind(view, environmentOf(header, rules, 'call'))
    evm.begin()
    const alone = evm[run](starved)
    assert.deepEqual([alone.kind, evm[run](callTo(2)).kind], ['halt', 'halt'])
    assert.deepEqual(evm[run](starved), alone, run)
    evm[run](callTo(2))
    evm.begin()
    assert.deepEqual(evm[run](starved), alone, `${run}, in the next session`)
  }
})

/** Loops 500 times over memory, storage, a subcall and a precompile, and returns a sum that includes the block number. */
const SUMMING = code(`500 JUMPDEST
  DUP1 SLOAD 0 MLOAD ADD NUMBER ADD 0 MSTORE DUP1 DUP1 SSTORE
  32 32 0 0 ${toHex(address(2))} GAS STATICCALL POP 32 64 2048 0 2 GAS STATICCALL POP
  1 SWAP1 SUB DUP1 3 JUMPI 96 0 RETURN`)

testBothBuilds(
  'suspended calls on different states and blocks interleave with the outcomes of uninterrupted ones',
  () => {
    const evm = createEvm()
    const transaction = { ...callTo(6), gas: 16_000_000n }
    const cases = [1n, 2n, 3n].map((n) => {
      const { view } = createWorld({
        2: { code: returning('7 SLOAD'), storage: { 7: n } },
        6: { code: SUMMING, storage: { 9: n } },
      })
      const bind = () => evm.bind(view, { ...environment, number: 100 * Number(n) })
      const [whole, sliced] = [0, 1].map(() => (n === 2n ? watchAccess([], new Set()) : undefined))
      bind()
      const expected = evm.call(transaction, whole)
      assert.equal(expected.kind, 'success')
      bind()
      const steps = evm.callInSteps(transaction, () => true, sliced)
      return { expected, whole, sliced, steps, last: steps.next(), slices: 1 }
    })
    while (cases.some(({ last }) => last.done !== true))
      for (const one of cases.filter(({ last }) => last.done !== true)) {
        dropInstances()
        one.last = one.steps.next()
        one.slices++
      }
    for (const { last, expected, whole, sliced, slices } of cases) {
      assert.deepEqual(last.value, expected)
      assert.deepEqual(sliced?.list(), whole?.list())
      assert.ok(slices >= 500)
    }
  },
)

testBothBuilds(
  'a call can be suspended after a bounded amount of gas, whichever instructions spend it',
  () => {
    const evm = createEvm()
    const bodies = {
      jumps: '',
      exponentiation: '0xffffffff DUP1 .0a POP '.repeat(50),
      'the fast path': '7 7 7 .09 POP 32 0 KECCAK256 POP '.repeat(200),
      "revm's instructions": '7 7 7 .08 TIMESTAMP POP POP '.repeat(200),
      copies: '50000 0 32 MCOPY',
      'calls of code without jumps': `0 0 0 0 ${toHex(address(8))} GAS STATICCALL POP `.repeat(9),
      creations: '0 0 0 CREATE POP '.repeat(9),
    }
    for (const [name, body] of Object.entries(bodies)) {
      const { view } = createWorld({
        3: { code: code(`JUMPDEST ${body} 0 JUMP`) },
        8: { code: code('32 0 KECCAK256 POP '.repeat(1_000)) },
      })
      evm.bind(view, environment)
      const slices = [...evm.callInSteps({ ...callTo(3), gas: 3_000_000n }, () => true)].length
      assert.ok(slices >= 20 && slices <= 45, `${name}: ${slices} slices`)
    }
  },
)

testBothBuilds(
  'a suspended call reports its memory, and leaves the instance usable when it is abandoned or fails',
  () => {
    const evm = createEvm()
    const { view } = createWorld({ 3: { code: code('1 1000000 MSTORE JUMPDEST 7 JUMP') } })
    const over = new Error('time is over')
    let isOver = false
    const start = (): Steps<EvmOutcome> => {
      evm.bind(view, environment, () => {
        if (isOver) throw over
      })
      const steps = evm.callInSteps(callTo(3), () => true)
      assert.ok(Number(steps.next().value) > 1_000_000)
      return steps
    }
    const abandoned = start()
    const failing = start()
    abandoned.return(undefined as never)
    isOver = true
    assert.throws(() => failing.next(), over)
    evm.bind(world.view, environment)
    assert.equal(outputOf(complete(evm.callInSteps(callTo(2), () => true))), 42n)
  },
)
