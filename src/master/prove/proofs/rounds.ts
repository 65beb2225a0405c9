/**
 * Executes a block repeatedly, each round with the state that was missing in the previous one. A key that
 * depends on another key's value needs its own round, so a block may need any number of them. A count
 * therefore limits only the rounds without progress, and a timeout limits all rounds together.
 */
import type { MissingState } from '#ethereum/evm/stateless/speculative-state.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { ExecutorClient, ExecutionInput } from '#master/execute/messages.ts'
import { type Attempt, attemptOf } from '#master/prove/prover.ts'

/**
 * The number of rounds that may lack the same state as the round before, after which the block is retried
 * from the start.
 */
const PROOF_RETRIES_MAX = 16
/** Time to prove one block, after which it is retried from the start. */
const PROOF_TIMEOUT_MS = 30_000

export interface RoundDeps {
  readonly executor: ExecutorClient
  readonly clock: Clock
  readonly log: Logger
}

/**
 * Executes a block, calling `fetchMissing` between rounds until no state is missing.
 *
 * @throws Fault master/client-timeout, and the errors of `fetchMissing`
 */
export async function executeInRounds(
  fetched: ExecutionInput,
  { executor, clock, log }: RoundDeps,
  fetchMissing: (input: ExecutionInput, missing: MissingState) => Promise<ExecutionInput>,
): Promise<Attempt> {
  const { number } = fetched.block.header
  const endMs = clock.nowMs() + PROOF_TIMEOUT_MS

  let input = fetched
  let previousMissing = ''
  for (let round = 1, stalled = 0; stalled < PROOF_RETRIES_MAX && clock.nowMs() < endMs; round++) {
    const outcome = await executor.request('execute', input)
    if (!('missing' in outcome)) {
      log.debug('fetched all state for block', { block: number, rounds: round })
      return attemptOf(outcome)
    }

    // Count a round without progress, and fetch what is missing.
    const missingText = textOf(outcome.missing)
    if (missingText === previousMissing) stalled++
    previousMissing = missingText
    input = await fetchMissing(input, outcome.missing)
  }

  throw new Fault(
    'master/client-timeout',
    `the node did not return all state that block ${number} reads within ${PROOF_TIMEOUT_MS} ms, or in ${PROOF_RETRIES_MAX} attempts for the same keys: a witness avoids these rounds, and drover doctor shows how to enable witnesses`,
    { block: number },
  )
}

/** Serializes missing state, so that two rounds can be compared. */
function textOf(missing: MissingState): string {
  return JSON.stringify(missing, (_, value) =>
    value instanceof Map || value instanceof Set ? [...value] : value,
  )
}
