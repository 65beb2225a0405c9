/**
 * Fetches block witnesses with `debug_executionWitness`. They are only decoded here; the executor verifies
 * them.
 */
import type { BlockHash } from '#chain/block/block-ref.ts'
import { type Witness, witnessFromJson } from '#chain/block/witness.ts'
import { Fault, messageOf } from '#lib/fault.ts'
import { classifyError } from '#rpc/dialect/client-errors.ts'
import { CODE } from '#rpc/errors.ts'
import { isResponseTooLarge, type RpcError } from './calls.ts'
import type { ExecutionClient } from './client.ts'

/** Some clients accept a hash only under the second name. */
export const WITNESS_METHODS = ['debug_executionWitness', 'debug_executionWitnessByBlockHash'] as const
export type WitnessMethod = (typeof WITNESS_METHODS)[number]

export type WitnessOutcome = { readonly witness: Witness } | { readonly error: RpcError }

/**
 * Fetches the witness of a block, or the client's JSON-RPC error.
 *
 * @throws Fault master/client-bad-response, and the errors of ExecutionClient.request
 */
export async function fetchWitness(
  client: ExecutionClient,
  hash: BlockHash,
  method: WitnessMethod = 'debug_executionWitness',
): Promise<WitnessOutcome> {
  const outcome = await client.request(method, [hash]).catch((error) => {
    // This includes the other witnesses on a WebSocket that an oversized one has closed. Retrying them together
    // would close it again, so they all fall back to proofs.
    if (!isResponseTooLarge(error)) throw error
    return { error: { code: CODE.tooLarge, message: messageOf(error) }, isOurLimit: true }
  })
  if ('error' in outcome) {
    // Clients use the code for an oversized response for other errors too.
    const isTooLarge = 'isOurLimit' in outcome || classifyError(outcome.error) === 'tooLarge'
    return { error: { ...outcome.error, code: isTooLarge ? CODE.tooLarge : CODE.server } }
  }
  if (outcome.result === null) return { error: { code: CODE.server, message: 'it returned null' } }
  try {
    return { witness: witnessFromJson(outcome.result) }
  } catch (cause) {
    if (!(cause instanceof Fault)) throw cause
    const message = `cannot decode witness of block ${hash} from execution client: ${messageOf(cause)}`
    throw new Fault('master/client-bad-response', message, { block: hash }, { cause })
  }
}
