import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { join } from 'node:path'
import test from 'node:test'
import { scaled } from '#test/support/wait.ts'

const run = (tool: string, ...args: string[]) => {
  const { status, stdout, stderr } = spawnSync(
    process.execPath,
    [join(import.meta.dirname, '..', `${tool}.ts`), ...args],
    { encoding: 'utf8', timeout: scaled(60_000) },
  )
  return { status, stdout, stderr }
}

test('a tool exits with code 2 and names the flag if it is unknown or invalid', () => {
  for (const [line, wanted] of [
    ['sim --seeds ten', /--seeds: expected a number, got ten/],
    ['sim --seeds 0', /--seeds: expected an integer of at least 1, got 0/],
    ['sim --scenario none', /--scenario: expected one of all, .*mixed.*, got none/],
    ['sim --sed 7', /Unknown option '--sed'\nusage: npm run sim -- \[--seeds …\]/],
    [
      'bench proxies --rounds 3',
      /Unknown option '--rounds'\nusage: npm run bench proxies -- \[--quick\] \[--json\] \[--keep …\]\n/,
    ],
    ['bench workload --only x', /--only: expected values from heads, mix, .*, got x/],
    ['chaos upgrade --seed', /'--seed <value>' argument missing/],
    ['nightly lung', /expected one of long, faults, .*, got lung/],
    ['build evm', /expected some of wasm, native/],
    ['chaos all --times 3', /Unknown option '--times'/],
    ['bench catch-up --feed x', /--feed: expected one of embedded, kafka, got x/],
    ['chaos fault', /expected all, faults, .*, got fault/],
    ['differential --requests many', /--requests: expected a number, got many/],
    ['conformance', /--suite DIR is required/],
  ] as const) {
    const { status, stdout, stderr } = run(...(line.split(' ') as [string, ...string[]]))
    assert.deepEqual([line, status, stdout], [line, 2, ''])
    assert.match(stderr, wanted)
  }
})

test('--help lists the flags of a tool', () => {
  const { status, stdout } = run('chaos', 'upgrade', '--help')
  assert.deepEqual(
    [status, stdout],
    [0, 'usage: npm run test:chaos -- [NAME…] [--day …] [--seed …] [--full] [--logs …] [--list]\n'],
  )
})
