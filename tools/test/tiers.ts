/**
 * Test tiers (docs/internals/testing.md#tiers): assigns each test file to a tier, and groups the files that can share
 * a process. The path decides unless test/tiers.ts lists the file, so CI runs a new file until someone moves it.
 */
import { globSync, readFileSync } from 'node:fs'
import { LONG_FILES, SLOW_UNIT_FILES } from '#test/tiers.ts'
import { moduleOf } from '#tools/check/layers.ts'

/** `npm test` runs `unit` and then `smoke`. CI runs every tier but `long`. */
export const TIERS = ['unit', 'smoke', 'e2e', 'conformance', 'long'] as const
export type Tier = (typeof TIERS)[number]

/** These tests use real I/O, or change the state of their process. */
const ISOLATED = /^src\/(base\/(io|telemetry)\/node|store\/lmdb|service\/runtime\/wasm)\b/
/**
 * Real timers and sockets; a top-level hook, which would run for the tests of every file in the process; or a
 * `describe`, which needs the tracking that a shared process turns off (process.ts).
 */
const NEEDS_OWN_PROCESS =
  /'node:timers|\bset(Timeout|Interval)\(|'#base\/io\/node\/(clock|net|http)|^(test\.)?(before|after|describe|suite)(Each)?\(/m

/** Returns the tier of a test file. @param file a path relative to the repository root */
export function tierOf(file: string): Tier {
  if (LONG_FILES.includes(file)) return 'long'
  if (/^test\/conformance\/|\.conformance\.test\.ts$/.test(file)) return 'conformance'
  if (/^test\/e2e\/|\.e2e\.test\.ts$/.test(file) || SLOW_UNIT_FILES.includes(file)) return 'e2e'
  return file.startsWith('test/smoke/') ? 'smoke' : 'unit'
}

/** Lists the test files of a tier in path order. */
export function filesOf(tier: Tier): string[] {
  return globSync('{sim,src,test,tools}/**/*.test.ts')
    .filter((file) => tierOf(file) === tier)
    .sort()
}

/**
 * Splits files into groups that each run in one process. The unit tests of a module (layers.ts) share a process,
 * because loading the same modules for every file would cost nearly as much CPU as the tests themselves.
 */
export function processGroups(files: readonly string[]): string[][] {
  return [...Map.groupBy(files, groupOf).values()]
}

function groupOf(file: string): string {
  const canShare =
    tierOf(file) === 'unit' && !ISOLATED.test(file) && !NEEDS_OWN_PROCESS.test(readFileSync(file, 'utf8'))
  return canShare ? moduleOf(file) : file
}
