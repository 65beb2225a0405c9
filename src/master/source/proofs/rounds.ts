/**
 * Lets the executor run a block again and again, each time with the state that it lacked before. A key that depends on
 * another key's value takes a round of its own. So only rounds without progress are counted, and time limits the others.
 */
import type { MissingState } from '#evm/stateless/guessed-state.ts'
import { Fault } from '#lib/fault.ts'
import type { Clock } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import type { Executed, ExecutorDoor, ToExecute } from '#master/execute/messages.ts'

/** Repeated requests for the same proofs before the block is restarted. */
const PROOF_RETRIES_MAX = 16
/** Time to prove one block, after which it is retried from the start. */
const PROOF_TIMEOUT_MS = 30_000

export interface RoundParts {
  readonly executor: ExecutorDoor
  readonly clock: Clock
  readonly log: Logger
}

/** @throws Fault master/client-timeout, and what `more` throws */
export async function inRounds(
  fetched: ToExecute,
  { executor, clock, log }: RoundParts,
  more: (asked: ToExecute, missing: MissingState) => Promise<ToExecute>,
): Promise<Executed> {
  const { number } = fetched.block.header
  const endMs = clock.nowMs() + PROOF_TIMEOUT_MS
  let asked = fetched
  let lacked = ''
  for (let round = 1, vain = 0; vain < PROOF_RETRIES_MAX && clock.nowMs() < endMs; round++) {
    const outcome = await executor.ask('execute', asked)
    if (!('missing' in outcome)) {
      log.debug('a block has all its state', { block: number, rounds: round })
      return outcome
    }
    const lacks = textOf(outcome.missing)
    if (lacks === lacked) vain++
    lacked = lacks
    asked = await more(asked, outcome.missing)
  }
  throw new Fault(
    'master/client-timeout',
    `the execution client did not give all state that block ${number} reads within ${PROOF_TIMEOUT_MS} ms, or in ${PROOF_RETRIES_MAX} attempts for the same keys: give its socket (--client ipc:PATH), or start geth with --http.api eth,net,web3,debug`,
    { block: number },
  )
}

function textOf(missing: MissingState): string {
  return JSON.stringify(missing, (_, value) =>
    value instanceof Map || value instanceof Set ? [...value] : value,
  )
}
