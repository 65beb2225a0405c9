/** Codec for the part of a master's status from which gateways can follow its execution client without the feed. */
import type { BlockRef } from '#chain/block/block-ref.ts'
import { type LinkReader, type LinkWriter, malformed } from './bytes.ts'

/** The number of recent blocks that a master reports. */
export const RECENT_BLOCKS = 32
const VETOES = ['none', 'disproved', 'disputed'] as const

/** An execution client's canonical chain, as its master has last polled it. */
export interface ClientChain {
  /** The same for all masters of one client. */
  readonly clientId: string
  /** The head and its nearest ancestors, newest first. */
  readonly blocks: readonly [head: BlockRef, ...ancestors: BlockRef[]]
  readonly safe: BlockRef
  readonly finalized: BlockRef
  /** 0 if unknown. */
  readonly blockTimeMs: number
  /** The number of the newest block that the master has proven, or has read from the feed, unless `blocks` contradict it. */
  readonly provenNumber: number
  /**
   * - `disproved`: this chain has an invalid block, the one after `provenNumber`.
   * - `disputed`: masters have derived different states, so no chain can be trusted.
   */
  readonly veto: (typeof VETOES)[number]
  /** The feed's `--master-quorum`. */
  readonly quorum: number
  /** The master's cap on forwarded calls. */
  readonly callsMax: number
}

/** Returns whether a block is on a client's chain, or undefined if the reported blocks do not reach its height. */
export function hasBlock(
  { blocks }: Pick<ClientChain, 'blocks'>,
  { number, hash }: BlockRef,
): boolean | undefined {
  const own = blocks[blocks[0].number - number]
  return own && own.hash === hash
}

export function writeClientChain(out: LinkWriter, chain: ClientChain): void {
  const [head, ...ancestors] = chain.blocks
  out.block(head).u8(ancestors.length)
  for (const { hash } of ancestors) out.hash(hash)
  out.text(chain.clientId).block(chain.safe).block(chain.finalized).u32(chain.blockTimeMs)
  out.u64(chain.provenNumber).u8(VETOES.indexOf(chain.veto)).u32(chain.quorum).u32(chain.callsMax)
}

export function readClientChain(reader: LinkReader): ClientChain {
  const [head, length] = [reader.block(), reader.u8()]
  if (length > head.number) throw malformed('a block is below the genesis block')
  return {
    blocks: [
      head,
      ...Array.from({ length }, (_, i) => ({ number: head.number - 1 - i, hash: reader.hash() })),
    ],
    clientId: reader.text(),
    safe: reader.block(),
    finalized: reader.block(),
    blockTimeMs: reader.u32(),
    provenNumber: reader.u64(),
    veto: reader.oneOf(VETOES),
    quorum: reader.u32(),
    callsMax: reader.u32(),
  }
}
