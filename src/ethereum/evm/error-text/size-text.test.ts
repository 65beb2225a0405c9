import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { createCallRunner } from '#ethereum/evm/call/call.ts'
import { code } from '#ethereum/evm/testing/bytecode.ts'
import { readSizeTable } from '#ethereum/evm/testing/size-table.ts'
import { address, createWorld } from '#ethereum/evm/testing/world.ts'
import { unpaced } from '#base/lib/pace.ts'

test('oversized operands produce geth’s error messages', () => {
  const caller = createCallRunner()
  const actual = readSizeTable().map(({ program }) => {
    const world = createWorld({ 2: { code: code(program) } })
    const outcome = caller.call({ to: address(2) }, { ...world, gasMax: 50_000_000n, pace: unpaced })
    return { program, words: outcome.kind === 'halted' ? outcome.reason : outcome.kind }
  })
  assert.deepEqual(actual, readSizeTable())
})
