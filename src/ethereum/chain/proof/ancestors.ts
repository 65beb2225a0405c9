/** Resolves a block's ancestor hashes from untrusted headers, by following parent hashes. */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { headerFromRlp } from '#ethereum/chain/header/header-rlp.ts'
import { fromHex } from '#base/lib/bytes.ts'
import { Preimages } from './preimages.ts'

export interface Ancestors {
  /** The parent header, or undefined if it was not supplied. */
  readonly parent: Header | undefined
  /** Returns an ancestor's hash, or undefined if a header between it and the block was not supplied. */
  hashAt(number: number): BlockHash | undefined
}

/**
 * Creates a lookup of a block's ancestors. Headers that do not link to the block are ignored.
 *
 * @param headers RLP-encoded, in any order
 * @throws Fault chain/rlp, chain/malformed if a linked header cannot be decoded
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
  /** Ancestor hashes, starting with the parent's. */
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
