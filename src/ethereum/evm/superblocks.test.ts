/** Tests of the superblocks in `crates/evm/src/superblocks/`: that they change no outcome, where they run, and their limits. */
import assert from 'node:assert/strict'
import { testBothBuilds } from '#test/support/evm-builds.ts'
import { SuperblockFuzzer } from '#test/support/superblock-fuzzer.ts'
import { createTestEvm, type TestEvm } from '#test/support/superblocks.ts'
import type { EvmEnvironment, EvmTransaction } from '#ethereum/revm/evm-values.ts'
import { toHex } from '#base/lib/bytes.ts'
import { environmentOf } from './environment.ts'
import { code } from './testing/bytecode.ts'
import { address, createWorld } from './testing/world.ts'
import { watchAccess } from './trace/access-list.ts'

const MIB = 1024 * 1024
const CALL: EvmTransaction = {
  type: 0,
  from: address(1),
  to: address(2),
  gas: 3_000_000n,
  gasPrice: 0n,
  value: 0n,
  nonce: 0n,
  data: new Uint8Array(),
}
const LOOP = code(':start 1 0 MLOAD ADD 0 MSTORE @start JUMP')

/**
 * Jumps for ever to each of 600 entries in turn. Each has a long path, which the run leaves at once, so it costs little gas
 * to make the EVM translate much.
 */
const HOSTILE = code(`0 :next MSIZE POP 1 ADD DUP1 600 SWAP1 MOD 14 MUL @entries ADD 1 ADD JUMP :entries
  ${'JUMPDEST CALLDATASIZE ISZERO @next JUMPI DUP1 DUP1 MLOAD SWAP2 MSTORE MSIZE POP '.repeat(600)}`)

testBothBuilds('random programs have the same outcomes with and without superblocks', () => {
  const fuzzer = new SuperblockFuzzer()
  for (let seed = 0; seed < 400; seed++) fuzzer.run(`${seed}`)

  const halts = ['OutOfGas', 'StackUnderflow', 'StackOverflow', 'InvalidJump', 'NotActivated', 'OutOfOffset']
  const others = ['success', 'revert', 'suspended', 'guarded', 'invalid opcode']
  for (const kind of [...others, ...halts.map((reason) => `halt ${reason}`)])
    assert.ok(fuzzer.seen.has(kind), `no run was ${kind}`)
})

testBothBuilds('a run halts at the same instruction with superblocks, whichever gas it has', () => {
  const program = code(`CALLDATASIZE 7 ADD 64 MSTORE 2 160 EXP 64 32 KECCAK256 SLOAD @function JUMP
    :back 33 0 900 CALLDATACOPY 2000 MLOAD GAS ADD 0 MSTORE 32 0 RETURN :function DUP2 ADD @back JUMP`)
  const plain = createTestEvm('never')
  const forced = createTestEvm('always')
  for (const evm of [plain, forced]) bind(evm, program)

  const whole = plain.call(CALL)
  assert.ok(whole.kind === 'success')
  for (let gas = 21_000n; gas <= whole.gasSpent; gas++)
    assert.deepEqual(forced.call({ ...CALL, gas }), plain.call({ ...CALL, gas }))
})

testBothBuilds('every opcode has the same outcome with superblocks at both limits of the stack', () => {
  const plain = createTestEvm('never')
  const forced = createTestEvm('always')
  for (let opcode = 0; opcode < 256; opcode++)
    for (const height of [0, 1, 2, 16, 1_023, 1_024]) {
      // A superblock begins after the computed jump.
      const start = 'CALLVALUE '.repeat(Math.min(height, 1_022))
      const rest = 'CALLVALUE '.repeat(Math.max(height - 1_022, 0))
      const byte = toHex(Uint8Array.of(opcode)).slice(2)
      const program = code(`${start} @entry CALLVALUE ADD JUMP :entry ${rest} .${byte} 0 MSTORE 32 0 RETURN`)

      for (const evm of [plain, forced]) bind(evm, program)
      assert.deepEqual(forced.call(CALL), plain.call(CALL), `opcode ${byte} on ${height} words`)
    }
})

