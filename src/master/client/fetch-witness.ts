/**
 * Fetches block witnesses with `debug_executionWitness`. They are only decoded here; the executor verifies
 * them.
 */
import type { BlockHash } from '#chain/block/block-ref.ts'
import { type Witness, witnessFromJson } from '#chain/block/witness.ts'
import { Fault, messageOf } from '#lib/fault.ts'
import { CODE } from '#rpc/errors.ts'
import { isResponseTooLarge, type RpcError } from './calls.ts'
import type { ExecutionClient } from './client.ts'

export type WitnessOutcome = { readonly witness: Witness } | { readonly error: RpcError }

/**
 * Fetches the witness of a block, or the client's JSON-RPC error.
 *
 * @throws Fault master/client-bad-response, and the errors of ExecutionClient.request
 */
export async function fetchWitness(client: ExecutionClient, hash: BlockHash): Promise<WitnessOutcome> {
  const outcome = await client.request('debug_executionWitness', [hash]).catch((error) => {
    // This includes the other witnesses on a WebSocket that an oversized one has closed. Retrying them together
    // would close it again, so they all fall back to proofs.
    if (!isResponseTooLarge(error)) throw error
    return { error: { code: CODE.tooLarge, message: messageOf(error) } }
  })
  if ('error' in outcome) return outcome
  try {
    return { witness: witnessFromJson(outcome.result) }
  } catch (cause) {
    if (!(cause instanceof Fault)) throw cause
    const message = `cannot decode witness of block ${hash} from execution client: ${messageOf(cause)}`
    throw new Fault('master/client-bad-response', message, { block: hash }, { cause })
  }
}
