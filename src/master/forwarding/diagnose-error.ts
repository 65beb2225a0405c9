/**
 * Finds out whether a call failed because the execution client lacks its block, if the error's message is not in
 * the table. A gateway holds such a read until the served head has followed, and a replica asks another master.
 */
import { hasUnknownMessage, isIndependentOfHead } from '#rpc/dialect/client-errors.ts'
import { CODE } from '#rpc/errors.ts'
import { methodOf } from '#rpc/method-table.ts'
import type { RpcOutcome } from '#master/client/calls.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { canonicalNumberOf } from '#master/profile/adapt-calls.ts'

const HASH = /^0x[\da-f]{64}$/i
const ZERO_ADDRESS = `0x${'00'.repeat(20)}`
/** Methods that name a block first, although the method table gives no position. Other hashes are transactions'. */
const BLOCK_FIRST =
  /(Block|Header|Count)ByHash$|ByBlockHash|^eth_get(Logs|BlockReceipts)$|^debug_(getRaw(Block|Header|Receipts)|executionWitness|intermediateRoots)$/
const UNKNOWN_BLOCK: RpcOutcome = { error: { code: CODE.server, message: 'block not found' } }
const NO_STATE: RpcOutcome = { error: { code: CODE.server, message: 'historical state is not available' } }

/**
 * Replaces an unknown error of a call that names a block by its hash, if the client turns out to have left that
 * block or pruned its state. An error of the call itself costs one trivial read, and is returned unchanged.
 *
 * @param call.hasProofs whether the client serves `eth_getProof` at all. Its proofs may end before its state does.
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
  // The client has rejected the parameters. Only the message counts, since the code alone is weak evidence.
  if (isIndependentOfHead({ ...outcome.error, code: CODE.server })) return outcome
  const index = methodOf(method)?.block?.index ?? (BLOCK_FIRST.test(method) ? 0 : undefined)
  const selector = index === undefined ? undefined : params[index]
  const blockHash = (selector as { readonly blockHash?: unknown } | null | undefined)?.blockHash ?? selector
  if (typeof blockHash !== 'string' || !HASH.test(blockHash)) return outcome
  const hasState = async (block: unknown): Promise<boolean> => {
    const found = await (method === 'eth_getProof' && hasProofs
      ? client.request(method, [ZERO_ADDRESS, [], block])
      : client.request('eth_getBalance', [ZERO_ADDRESS, block]))
    return 'result' in found && found.result !== null
  }
  if (await hasState({ blockHash })) return outcome
  // A client that fails at its own head too has another problem.
  if (!(await hasState('latest'))) return outcome
  if ((await canonicalNumberOf(client.request, blockHash.toLowerCase())) === undefined) return UNKNOWN_BLOCK
  // Only the methods that read state have their block after other parameters.
  return index === 0 ? outcome : NO_STATE
}
