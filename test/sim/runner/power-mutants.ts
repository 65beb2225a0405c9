/** Mutants of the recovery from a feed that has lost its tail. */
import type { Mutant } from './mutants.ts'

const BUGS = [
  ['a gateway forgets its head', 'gateway/head/durable-head', '= saved?.head', '= undefined', ['P3']],
  [
    'a lost record goes unnoticed',
    'feed/codec/truncation',
    'if (position < first) return',
    'return',
    ['bug', 'P3', 'P5', 'live'],
  ],
] as const

export const powerMutants: readonly Mutant[] = BUGS.map(([name, file, find, replace, caughtBy]) => ({
  name: `power: ${name}`,
  file: `src/${file}.ts`,
  find,
  replace,
  caughtBy,
  scenario: 'power',
}))
