/**
 * `npm run test:programs`: real programs run unchanged at geth and at a gateway that is attached to it, and must
 * produce the same output (P9 in docs/promises.md).
 */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { needs } from '#test/support/prerequisites.ts'
import { FULL_SIZE_ONLY } from '#test/support/size.ts'
import { scaled } from '#test/support/wait.ts'
import { type Chain, startChain } from './chain.ts'
import { type Program, READERS, SENDERS } from './programs.ts'

test('programs give the same output at a gateway as at geth', {
  ...FULL_SIZE_ONLY,
  ...needs('geth', 'programs'),
  timeout: scaled(1_200_000),
}, async (t) => {
  await using stack = new AsyncDisposableStack()
  const chain = await startChain(stack)
  for (const [name, program] of Object.entries(READERS))
    await t.test(name, (part) => compare(part, program, chain))
  for (const [name, program] of Object.entries(SENDERS))
    await t.test(name, (part) => chain.whileMining(() => compare(part, program, chain)))
})

async function compare(t: TestContext, program: Program, chain: Chain): Promise<void> {
  const runAt = (where: 'geth' | 'gateway'): ReturnType<Program> => {
    const dir = mkdtempSync(join(tmpdir(), 'drover-program-'))
    t.after(() => rmSync(dir, { recursive: true, force: true }))
    return program({ ...chain.facts, ...chain[where], dir }).catch((cause: unknown) => {
      throw new Error(`it failed at the ${where === 'geth' ? 'node' : where}: ${String(cause)}`, { cause })
    })
  }
  const expected = await runAt('geth')
  const sizes = Object.entries(expected).map(([name, { length }]) => ({ name, length }))
  t.diagnostic(sizes.map(({ name, length }) => `${name}: ${length} lines`).join(', '))
  assert.ok(sizes.length > 0 && sizes.every(({ length }) => length > 1), 'there is output to compare')
  assert.deepEqual(await runAt('gateway'), expected)
}
