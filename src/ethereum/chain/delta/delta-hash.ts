/**
 * The delta hash: keccak-256 of a delta's canonical bytes. `docs/internals/feed.md` §3 has the byte layout and test
 * vectors.
 */
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { shortLivedJoin, utf8 } from '#base/lib/bytes.ts'
import type { Delta } from './delta.ts'

const DOMAIN = utf8('drover/delta/2')

/** Computes the 32-byte hash that identifies a delta. */
export function deltaHash(delta: Delta): Uint8Array {
  return keccak256(deltaBytes(delta))
}

/**
 * Serializes a delta for hashing. The result is part of a shared buffer, and must not be kept. Different
 * deltas never have the same bytes, because the length of each section follows from the sections before it.
 */
export function deltaBytes({ accounts, slots, cleared, codes }: Delta): Uint8Array {
  return shortLivedJoin([
    DOMAIN,
    u32s([accounts.count, slots.count, cleared.length / 32, codes.length]),
    accounts.hashes,
    accounts.exists,
    accounts.nonces,
    accounts.balances,
    accounts.codeHashes,
    slots.accountHashes,
    slots.hashes,
    slots.values,
    cleared,
    ...codes.map(({ hash }) => hash),
    u32s(codes.map(({ code }) => code.length)),
    ...codes.map(({ code }) => code),
  ])
}

/** Encodes numbers as big-endian 32-bit integers. */
function u32s(values: readonly number[]): Uint8Array {
  const out = new Uint8Array(4 * values.length)
  // Avoids DataView, for which V8 would first move a short array off its heap.
  for (let at = 0; at < out.length; at++) out[at] = (values[at >> 2] as number) >>> (24 - 8 * (at & 3))
  return out
}
