/**
 * Pins a call to the served chain, so that its result is right at the request's head whichever node or upstream
 * serves it (P3 in docs/internals/promises.md).
 *
 * The pinned call names its block by hash if the method accepts one. Otherwise its tags become numbers, and
 * it carries `at`, a block that must be canonical at the server before and after the call.
 *
 * Some calls cannot be pinned completely, such as a read of `pending`. For those, the server also reports its
 * head, and the gateway delays the response until it serves that head itself (hold.ts).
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

/**
 * Returns a call's `Need`, which lists the blocks that it reads at a head. Block and transaction hashes are
 * resolved to numbers as far as `known` has them.
 */
export function needAt(call: Unpinned, head: HeadContext, known: KnownBlocks): Need {
  const { blocks } = needOf(call, { head })
  const numberOf = ({ hash }: NamedHash) =>
    known[blocks.findIndex(({ named }) => named?.hash === hash)]?.number
  return needOf(call, { head, numberOf })
}

/**
 * Pins a call, and returns the request to send to a node or an upstream. The first case that applies decides:
 *
 * 1. The method accepts a block hash, and the hash of its served block is known: the call names that hash.
 * 2. The call itself names the hash of a served block, or of a transaction in one: that block is `at`.
 * 3. Otherwise the call keeps its numbers, and `at` is a block that descends from them.
 *
 * @param searched the served head, and the blocks in which a replica has looked in vain for a hash that the
 * call names: those from `chainFrom` up to that head
 * @param known what is known of the blocks that the call selects
 */
export function pin(call: Unpinned, searched: SearchedRange, known: KnownBlocks): ForwardRequest {
  const { head } = searched
  const need = needAt(call, head, known)
  const request = { ...searched, method: call.method, params: withoutTags(call.params, need) }
  const [first] = need.blocks
  const { number = 0, hash } = known[0] ?? {}
  const isUnfinalized = number > head.finalized.number

  // Case 1. If the block's hash is not known, name the block by its number, and go on to case 3.
  const isServed = first?.number !== undefined && first.number <= head.head.number
  if (isServed && first.param.takesHash && first.value !== 'earliest') {
    const selector = hash === undefined ? quantityText(first.number) : { blockHash: hash }
    if (first.named === undefined) request.params = withParam(call.params, first.param.index, selector)
    // `held` marks the block as known to exist.
    if (hash !== undefined)
      return { ...request, held: true, blockNumber: number, leftIf: leftIf({ number, hash }, head) }
  }

  // Case 2. After a reorg, the server may lack that block, or have the transaction in another one. A finalized
  // block needs no check.
  if (need.named !== undefined && hash !== undefined)
    return { ...request, blockNumber: number, ...(isUnfinalized && { at: toCheck({ number, hash }) }) }

  // Case 3.
  const pinned: { -readonly [Key in keyof ForwardRequest]: ForwardRequest[Key] } = request
  const namesNumber = need.blocks.some((one) => one.number !== undefined && one.value !== 'earliest')
  if (namesNumber) pinned.at = toCheck(anchorOf(need, known, head))

  // If the call names a hash here, its block may be on a side chain. Send that block's number only if it is above
  // the finalized block, because a master caches the responses about finalized numbers.
  if (need.named && isUnfinalized && number <= head.head.number) pinned.blockNumber = number
  pinned.reportHeadFrom = reportHeadFrom(call.method, need, searched)
  return pinned
}

/**
 * Returns the block for `at`: the oldest one with a known hash that is, or descends from, the newest block
 * that a call reads. An old block is best, because a server may not have the later ones yet.
 */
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

/**
 * Returns the block number from which on a response may contradict the served chain. If the response may
 * depend on that block or a later one, the server reports its head with it, and the gateway waits until it
 * serves that head. Returns undefined if the call reads only served blocks, or looks up a transaction, whose
 * response is rewritten instead (transaction-lookup.ts).
 *
 * @param need the blocks that the call reads. `isOpen` means that it may read others too, such as `pending`.
 * @param searched as in `pin`, or undefined if no head is served yet, so that every block counts
 */
export function reportHeadFrom(
  method: string,
  need: Need,
  searched: SearchedRange | undefined,
): number | undefined {
  const newest = searched?.head.head.number ?? -1
  const isPinned = !need.isOpen && need.blocks.every(({ number = Infinity }) => number <= newest)
  if (isPinned || hasTrait(method, 'lookup')) return undefined
  if (searched === undefined) return 0

  // The exact number matters only if the call names a hash, and the server finds it. A block needs no check
  // if it is finalized, because all branches share it. Nor does one below `chainFrom`, the replica's oldest
  // block, because that replica cannot contradict it. A block after the served head (`newest`) always does.
  return Math.max(Math.min(searched.chainFrom, newest + 1), searched.head.finalized.number + 1)
}

/**
 * Lists the errors of a pinned call which mean that the node has moved away from its block, so that the call
 * should be repeated at the next served head. reth forgets a block as soon as a reorg removes it
 * (`unknownBlock`), and by default returns state proofs only for its own head (`prunedState`).
 */
function leftIf({ number, hash }: BlockRef, { head, finalized }: HeadContext): ErrorKind[] {
  if (hash === head.hash) return ['unknownBlock', 'prunedState']
  return number > finalized.number ? ['unknownBlock'] : []
}
