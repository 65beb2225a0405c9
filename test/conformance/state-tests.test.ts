/** Runs every twentieth of Ethereum's official tests, or all with `--full`, and checks that their runner can fail. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { type Fixture, fixtureFiles, readFixtures } from '#test/conformance/runner/state-tests/fixtures.ts'
import { runStateTests } from '#test/conformance/runner/state-tests/run.ts'
import { addon, NEEDS_ADDON, withNewInstances } from '#test/support/evm-builds.ts'
import { needs, testData } from '#test/support/prerequisites.ts'
import { sized } from '#test/support/size.ts'

const dir = testData('state-tests')

test(
  'Ethereum’s official tests pass, or fail as listed (native)',
  { ...NEEDS_ADDON, ...needs('state-tests') },
  () => withNewInstances(addon, runSelection),
)

test('Ethereum’s official tests pass, or fail as listed (WebAssembly)', needs('state-tests'), () =>
  withNewInstances(undefined, runSelection),
)

test('runStateTests fails on any outcome but the expected or the listed one', needs('state-tests'), () => {
  const [valid] = readFixtures({ dir, files: ['v5.4.0/shanghai.jsonl.zst'], every: 1 })
  assert.ok(valid !== undefined)
  const invalid = valid.blocks.slice(0, 1).map(({ rlp }) => ({ rlp, expectException: 'InvalidDifficulty' }))
  const listed = 'wrongDifficulty_Berlin'
  const blocks = [...invalid, ...valid.blocks]
  const cases: [Partial<Fixture>, RegExp][] = [
    [{}, /^$/],
    [{ blocks }, /accepted the invalid block 0/],
    [{ network: 'Berlin' }, /rejected the valid block 0/],
    [{ blocks: [] }, /the last block was not reached/],
    [{ pre: {} }, /does not match its root/],
    [{ name: listed, blocks }, /^$/],
    [{ name: listed }, /it passes/],
    [{ name: listed, blocks: [...blocks, { rlp: '0xc0' }] }, /rejected the valid block/],
  ]
  for (const [change, expected] of cases)
    assert.match(run([{ ...valid, ...change }]).failures.join(), expected)
})

function runSelection(): void {
  const every = sized(20, 1)
  const { passed, failures } = run(readFixtures({ dir, files: fixtureFiles(dir), every }))
  assert.deepEqual(failures, [])
  assert.ok(passed * every > 26_000, `only ${passed} tests have passed`)
}

function run(fixtures: Iterable<Fixture>): { passed: number; failures: string[] } {
  const failures: string[] = []
  const { passed } = runStateTests(fixtures, (name, verdict) => {
    if (verdict.kind === 'failed') failures.push(`${name}: ${verdict.reason}`)
  })
  return { passed, failures }
}
