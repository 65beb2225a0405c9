/** The nodes of the head switch simulation, as their masters report them to a gateway. */
import type { DecidedHead } from '#ethereum/chain/block/decided-head.ts'
import type { Node } from '#gateway/head/machine/follow-node.ts'
import { RECENT_BLOCKS } from '#ethereum/chain/block/client-chain.ts'
import type { SimChain } from './chain.ts'

export const CALLS_MAX = 32

/** Returns the report of a healthy node at this head. */
export function nodeAt(clientId: string, at: DecidedHead, chain: SimChain): Node {
  const { head, safe, finalized } = at
  return {
    clientId,
    blocks: [
      head,
      ...chain
        .ancestorsOf(at)
        .slice(1 - RECENT_BLOCKS)
        .reverse(),
    ],
    safe,
    finalized,
    blockTimeMs: 0,
    provenNumber: head.number,
    isDisproved: false,
    callsMax: CALLS_MAX,
    isAvailable: true,
  }
}
