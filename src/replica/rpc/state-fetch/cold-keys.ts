/** State that a call read and this replica does not have: from an answer or compute thread to the thread that fetches it. */
import type { BlockHash } from '#chain/block/block-ref.ts'
import type { Hex } from '#lib/bytes.ts'

export interface ColdKeys {
  /** The block that the store began at, which names its base. */
  readonly first: BlockHash
  /** A block of the chain that the replica has applied. The keys have had one value since the store began. */
  readonly block: BlockHash
  /** In that block's header. */
  readonly stateRoot: Uint8Array
  readonly keys: readonly ColdKey[]
}

export type ColdKey =
  | { readonly kind: 'account'; readonly address: Hex }
  | { readonly kind: 'slot'; readonly address: Hex; readonly slot: Hex }
  /** Code of the account at this address. */
  | { readonly kind: 'code'; readonly address: Hex }
