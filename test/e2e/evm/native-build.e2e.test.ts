/** What the native build of the EVM must do itself, because it has no sandbox that does it. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import test from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { Worker } from 'node:worker_threads'
import { environmentOf } from '#ethereum/evm/environment.ts'
import { haltText } from '#ethereum/evm/error-text/halt-text.ts'
import { code } from '#ethereum/evm/testing/bytecode.ts'
import { address, createWorld } from '#ethereum/evm/testing/world.ts'
import { ownUsage } from '#base/io/node/process/usage.ts'
import { bigintFrom } from '#base/lib/bytes.ts'
import { faultCode } from '#base/lib/fault.ts'
import { addon, NEEDS_ADDON, testBothBuilds, withNewInstances } from '#test/support/evm-builds.ts'
import { createEvm, nativeEvmBytes } from '#ethereum/revm/evm.ts'
import type { EvmOutcome } from '#ethereum/revm/evm-values.ts'
import type { Task } from './running-thread.ts'

const MIB = 1024 * 1024
/** Expands the EVM's memory, which writes to all of it. */
const FILL = `1 ${200 * MIB} MSTORE`
const CALL = {
  type: 0,
  from: address(1),
  to: address(2),
  gas: 1n << 40n,
  gasPrice: 0n,
  value: 0n,
  nonce: 0n,
  data: new Uint8Array(0),
}

function start(task: Task): Worker {
  return new Worker(new URL('./running-thread.ts', import.meta.url), { workerData: task })
}

function boundTo(program: string, fork: 'petersburg' | 'cancun' | 'prague' = 'cancun', evm = createEvm()) {
  const { view, header, rules } = createWorld({ 2: { code: code(program) } }, fork)
  const environment = environmentOf(header, rules, 'call')
  evm.bind(view, environment)
  return { evm, spec: environment.spec }
}

test(
  'a thread can be terminated in a loop or a long precompile, and its memory is freed',
  NEEDS_ADDON,
  async () => {
    const loop = `${FILL} JUMPDEST 8 JUMP`
    // BLAKE2 F with 2^32 - 1 rounds, again and again.
    const precompile = `${FILL} JUMPDEST 0x${'ff'.repeat(4).padEnd(64, '0')} 0 MSTORE 0 0 213 0 9 GAS STATICCALL POP 8 JUMP`
    for (const program of [loop, precompile]) {
      const worker = start({ code: code(program), reportAt: 100 })
      assert.deepEqual(await once(worker, 'message'), ['running'])
      await sleep(200)
      const usedBytes = ownUsage().memoryBytes
      const cpu = process.cpuUsage()
      await worker.terminate()
      assert.ok(usedBytes - ownUsage().memoryBytes > 180 * MIB)
      // The precompile alone takes about a minute.
      assert.ok(process.cpuUsage(cpu).user < 10_000_000)
    }
  },
)

test(
  'calls nest 1,024 deep in a worker thread, whose memory is freed when it ends',
  NEEDS_ADDON,
  async () => {
    // Each frame returns the depth below it, plus one.
    const nested = '32 0 0 0 ADDRESS GAS STATICCALL POP 0 MLOAD 1 ADD 0 MSTORE 32 0 RETURN'
    const before = ownUsage().memoryBytes
    const worker = start({ code: code(`1 200000 MSTORE ${nested}`) })
    const exited = once(worker, 'exit')
    const [outcome] = (await once(worker, 'message')) as [EvmOutcome]
    assert.equal(outcome.kind === 'success' && bigintFrom(outcome.output), 1_025n)
    await exited
    addon?.trimArenas()
    assert.ok(ownUsage().memoryBytes - before < 120 * MIB)
  },
)

test('a native instance reports its memory, and drop frees it at once', NEEDS_ADDON, () => {
  const { evm } = boundTo(FILL)
  assert.equal(evm.call(CALL).kind, 'success')
  const usedBytes = ownUsage().memoryBytes
  assert.ok(nativeEvmBytes() > 200 * MIB)
  evm.drop()
  assert.equal(nativeEvmBytes(), 0)
  assert.ok(usedBytes - ownUsage().memoryBytes > 180 * MIB)
})

testBothBuilds('an input above the limit is a trap, and the next run succeeds', () => {
  const { evm } = boundTo('STOP')
  assert.throws(
    () => evm.call({ ...CALL, data: new Uint8Array(256 * MIB) }),
    (error) => faultCode(error) === 'wasm/trap' && /input/.test(String(error)),
  )
  assert.equal(evm.call(CALL).kind, 'success')
})

test('operands beyond 32 bits give the same gas and error in both builds', NEEDS_ADDON, () => {
  const sizes = [2n ** 32n - 1n, 2n ** 32n, 2n ** 40n, 2n ** 64n - 1n]
  // Every instruction that takes an offset, a length, an index or a jump target, with its number of operands.
  const instructions = Object.entries({
    '0b': 2, '1a': 2, '1b': 2, '1c': 2, '1d': 2, 20: 2, 35: 1, 37: 3, 39: 3, '3c': 4, '3e': 3, 40: 1, 49: 1, 51: 1, 52: 2,
    53: 2, 56: 1, 57: 2, '5e': 3, a0: 2, a1: 3, f0: 3, f1: 7, f2: 7, f3: 2, f4: 6, f5: 4, fa: 6, fd: 2,
  }) // biome-ignore format: one table
  const programs = instructions.flatMap(([opcode, count]) =>
    Array.from({ length: count }, (_, place) =>
      sizes.flatMap((size) =>
        [0n, 1n, size].map((other) => {
          const operands = Array.from({ length: count }, (_unused, i) => (i === place ? size : other))
          return `7 ${operands.join(' ')} .${opcode} 0 MSTORE 32 0 RETURN`
        }),
      ),
    ).flat(),
  )
  const evm = createEvm()
  for (const fork of ['petersburg', 'prague'] as const) {
    const outcomeOf = (program: string) => {
      const { spec } = boundTo(program, fork, evm)
      const outcome = evm.call({ ...CALL, gas: 100_000n })
      return outcome.kind === 'halt' ? [outcome.gasUsed, haltText(outcome, false, spec)] : outcome
    }
    const [wasm, native] = [undefined, addon].map((one) =>
      withNewInstances(one, () => programs.map(outcomeOf)),
    )
    for (const [i, program] of programs.entries())
      assert.deepEqual([program, native?.[i]], [program, wasm?.[i]])
  }
})
