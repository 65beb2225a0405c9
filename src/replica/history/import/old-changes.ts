/** The state changes of a block from before the feed, as far as a node's word goes. */
import type { Address } from '#ethereum/chain/block/block-ref.ts'

/** The change of an account or of one of its slots. The values are in the store's encoding. */
export interface OldChange {
  readonly address: Address
  readonly slot?: Uint8Array | undefined
  readonly before: Uint8Array
  readonly after: Uint8Array
}

export interface OldChanges {
  /** Includes the slots that a contract has written with their old value after it was destroyed and created again. */
  readonly changes: readonly OldChange[]
  /** The accounts whose storage the block has removed. `changes` lacks the slots that it did not write. */
  readonly wiped: readonly { readonly address: Address; readonly isRecreated: boolean }[]
  /** Code from before the block, which includes that of every account whose code it has changed. */
  readonly codes: readonly Uint8Array[]
}
