/**
 * Proves a block by executing it on its witness (`debug_executionWitness`). This is one of several *provers*,
 * which are tried in turn. It leaves a block to the prover for `eth_getProof` if the witness exceeds the
 * response limit, as for a block that reads many large contracts. Proofs also complete a partial witness:
 * op-geth's witnesses do not prove that an account is absent. If the node has no proofs at the parent either,
 * the block becomes a gap. After a timeout, the feed does not skip that gap (`StateRetention.mayHaveState`).
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { blockOfFlat } from '#ethereum/chain/block/flat-block.ts'
import { Fault, faultCode } from '#base/lib/fault.ts'
import { Semaphore } from '#base/lib/semaphore.ts'
import type { Clock } from '#base/io/clock.ts'
import { type Logger, createProblemLog } from '#base/io/logger.ts'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import { isTimeout, timeoutField } from '#master/client/calls.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { fetchBlock } from '#master/client/fetch.ts'
import { fetchWitness, type WitnessOutcome } from '#master/client/fetch-witness.ts'
import { assert } from '#base/lib/assert.ts'
import { remedyFor } from '#master/profile/remedies.ts'
import type { ProfileTracker } from '#master/profile/tracker.ts'
import type { StateRetention } from './state-retention.ts'
import { attemptOf, type Prover, unavailable } from './prover.ts'
import type { WitnessPrefetcher } from './witness-prefetcher.ts'

/**
 * How long witnesses are requested one at a time after one was too large or too slow, if there are no proofs
 * to fall back to. An oversized witness fails the other requests on its connection, and slow ones delay each
 * other. Sending them singly ensures that only the block at fault fails.
 */
const ONE_AT_A_TIME_MS = 60_000
const TIMED_OUT: WitnessOutcome = { error: { code: CODE.timeout, message: 'the request timed out' } }

export interface WitnessDeps {
  /** A dedicated connection for witnesses, so that small calls do not queue behind megabytes. */
  readonly heavy: ExecutionClient
  readonly prefetcher?: WitnessPrefetcher | undefined
  readonly profile: ProfileTracker
  readonly retention: StateRetention
  readonly clock: Clock
  readonly log: Logger
}

/**
 * Creates the prover.
 *
 * @param proofs the prover that completes a partial witness
 */
export function witnessProver(client: ExecutionClient, proofs: Prover, deps: WitnessDeps): Prover {
  const { heavy, prefetcher, profile, retention, clock, log } = deps
  const noWitness = createProblemLog(log, {
    message: 'node returned no witness for a block; falling back to eth_getProof',
    resolved: 'node serves witnesses again',
  })

  const permit = new Semaphore(1)
  let oneAtATimeUntilMs = Number.NEGATIVE_INFINITY

  const requestWitness = async (hash: BlockHash): Promise<WitnessOutcome> => {
    const { witness } = profile.now()
    const isOneAtATime = clock.nowMs() < oneAtATimeUntilMs
    if (isOneAtATime) await permit.acquire()

    try {
      return await fetchWitness(heavy, hash, 'method' in witness ? witness.method : undefined)
    } catch (error) {
      if (isTimeout(error)) return TIMED_OUT

      // Have the node's capabilities probed again (`doubt`), unless it is merely busy.
      if (faultCode(error) !== 'master/client-busy') profile.doubt()
      throw error
    } finally {
      if (isOneAtATime) permit.release()
    }
  }

  return {
    source: 'witness',
    basis: 'node',
    async fetch(hash, contents) {
      const known = contents && blockOfFlat(contents.block)
      const request = () => requestWitness(hash)
      const [block, outcome] = await Promise.all([
        known ?? fetchBlock(client, hash),
        prefetcher?.get(hash, request) ?? request(),
      ])
      if (block === undefined) return undefined
      if ('witness' in outcome) {
        noWitness.resolved()
        return { block, witness: outcome.witness }
      }

      // There is no witness. Leave the block to `eth_getProof` if the node has proofs at its parent:
      // `withProofs` is the oldest block for which it serves them.
      const { header } = block
      const { code, message: reason } = outcome.error
      const isTooHeavy = code === CODE.tooLarge || code === CODE.timeout
      const remedy = isTooHeavy ? `: ${remedyFor('proofs', profile.now())}` : ''
      const message = `the node returned no witness for block ${header.number} (${reason}), and has no proofs at its parent${remedy}`
      const refusal = new Fault(
        'master/client-error',
        message,
        code === CODE.timeout ? { kind: 'timeout' } : {},
      )
      if (header.number > (await retention.oldest()).withProofs) {
        if (!isTooHeavy) profile.doubt()
        noWitness.report({ block: header.number, reason })
        return { ...unavailable(reason), ...timeoutField(refusal) }
      }

      // The node has no proofs either. `gapOrThrow` reports a gap if the refusal lasts,
      // and otherwise throws, so that the block is retried.
      if (isTooHeavy) oneAtATimeUntilMs = clock.nowMs() + ONE_AT_A_TIME_MS
      return retention.gapOrThrow(header, refusal)
    },

    async prove(input, executor) {
      const outcome = await executor.request('execute', input)
      assert(!('missing' in outcome), 'only a block that comes with proofs can have missing state')
      if (!('rejection' in outcome) || outcome.rejection.field !== 'witness') return attemptOf(outcome)

      // The witness is partial, so fetch the missing state as proofs.
      const { block, expected } = outcome.rejection
      log.debug('completing witness with eth_getProof', { block: block.number, missing: expected })
      return proofs.prove({ ...input, source: 'proofs' }, executor)
    },
  }
}
