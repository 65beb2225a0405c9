/**
 * Finds out whether a call failed because the node lacks its block, if the error's message is not one that
 * Drover knows. The cause matters: a gateway then delays the read until the served head has changed, and a
 * replica asks another master.
 */
import { hasUnknownMessage, isIndependentOfHead, withKind } from '#ethereum/rpc/dialect/client-errors.ts'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import type { Requester, RpcOutcome } from '#master/client/calls.ts'
import { canonicalNumberOf } from '#master/profile/adapt-calls.ts'
import { needOf } from '#ethereum/rpc/methods/need.ts'
import { PASS_THROUGH } from '#ethereum/rpc/pass-through/table.ts'

const ZERO_ADDRESS = `0x${'00'.repeat(20)}`
const UNKNOWN_BLOCK: RpcOutcome = {
  error: withKind({ code: CODE.server, message: 'block not found' }, 'unknownBlock'),
}
const NO_STATE: RpcOutcome = {
  error: withKind({ code: CODE.server, message: 'historical state is not available' }, 'prunedState'),
}

/**
 * Replaces an unknown error of a call that names a block by its hash, if the node turns out to have dropped
 * that block in a reorg, or to have pruned its state. An error of the call itself costs one trivial read, and
 * is returned unchanged.
 *
 * @param call.hasProofs whether the node serves `eth_getProof` at all. If so, that method is diagnosed with a
 * proof, because the node may keep proofs for fewer blocks than state.
 * @throws the errors of ExecutionClient.request
 */
export async function diagnoseError(
  client: Requester,
  outcome: RpcOutcome,
  {
    method,
    params,
    hasProofs,
  }: { readonly method: string; readonly params: readonly unknown[]; readonly hasProofs: boolean },
): Promise<RpcOutcome> {
  if (!('error' in outcome) || !hasUnknownMessage(outcome.error)) return outcome

  // Keep an error that no block affects, such as one that rejects the parameters. Judge by its message alone,
  // since the code is weak evidence.
  if (isIndependentOfHead({ ...outcome.error, code: CODE.server })) return outcome

  const { named, blocks } = needOf({ method, params })
  if (named?.by !== 'block') return outcome

  const blockHash = named.hash
  const hasState = async (block: unknown): Promise<boolean> => {
    const found = await (method === 'eth_getProof' && hasProofs
      ? client.request(method, [ZERO_ADDRESS, [], block])
      : client.request('eth_getBalance', [ZERO_ADDRESS, block]))
    return 'result' in found && found.result !== null
  }

  // Keep the error if the node has the block's state, or fails at its own head too, which is a different problem.
  if (await hasState({ blockHash })) return outcome
  if (!(await hasState('latest'))) return outcome

  // Report a block that is not canonical as unknown. For a method that only nodes serve (`PASS_THROUGH`),
  // keep the node's message, because callers expect no other.
  if ((await canonicalNumberOf(client.request, blockHash)) === undefined)
    return PASS_THROUGH.has(method) ? { error: withKind(outcome.error, 'unknownBlock') } : UNKNOWN_BLOCK

  // The block is canonical, so its state is pruned. That explains the error only if the method reads state.
  // Such methods take their block after other parameters, like `eth_getBalance`, and the others take it
  // first.
  return blocks[0]?.param.index === 0 ? outcome : NO_STATE
}
