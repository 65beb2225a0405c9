/**
 * State keys that a call read but this replica lacks. RPC threads and compute workers send them to the state
 * fetcher.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import type { Hex } from '#base/lib/bytes.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'

export interface MissingKeys {
  /** The store's start block, which identifies its base state. */
  readonly first: BlockHash
  /** A canonical block that the replica has applied. The keys have not changed since the start block. */
  readonly block: BlockHash
  /** The state root of `block`. */
  readonly stateRoot: Uint8Array
  /** The caller whose call has missed them. */
  readonly callerKey?: CallerKey
  readonly keys: readonly MissingKey[]
}

export type MissingKey =
  | { readonly kind: 'account'; readonly address: Hex }
  | { readonly kind: 'slot'; readonly address: Hex; readonly slot: Hex }
  /** Code of the account at this address. */
  | { readonly kind: 'code'; readonly address: Hex }
