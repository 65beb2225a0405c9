/**
 * Codec for the part of a master's status that lists its node's recent blocks. With it, gateways can serve
 * the node's head while the feed or the replicas are stalled.
 */
import type { ClientChain } from '#ethereum/chain/block/client-chain.ts'
import { type LinkReader, type LinkWriter, malformed } from './bytes.ts'

export function writeClientChain(out: LinkWriter, chain: ClientChain): void {
  const [head, ...ancestors] = chain.blocks
  out.block(head).u8(ancestors.length)
  for (const { hash } of ancestors) out.hash(hash)

  out.text(chain.clientId).block(chain.safe).block(chain.finalized).u32(chain.blockTimeMs)
  out.u64(chain.provenNumber).flag(chain.isDisproved).u32(chain.callsMax)
}

export function readClientChain(reader: LinkReader): ClientChain {
  const head = reader.block()
  const length = reader.u8()
  if (length > head.number) throw malformed('a block is below the genesis block')
  const ancestors = Array.from({ length }, (_, i) => ({ number: head.number - 1 - i, hash: reader.hash() }))

  return {
    blocks: [head, ...ancestors],
    clientId: reader.text(),
    safe: reader.block(),
    finalized: reader.block(),
    blockTimeMs: reader.u32(),
    provenNumber: reader.u64(),
    isDisproved: reader.flag(),
    callsMax: reader.u32(),
  }
}