testBothBuilds(
  'hot code is translated for calls, also under the guard, but not for sessions or traces',
  () => {
    const guarded = { confirmedOpcodes: new Uint8Array(32).fill(0xff) }
    const withoutDivision = { confirmedOpcodes: guarded.confirmedOpcodes.with(0, 0xef) }
    const call = (evm: TestEvm) => evm.call(CALL)
    const trace = (evm: TestEvm) => evm.call(CALL, watchAccess([], new Set()))
    const transact = (evm: TestEvm) => {
      evm.begin()
      evm.transact(CALL)
      evm.systemCall(address(2), CALL.data)
      evm.finish()
    }

    assert.ok(translatedBytes('hot', call) > 0)
    assert.ok(translatedBytes('hot', call, guarded) > 0)
    assert.ok(translatedBytes('always', transact) > 0)

    assert.equal(translatedBytes('hot', call, withoutDivision), 0)
    assert.equal(translatedBytes('hot', trace), 0)
    assert.equal(
      translatedBytes('hot', (evm) => [transact(evm), transact(evm)]),
      0,
    )
  },
)

testBothBuilds('translation consumes fuel, but no more than the code has spent gas', () => {
  const [plain, hot] = [createTestEvm('never'), createTestEvm('hot')].map((evm) => {
    bind(evm, HOSTILE)
    return [...evm.callInSteps({ ...CALL, gas: 1_000_000n }, () => true)].length
  }) as [number, number]

  assert.ok(hot > 1.3 * plain && hot <= 2 * plain + 1, `${hot} slices, and ${plain} without superblocks`)
})

testBothBuilds('a timeout ends a call that loops in superblocks', () => {
  const evm = createTestEvm('always')
  const { view, header, rules } = createWorld({ 2: { code: LOOP } })
  const timeout = new Error('time is over')
  let polls = 0
  evm.bind(view, environmentOf(header, rules, 'call'), () => {
    if (++polls === 20) throw timeout
  })

  assert.throws(() => evm.call(CALL), timeout)
})

testBothBuilds(
  'the superblocks of hostile code stay within the limits of a contract and of the code cache',
  () => {
    const large = createTestEvm('always')
    const small = createTestEvm('always', MIB / 2)
    for (const evm of [large, small]) {
      bind(evm, HOSTILE)
      evm.call({ ...CALL, gas: 21_000n })
      const before = evm.nativeBytes()

      evm.call({ ...CALL, gas: 100_000n })
      assert.ok(
        evm.nativeBytes() - before <= evm.cacheBytes() + MIB / 16,
        'the cache counts all that is allocated',
      )
    }

    assert.ok(large.cacheBytes() > MIB && large.cacheBytes() < 1.2 * MIB, `${large.cacheBytes()} bytes`)
    assert.ok(small.cacheBytes() <= MIB / 2)
  },
)

function bind(evm: TestEvm, program: Uint8Array, changes: Partial<EvmEnvironment> = {}): void {
  const { view, header, rules } = createWorld({ 2: { code: program, nonce: 1 } })
  evm.bind(view, { ...environmentOf(header, rules, 'call'), ...changes })
}

/** Returns how much more the code cache holds after running a loop in this mode than without superblocks. */
function translatedBytes(
  mode: 'hot' | 'always',
  run: (evm: TestEvm) => unknown,
  changes?: Partial<EvmEnvironment>,
): number {
  const translating = createTestEvm(mode)
  const plain = createTestEvm('never')
  for (const evm of [translating, plain]) {
    bind(evm, LOOP, changes)
    run(evm)
  }

  // Even an empty program takes some memory.
  const emptyBytesMax = 384
  return Math.max(translating.cacheBytes() - plain.cacheBytes() - emptyBytesMax, 0)
}
