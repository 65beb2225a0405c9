/**
 * Pins a call to the served chain, so that its result is right at the request's head whichever node or upstream
 * serves it (P3 in docs/internals/promises.md).
 *
 * A block is named by its hash if the method accepts one. Otherwise tags become numbers, and the call carries `at`, a
 * block that must be canonical at the server before and after the call. A call that may read any other block asks for
 * the server's head, and its response is held until that is served (hold.ts).
 */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import type { ErrorKind } from '#ethereum/rpc/dialect/error-table.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import { hasTrait } from '#ethereum/rpc/methods/method-table.ts'
import { type NamedHash, type Need, needOf, withoutTags, withParam } from '#ethereum/rpc/methods/need.ts'
import type { ForwardRequest } from './master-request.ts'
import type { SearchedRange } from './transaction-lookup.ts'

/** For each block that a call selects, what is known of it. Only a block on the served chain has a hash. */
export type KnownBlocks = readonly ({ readonly number: number; readonly hash?: BlockHash } | undefined)[]

type Unpinned = Pick<ForwardRequest, 'method' | 'params'>

/** Describes what a call reads at a head, with its hashes resolved as far as they are known. */
export function needAt(call: Unpinned, head: HeadContext, known: KnownBlocks): Need {
  const { blocks } = needOf(call, { head })
  const numberOf = ({ hash }: NamedHash) =>
    known[blocks.findIndex(({ named }) => named?.hash === hash)]?.number
  return needOf(call, { head, numberOf })
}

/**
 * Returns the request that is sent for a call.
 *
 * @param searched.chainFrom the first block that a replica has searched
 */
export function pin(call: Unpinned, searched: SearchedRange, known: KnownBlocks): ForwardRequest {
  const { head } = searched
  const need = needAt(call, head, known)
  const request = { ...searched, method: call.method, params: withoutTags(call.params, need) }
  const [only] = need.blocks
  const { number = 0, hash } = known[0] ?? {}
  const isRecent = number > head.finalized.number
  if (
    only?.param.takesHash &&
    only.number !== undefined &&
    only.number <= head.head.number &&
    only.value !== 'earliest'
  ) {
    const selector = hash === undefined ? quantityText(only.number) : { blockHash: hash }
    if (only.named === undefined) request.params = withParam(call.params, only.param.index, selector)
    if (hash !== undefined)
      return { ...request, held: true, blockNumber: number, leftIf: leftIf({ number, hash }, head) }
  }
  // After a reorg, the node may lack the block, or have the transaction in another one.
  if (need.named !== undefined && hash !== undefined)
    return { ...request, blockNumber: number, ...(isRecent && { at: toCheck({ number, hash }) }) }
  return {
    ...request,
    ...(need.blocks.some((one) => one.number !== undefined && one.value !== 'earliest') && {
      at: toCheck(anchorOf(need, known, head)),
    }),
    // A block that a node has found by its hash may be on a side chain, so only its master can tell that it is final.
    ...(need.named && isRecent && number <= head.head.number && { blockNumber: number }),
    reportHeadFrom: reportHeadFrom(call.method, need, searched),
  }
}

/** Returns the oldest block of known hash that descends from all that a call reads. A server may lack the later ones. */
function anchorOf({ range }: Need, known: KnownBlocks, { head, finalized }: HeadContext): BlockRef {
  const { to = Infinity } = range ?? {}
  const hash = known.find((block) => block?.number === to)?.hash
  if (hash !== undefined) return { number: to, hash }
  return finalized.number > 0 && to <= finalized.number ? finalized : head
}

/** Returns a block in the form of `ForwardRequest.at`. */
export function toCheck({ number, hash }: BlockRef): NonNullable<ForwardRequest['at']> {
  return { number: quantityText(number), hash }
}

/** Returns `ForwardRequest.reportHeadFrom` for a call that may read a block after the head. */
export function reportHeadFrom(
  method: string,
  need: Need,
  searched: SearchedRange | undefined,
): number | undefined {
  const newest = searched?.head.head.number ?? -1
  const isPinned = !need.isOpen && need.blocks.every(({ number = Infinity }) => number <= newest)
  if (isPinned || hasTrait(method, 'lookup')) return undefined
  // No replica has searched the blocks before `chainFrom`, and no reorg reaches the finalized ones.
  return searched ? Math.max(Math.min(searched.chainFrom, newest + 1), searched.head.finalized.number + 1) : 0
}

/** reth forgets a block as soon as a reorg removes it, and by default proves only its own head. */
function leftIf({ number, hash }: BlockRef, { head, finalized }: HeadContext): ErrorKind[] {
  if (hash === head.hash) return ['unknownBlock', 'prunedState']
  return number > finalized.number ? ['unknownBlock'] : []
}
