/**
 * Recovers the producer of a Polygon block from its seal. `extraData` starts with 32 vanity bytes and ends
 * with the producer's signature.
 */
import type { Address } from '#chain/block/block-ref.ts'
import { decodeRlp, encodeRlp } from '#chain/codec/rlp.ts'
import { rlpList } from '#chain/codec/rlp-fields.ts'
import type { Header } from '#chain/header/header.ts'
import { keccak256 } from '#wasm/keccak.ts'
import { recoverAddress } from '#wasm/recover.ts'
import { bigintFrom } from '#lib/bytes.ts'

const VANITY_BYTES = 32
const SEAL_BYTES = 65
const EXTRA_FIELD = 12

/**
 * Recovers the address that signed a header.
 *
 * @param signedFields how many leading header fields the seal covers
 * @returns undefined if the header has no valid seal, as in block 0
 */
export function recoverSealer({ rlp, extraData }: Header, signedFields: number): Address | undefined {
  if (extraData.length < VANITY_BYTES + SEAL_BYTES) return undefined
  const seal = extraData.subarray(-SEAL_BYTES)
  const fields = rlpList(decodeRlp(rlp), 'a header').slice(0, signedFields)
  const hash = keccak256(encodeRlp(fields.with(EXTRA_FIELD, extraData.subarray(0, -SEAL_BYTES))))
  return recoverAddress(
    hash,
    seal[64] as number,
    bigintFrom(seal.subarray(0, 32)),
    bigintFrom(seal.subarray(32, 64)),
  )
}
