/**
 * Finds out whether a call failed because the node lacks its block, if the error's message is not in
 * the table. A gateway holds such a read until the served head has followed, and a replica asks another master.
 */
import { hasUnknownMessage, isIndependentOfHead, withKind } from '#ethereum/rpc/dialect/client-errors.ts'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import type { RpcOutcome } from '#master/client/calls.ts'
import type { ExecutionClient } from '#master/client/client.ts'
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
 * Replaces an unknown error of a call that names a block by its hash, if the node turns out to have left that
 * block or pruned its state. An error of the call itself costs one trivial read, and is returned unchanged.
 *
 * @param call.hasProofs whether the node serves `eth_getProof` at all. Its proofs may end before its state does.
 * @throws the errors of ExecutionClient.request
 */
export async function diagnoseError(
  client: Pick<ExecutionClient, 'request'>,
  outcome: RpcOutcome,
  {
    method,
    params,
    hasProofs,
  }: { readonly method: string; readonly params: readonly unknown[]; readonly hasProofs: boolean },
): Promise<RpcOutcome> {
  if (!('error' in outcome) || !hasUnknownMessage(outcome.error)) return outcome
  // The node has rejected the parameters. Only the message counts, since the code alone is weak evidence.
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
  if (await hasState({ blockHash })) return outcome
  // A node that fails at its own head too has another problem.
  if (!(await hasState('latest'))) return outcome
  if ((await canonicalNumberOf(client.request, blockHash)) === undefined)
    // No replica has such a method, so callers expect the node's words.
    return PASS_THROUGH.has(method) ? { error: withKind(outcome.error, 'unknownBlock') } : UNKNOWN_BLOCK
  // Only the methods that read state have their block after other parameters.
  return blocks[0]?.param.index === 0 ? outcome : NO_STATE
}
