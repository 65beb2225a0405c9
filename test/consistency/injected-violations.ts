/**
 * Tests the consistency checker itself: corrupts one response near the end of a clean history at a time, and
 * expects the checker to report it.
 */
import { type Entry, HistoryChecker, type Observation, type Violation } from './checker.ts'

type Corrupt = (observation: Observation) => Observation | false

const INJECTIONS: readonly (readonly [
  name: string,
  violation: Violation,
  where: 'single' | 'batch',
  corrupt: Corrupt,
])[] = [
  [
    'a wrong balance at a number',
    'invented',
    'single',
    (observation) => observation.of === 'balance' && { ...observation, value: '0xdead' },
  ],
  [
    'an older block number',
    'stepsBack',
    'single',
    (observation) => observation.of === 'number' && { ...observation, number: 0 },
  ],
  [
    'null for a shown number',
    'shownButUnknown',
    'single',
    (observation) => observation.of === 'byNumber' && { ...observation, block: null },
  ],
  [
    'no state at a shown block',
    'shownButUnknown',
    'single',
    (observation) => observation.of === 'balance' && { ...observation, value: null },
  ],
  [
    'two blocks in a batch',
    'tornBatches',
    'batch',
    (observation) => observation.of === 'number' && { ...observation, number: observation.number - 1 },
  ],
  [
    'a wrong balance',
    'invented',
    'batch',
    (observation) => observation.of === 'balance' && { ...observation, value: `${observation.value}1` },
  ],
  [
    'an extra log',
    'invented',
    'single',
    (observation) =>
      observation.of === 'logs' &&
      observation.value !== null && { ...observation, value: `${Number(observation.value) + 1}` },
  ],
]

export function injectViolations(
  history: readonly Entry[],
): { readonly name: string; readonly isFound: boolean }[] {
  return INJECTIONS.map(([name, violation, where, corrupt]) => {
    const victim = history.findLast(
      (entry) =>
        entry.kind === 'answered' &&
        entry.observations.length > 1 === (where === 'batch') &&
        entry.observations.some(corrupt),
    )
    const checker = new HistoryChecker()
    for (const entry of history)
      checker.take(
        entry === victim && entry.kind === 'answered'
          ? { ...entry, observations: entry.observations.map((one) => corrupt(one) || one) }
          : entry,
      )
    return { name, isFound: checker.verdict().counts[violation] > 0 }
  })
}
