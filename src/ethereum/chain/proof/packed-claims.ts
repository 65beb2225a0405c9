/**
 * Encodes claims as one array of bytes, in which form they are cached and sent between threads. It is never stored.
 *
 * The format is the RLP of a list with `[address, flags, nonce?, balance?, codeHash?, code?, [key, value, …]]` for each
 * account. An optional field is an empty list if it is undefined.
 */
import { decodeRlp, encodeRlp, type RlpItem } from '#ethereum/chain/codec/rlp.ts'
import { rlpOf } from '#ethereum/chain/codec/rlp-fields.ts'
import { bigintFrom, fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import type { AccountClaim } from './claims.ts'

const EXISTS = 1
const IS_DELETED = 2
const IS_WIPED = 4
const ABSENT: RlpItem = []

type Optional = Uint8Array | readonly []
type Packed = readonly [Uint8Array, Uint8Array, Optional, Optional, Optional, Optional, readonly Uint8Array[]]

/** Encodes claims. */
export function packClaims(claims: readonly AccountClaim[]): Uint8Array {
  return encodeRlp(
    claims.map(({ address, exists, isWiped, nonce, balance, codeHash, code, slots }) => {
      const flags =
        (exists === true ? EXISTS : 0) | (exists === false ? IS_DELETED : 0) | (isWiped ? IS_WIPED : 0)
      const integers = [nonce, balance].map((value) => (value === undefined ? ABSENT : rlpOf(value)))

      const entries: Uint8Array[] = []
      for (const [key, value] of slots) entries.push(fromHex(key), value)
      return [address, Uint8Array.of(flags), ...integers, codeHash ?? ABSENT, code ?? ABSENT, entries]
    }),
  )
}

/** Decodes the result of `packClaims`. Only code is copied, because a delta keeps it. */
export function unpackClaims(packed: Uint8Array): AccountClaim[] {
  const accounts = decodeRlp(packed, {
    bytesMax: packed.length,
    itemsMax: packed.length,
  }) as readonly Packed[]

  return accounts.map(([address, [flags = 0], nonce, balance, codeHash, code, entries]) => {
    const slots = new Map<Hex, Uint8Array>()
    for (let i = 0; i < entries.length; i += 2)
      slots.set(toHex(entries[i] as Uint8Array), entries[i + 1] as Uint8Array)

    return {
      address,
      exists: flags & (EXISTS | IS_DELETED) ? (flags & EXISTS) !== 0 : undefined,
      nonce: nonce instanceof Uint8Array ? bigintFrom(nonce) : undefined,
      balance: balance instanceof Uint8Array ? bigintFrom(balance) : undefined,
      codeHash: codeHash instanceof Uint8Array ? codeHash : undefined,
      code: code instanceof Uint8Array ? code.slice() : undefined,
      slots,
      isWiped: (flags & IS_WIPED) !== 0,
    }
  })
}
