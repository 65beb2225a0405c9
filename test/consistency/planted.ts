/**
 * Tests the consistency checker itself: corrupts one response near the end of a clean history at a time, and
 * expects the checker to report it.
 */
import { type Entry, HistoryChecker, type Said, type Violation } from './checker.ts'

type Spoil = (said: Said) => Said | false

const PLANTS: readonly (readonly [
  name: string,
  violation: Violation,
  where: 'single' | 'batch',
  spoil: Spoil,
])[] = [
  [
    'a wrong balance at a number',
    'invented',
    'single',
    (said) => said.of === 'balance' && { ...said, value: '0xdead' },
  ],
  ['an older block number', 'stepsBack', 'single', (said) => said.of === 'number' && { ...said, number: 0 }],
  [
    'null for a shown number',
    'shownButUnknown',
    'single',
    (said) => said.of === 'byNumber' && { ...said, block: null },
  ],
  [
    'no state at a shown block',
    'shownButUnknown',
    'single',
    (said) => said.of === 'balance' && { ...said, value: null },
  ],
  [
    'two blocks in a batch',
    'tornBatches',
    'batch',
    (said) => said.of === 'number' && { ...said, number: said.number - 1 },
  ],
  [
    'a wrong balance',
    'invented',
    'batch',
    (said) => said.of === 'balance' && { ...said, value: `${said.value}1` },
  ],
  [
    'an extra log',
    'invented',
    'single',
    (said) => said.of === 'logs' && said.value !== null && { ...said, value: `${Number(said.value) + 1}` },
  ],
]

export function tryPlants(history: readonly Entry[]): { readonly name: string; readonly isFound: boolean }[] {
  return PLANTS.map(([name, violation, where, spoil]) => {
    const victim = history.findLast(
      (entry) =>
        entry.kind === 'answered' && entry.said.length > 1 === (where === 'batch') && entry.said.some(spoil),
    )
    const checker = new HistoryChecker()
    for (const entry of history)
      checker.take(
        entry === victim && entry.kind === 'answered'
          ? { ...entry, said: entry.said.map((one) => spoil(one) || one) }
          : entry,
      )
    return { name, isFound: checker.verdict().counts[violation] > 0 }
  })
}
