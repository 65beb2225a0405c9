/**
 * Fetches the state that blocks read as witnesses: the client gives the part of the state before a block in
 * one answer (`debug_executionWitness`). A block that reads many large contracts has a witness over the limit
 * of an answer. It is proven by many small answers instead. Such answers also complete a witness: op-geth's
 * do not prove that an account is absent.
 */
import type { BlockHash } from '#chain/block/block-ref.ts'
import { type Logger, logTrouble } from '#ports/logger.ts'
import { CODE } from '#rpc/errors.ts'
import { isTimeout } from '#roles/master/client/calls.ts'
import type { ExecutionClient } from '#roles/master/client/client.ts'
import { fetchBlock } from '#roles/master/client/fetch.ts'
import { fetchWitness } from '#roles/master/client/fetch-witness.ts'
import { executeWhole } from '#roles/master/execute/messages.ts'
import { isGap } from './kept-states.ts'
import type { Way } from './source.ts'

export interface WitnessParts {
  /** A connection of its own for witnesses, so that no light call waits behind megabytes. */
  readonly heavy: ExecutionClient
  /** For blocks whose witness is refused, too large, too slow or incomplete. */
  readonly proofs: Way
  readonly log: Logger
}

export function witnessWay(client: ExecutionClient, { heavy, proofs, log }: WitnessParts): Way {
  const noWitness = logTrouble(log, {
    says: 'the client gives no witness of a block: the block is proven by eth_getProof',
    over: 'the client gives witnesses again',
  })
  return {
    source: 'witness',
    async fetch(hash: BlockHash) {
      const witnessing = fetchWitness(heavy, hash).catch((thrown: unknown) => {
        if (!isTimeout(thrown)) throw thrown
        return undefined
      })
      const [block, outcome] = await Promise.all([fetchBlock(client, hash), witnessing])
      if (block === undefined) return undefined
      if (outcome !== undefined && 'witness' in outcome) {
        noWitness.over()
        return { block, witness: outcome.witness }
      }
      const isRefused = outcome !== undefined && outcome.error.code !== CODE.tooLarge
      if (isRefused && (await isGap(block.header.number, client))) return 'gap'
      noWitness.met({ block: block.header.number, reason: outcome?.error.message ?? 'it is too slow' })
      return proofs.fetch(hash)
    },
    async execute(fetched, executor) {
      if (fetched.source !== undefined) return proofs.execute(fetched, executor)
      const outcome = await executeWhole({ ...fetched, mayBeTold: true }, executor)
      if (!('refusal' in outcome) || outcome.refusal.field !== 'witness') return outcome
      const { block, expected } = outcome.refusal
      log.debug('a witness is completed by eth_getProof', { block: block.number, lacks: expected })
      return proofs.execute({ ...fetched, source: 'proofs' }, executor)
    },
  }
}
