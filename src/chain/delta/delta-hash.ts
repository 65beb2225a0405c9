/** deltaHash: keccak-256 over a delta's canonical bytes. Byte layout and vectors: docs/feed.md §3. */
import { keccak256 } from '#wasm/keccak.ts'
import { shortLivedJoin, utf8 } from '#lib/bytes.ts'
import type { Delta } from './delta.ts'

const DOMAIN = utf8('drover/delta/1')

/** 32 bytes. */
export function deltaHash(delta: Delta): Uint8Array {
  return keccak256(deltaBytes(delta))
}

/**
 * The bytes to hash. Different deltas never have the same bytes, because the length of each part follows from
 * the parts before it. The array is short-lived.
 */
export function deltaBytes({ accounts, slots, cleared, codes }: Delta): Uint8Array {
  return shortLivedJoin([
    DOMAIN,
    u32s([accounts.count, slots.count, cleared.length / 20, codes.length]),
    accounts.addresses,
    accounts.exists,
    accounts.nonces,
    accounts.balances,
    accounts.codeHashes,
    slots.addresses,
    slots.keys,
    slots.values,
    cleared,
    ...codes.map(({ hash }) => hash),
    u32s(codes.map(({ code }) => code.length)),
    ...codes.map(({ code }) => code),
  ])
}

/** Big-endian. */
function u32s(values: readonly number[]): Uint8Array {
  const out = new Uint8Array(4 * values.length)
  // Not by a DataView: V8 would first move a short array out of its heap.
  for (let at = 0; at < out.length; at++) out[at] = (values[at >> 2] as number) >>> (24 - 8 * (at & 3))
  return out
}
