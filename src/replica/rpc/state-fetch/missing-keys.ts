/**
 * State keys that a call read but this replica lacks. RPC threads and compute workers send them to the state
 * fetcher.
 */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { Hex } from '#base/lib/bytes.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'

export interface MissingKeys {
  /**
   * The hash of the block that the store's base state belongs to: its start block, or the block of its
   * snapshot.
   */
  readonly first: BlockHash
  /**
   * A canonical block that the replica has applied. The keys have not changed between `first` and this block.
   */
  readonly block: BlockHash
  /** The state root of `block`. */
  readonly stateRoot: Uint8Array
  /** The caller whose call has missed the keys. */
  readonly callerKey?: CallerKey
  readonly keys: readonly MissingKey[]
}

/** The lengths of the keys in a request to a complete replica: an address, an address and a slot, or a code hash. */
export const PEER_KEY_BYTES = { account: 20, slot: 52, code: 32 }
/**
 * The most keys in one request to a complete replica. Reading them takes that replica about 20 ms, which is
 * as long as a batch may run without yielding.
 */
export const PEER_KEYS_MAX = 2_048

/** Keys to fetch from a complete replica. */
export interface PeerKeys extends Pick<MissingKeys, 'first'> {
  /** The identity of the store's feed. */
  readonly feed: string
  /**
   * The blocks at which the keys may be read, newest first. The keys have the same values after each of them.
   */
  readonly blocks: readonly BlockRef[]
  readonly keys: readonly Hex[]
}

export type MissingKey =
  | { readonly kind: 'account'; readonly address: Hex }
  | { readonly kind: 'slot'; readonly address: Hex; readonly slot: Hex }
  /** Code of the account at this address. */
  | { readonly kind: 'code'; readonly address: Hex }
