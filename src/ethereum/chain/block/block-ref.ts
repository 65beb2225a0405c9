/**
 * Block references and the branded types for hashes and addresses. A reference holds both number and hash,
 * because a number alone does not identify a block across reorgs.
 */
import type { Hex } from '#base/lib/bytes.ts'

declare const brand: unique symbol

/**
 * keccak-256 of a header, as `0x` and 64 lower-case digits: a string, because it is compared, printed and
 * used as a key.
 */
export type BlockHash = Hex & { readonly [brand]: 'block hash' }

/** An account address of 20 bytes. */
export type Address = Uint8Array & { readonly [brand]?: 'address' }

/** A hash or other word of 32 bytes. */
export type Hash32 = Uint8Array & { readonly [brand]?: 'hash' }

export interface BlockRef {
  readonly number: number
  readonly hash: BlockHash
}

/** Returns whether two references have the same number and hash. */
export function sameBlock(a: BlockRef, b: BlockRef): boolean {
  return a.number === b.number && a.hash === b.hash
}

/** Formats a block reference for logs and errors, such as `12 0xabcdef01…`. */
export function describeBlock(ref: BlockRef): string {
  return `${ref.number} ${ref.hash.slice(0, 10)}…`
}
