/** Test tiers: assigns each test file to a tier by its path, and groups the files that can share a process. */
import { globSync, readFileSync } from 'node:fs'
import { nodeFolders } from './layers.ts'

/** `npm test` runs `unit` and then `smoke`. See docs/internals/testing.md. */
export type Tier = 'unit' | 'smoke' | 'e2e' | 'conformance'

/** Real timers and sockets, or a top-level hook, which would run for the tests of every file in the process. */
const NEEDS_OWN_PROCESS =
  /'node:timers|\bset(Timeout|Interval)\(|'#io\/node\/(clock|net|http)|^(test\.)?(before|after)(Each)?\(/m

/** Returns the tier of a test file. @param file a path relative to the repository root */
export function tierOf(file: string): Tier {
  if (/^test\/conformance\/|\.conformance\.test\.ts$/.test(file)) return 'conformance'
  if (/^test\/e2e\/|\.e2e\.test\.ts$/.test(file)) return 'e2e'
  return file.startsWith('test/smoke/') ? 'smoke' : 'unit'
}

/** Lists the test files of a tier in path order. */
export function filesOf(tier: Tier): string[] {
  return globSync('{src,test,tools}/**/*.test.ts')
    .filter((file) => tierOf(file) === tier)
    .sort()
}

/**
 * Splits files into groups that each run in one process. The deterministic unit tests of a top-level folder share
 * a process, because loading the same modules for every file would cost nearly as much CPU as the tests themselves.
 * Simulations come first, so that no long file is left running alone at the end.
 */
export function processGroups(files: readonly string[]): string[][] {
  const isSimulation = (file: string): number => Number(file.startsWith('test/sim/'))
  const ordered = files.toSorted((a, b) => isSimulation(b) - isSimulation(a))
  return [...Map.groupBy(ordered, groupOf).values()]
}

function groupOf(file: string): string {
  const [top, folder = ''] = file.split('/')
  const isDeterministic =
    top === 'src' &&
    tierOf(file) === 'unit' &&
    !nodeFolders.some((each) => file.startsWith(`src/${each}/`)) &&
    !NEEDS_OWN_PROCESS.test(readFileSync(file, 'utf8'))
  return isDeterministic ? folder : file
}
