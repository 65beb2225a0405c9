/**
 * Reads a block hash on the chain of a given head. A gateway compares it with a block that it has served, for
 * example before its group switches to another feed.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import { encodeCall } from '#gateway/forward/master-request.ts'
import { toCheck } from '#gateway/forward/pin.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import type { Link } from '#cluster/link/client.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import { resultOf } from '#ethereum/rpc/subscriptions/read-block.ts'

/**
 * Returns the hash of block `number` on the chain of `head`, or undefined if no source responds in time. It
 * asks the replica first. That may lack the block if its feed started later, so it then asks the nodes that
 * have `head`.
 */
export async function readHash(
  { replica, masters }: { readonly replica: Link | undefined; readonly masters: readonly Link[] },
  head: HeadContext,
  number: number,
): Promise<BlockHash | undefined> {
  const tag = quantityText(number)
  const own = await hashFrom(replica, { head, body: encodeCall('eth_getHeaderByNumber', [tag]) })
  if (own !== undefined) return own

  const body = encodeCall('eth_getBlockByNumber', [tag, false], { at: toCheck(head.head), cause: 'check' })
  return (await Promise.all(masters.map((master) => hashFrom(master, { body })))).find(Boolean)
}

/** Sends a request for a block or a header, and returns the hash in its result. */
async function hashFrom(
  link: Link | undefined,
  request: { readonly head?: HeadContext; readonly body: Uint8Array },
): Promise<BlockHash | undefined> {
  const deadlineMs = gatewayLimits.headWaitMaxMs.value
  const outcome = await link?.request({ ...request, deadlineMs }, new AbortController())

  const json = outcome?.kind === 'response' ? await resultOf(outcome.response) : undefined
  return (JSON.parse(json ?? 'null') as { readonly hash?: BlockHash } | null)?.hash
}
