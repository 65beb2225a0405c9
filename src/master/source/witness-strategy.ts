/**
 * State strategy that fetches the state that a block reads as a single witness (`debug_executionWitness`). It
 * falls back to `eth_getProof` if the witness exceeds the response limit, as for a block that reads many
 * large contracts. Proofs also complete a partial witness: op-geth's witnesses do not prove that an account
 * is absent.
 */
import type { BlockHash } from '#chain/block/block-ref.ts'
import { Fault } from '#lib/fault.ts'
import type { Clock } from '#io/clock.ts'
import { type Logger, createProblemLog } from '#io/logger.ts'
import { CODE } from '#rpc/errors.ts'
import { isTimeout } from '#master/client/calls.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { fetchBlock } from '#master/client/fetch.ts'
import { fetchWitness } from '#master/client/fetch-witness.ts'
import { executeComplete } from '#master/execute/messages.ts'
import { prunedStateFor } from './state-retention.ts'
import type { StateStrategy } from './source.ts'

/**
 * A gap skips blocks permanently, so a client that still has a block's old values must reject its witness for
 * this long first.
 */
const GAP_AFTER_MS = 15_000
const REJECTED_BLOCKS_MAX = 1_024

export interface WitnessDeps {
  /** A dedicated connection for witnesses, so that small calls do not queue behind megabytes. */
  readonly heavy: ExecutionClient
  /** The fallback for blocks whose witness is rejected, too large, too slow or incomplete. */
  readonly proofs: StateStrategy
  readonly clock: Clock
  readonly log: Logger
}

export function witnessStrategy(
  client: ExecutionClient,
  { heavy, proofs, clock, log }: WitnessDeps,
): StateStrategy {
  const firstRejectedMs = new Map<BlockHash, number>()
  const gapIfPersistent = (hash: BlockHash, reason: string): 'gap' => {
    if (firstRejectedMs.size >= REJECTED_BLOCKS_MAX) firstRejectedMs.clear()
    const sinceMs = firstRejectedMs.get(hash) ?? clock.nowMs()
    firstRejectedMs.set(hash, sinceMs)
    if (clock.nowMs() - sinceMs >= GAP_AFTER_MS) return 'gap'
    throw new Fault('master/client-error', `the execution client returned no witness: ${reason}`)
  }
  const noWitness = createProblemLog(log, {
    message: 'execution client returned no witness for a block; falling back to eth_getProof',
    resolved: 'execution client serves witnesses again',
  })
  return {
    source: 'witness',
    async fetch(hash: BlockHash) {
      const witnessing = fetchWitness(heavy, hash).catch((error: unknown) => {
        if (!isTimeout(error)) throw error
        return undefined
      })
      const [block, outcome] = await Promise.all([fetchBlock(client, hash), witnessing])
      if (block === undefined) return undefined
      if (outcome !== undefined && 'witness' in outcome) {
        noWitness.resolved()
        return { block, witness: outcome.witness }
      }
      if (outcome !== undefined && outcome.error.code !== CODE.tooLarge) {
        const lacks = await prunedStateFor(block.header.number, client)
        if (lacks !== 'nothing') return lacks === 'all' ? 'gap' : gapIfPersistent(hash, outcome.error.message)
      }
      noWitness.report({
        block: block.header.number,
        reason: outcome?.error.message ?? 'the request timed out',
      })
      return proofs.fetch(hash)
    },
    async execute(fetched, executor) {
      if (fetched.source !== undefined) return proofs.execute(fetched, executor)
      const outcome = await executeComplete({ ...fetched, hasFallback: true }, executor)
      if (!('rejection' in outcome) || outcome.rejection.field !== 'witness') return outcome
      const { block, expected } = outcome.rejection
      log.debug('completing witness with eth_getProof', { block: block.number, missing: expected })
      return proofs.execute({ ...fetched, source: 'proofs' }, executor)
    },
  }
}
