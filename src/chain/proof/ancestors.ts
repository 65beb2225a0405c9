/** Hashes of the blocks below a block, from headers that are linked to it by their hashes. */
import type { BlockHash } from '#chain/block/block-ref.ts'
import type { Header } from '#chain/header/header.ts'
import { headerFromRlp } from '#chain/header/header-rlp.ts'
import { fromHex } from '#lib/bytes.ts'
import { Preimages } from './preimages.ts'

export interface Ancestors {
  /** Undefined where its header is not among those given. */
  readonly parent: Header | undefined
  /** Undefined where a header between the block and `number` is not among those given. */
  hashAt(number: number): BlockHash | undefined
}

/**
 * @param headers RLP, in any order
 * @throws Fault chain/rlp, chain/malformed where a linked header is not one
 */
export function ancestorsOf(
  block: Pick<Header, 'number' | 'parentHash'>,
  headers: readonly Uint8Array[],
): Ancestors {
  const given = new Preimages(headers)
  const read = (hash: BlockHash): Header | undefined => {
    const rlp = given.get(fromHex(hash))
    return rlp && headerFromRlp(rlp)
  }
  const parent = read(block.parentHash)
  /** From the parent down. */
  const hashes = [block.parentHash]
  let oldest = parent
  return {
    parent,
    hashAt(number) {
      const back = block.number - 1 - number
      while (back >= hashes.length && oldest !== undefined) {
        hashes.push(oldest.parentHash)
        oldest = read(oldest.parentHash)
      }
      return hashes[back]
    },
  }
}
