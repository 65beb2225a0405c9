/**
 * Tests the consistency checker itself: corrupts one response of a clean history at a time, and
 * expects the checker to report it.
 */
import { type Entry, HistoryChecker, type Observation, type Violation } from './checker.ts'

type Corrupt = (observation: Observation, ofBatch: readonly Observation[]) => Observation | false

type Injection = readonly [name: string, violation: Violation, where: 'single' | 'batch', corrupt: Corrupt]

/** For a history of `Clients`. */
const INJECTIONS: readonly Injection[] = [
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

/** For a history of `runCycles`. */
export const TRANSACTION_INJECTIONS: readonly Injection[] = [
  [
    'an old latest nonce',
    'revealedButDenied',
    'batch',
    (one) => one.of === 'latestNonce' && one.nonce > 1 && { ...one, nonce: 0 },
  ],
  [
    'an old pending nonce',
    'revealedButDenied',
    'batch',
    (one) => one.of === 'pendingNonce' && { ...one, nonce: 0 },
  ],
  [
    'no receipt after the nonce is used',
    'revealedButDenied',
    'batch',
    (one) =>
      one.of === 'receipt' &&
      one.transaction.nonce > 0 && {
        ...one,
        transaction: { ...one.transaction, nonce: 0 },
        includedIn: null,
      },
  ],
  [
    'a receipt in another block',
    'invented',
    'batch',
    (one) =>
      one.of === 'receipt' &&
      one.includedIn !== null && { ...one, includedIn: { ...one.includedIn, hash: '0x' } },
  ],
  [
    'an early `nonce too low`',
    'revealedButDenied',
    'batch',
    (one, all) =>
      all.some(({ of }) => of === 'latestNonce') &&
      one.of === 'send' && { ...one, error: 'nonce too low: next nonce 99999' },
  ],
  ...(['pending', 'hash', 'range'] as const).map(
    (by): Injection => [
      `an early block by ${by}`,
      'revealedButDenied',
      'single',
      (one) => one.of === 'revealed' && one.by === by && { ...one, number: one.number + 1_000 },
    ],
  ),
  [
    'an error that names a later head',
    'revealedButDenied',
    'single',
    (one) => one.of === 'error' && { ...one, message: one.message.replace(/head \d+/, '$&000') },
  ],
]

export function injectViolations(
  history: readonly Entry[],
  injections = INJECTIONS,
): { readonly name: string; readonly isFound: boolean }[] {
  return injections.map(([name, violation, where, corrupt]) => {
    // The contradiction of a revealed block comes in a later response, so those victims must not be the last.
    const victim = (violation === 'revealedButDenied' ? history.toReversed() : history).findLast(
      (entry) =>
        entry.kind === 'answered' &&
        entry.observations.length > 1 === (where === 'batch') &&
        entry.observations.some((one) => corrupt(one, entry.observations)),
    )
    const checker = new HistoryChecker()
    for (const entry of history)
      checker.take(
        entry === victim && entry.kind === 'answered'
          ? {
              ...entry,
              observations: entry.observations.map((one) => corrupt(one, entry.observations) || one),
            }
          : entry,
      )
    return { name, isFound: checker.verdict().counts[violation] > 0 }
  })
}
