/** Reads a block hash from a replica of a standby feed, to compare that feed's chain with the served one. */
import type { BlockHash } from '#chain/block/block-ref.ts'
import type { HeadContext } from '#chain/block/head-context.ts'
import { resultOf } from '#rpc/subscriptions/read-block.ts'
import { utf8 } from '#lib/bytes.ts'
import type { Link } from '#link/client.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import { quantityText } from '#rpc/encode/encode.ts'

/**
 * Returns the hash of block `number` on the chain of `head`, or undefined if the replica does not return it
 * in time.
 */
export async function readHash(
  link: Link | undefined,
  head: HeadContext,
  number: number,
): Promise<BlockHash | undefined> {
  const call = { jsonrpc: '2.0', id: 1, method: 'eth_getHeaderByNumber', params: [quantityText(number)] }
  const request = { head, body: utf8(JSON.stringify(call)), deadlineMs: gatewayLimits.headWaitMaxMs.value }
  const outcome = await link?.request(request, new AbortController())
  const json = outcome?.kind === 'response' ? await resultOf(outcome.response) : undefined
  return (JSON.parse(json ?? 'null') as { readonly hash?: BlockHash } | null)?.hash
}
