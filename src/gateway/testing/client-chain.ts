/** Builds what a master reports of its node, with the blocks of the stub replicas. */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { type ClientChain, RECENT_BLOCKS } from '#ethereum/chain/block/client-chain.ts'
import { block } from './stub-replica.ts'

/** Returns a master's report of a healthy node. From block `fork` on, its chain is on branch 1. */
export function chainAt(
  number: number,
  { fork = Infinity, ...changes }: Partial<ClientChain> & { readonly fork?: number } = {},
): ClientChain {
  const at = (height: number): BlockRef => block(height, Number(height >= fork))
  return {
    clientId: 'a',
    blocks: [at(number), ...Array.from({ length: RECENT_BLOCKS - 1 }, (_, i) => at(number - 1 - i))],
    safe: block(90),
    finalized: block(80),
    blockTimeMs: 1_000,
    provenNumber: number,
    isDisproved: false,
    callsMax: 32,
    ...changes,
  }
}
