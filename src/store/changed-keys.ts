/** The keys that a block has changed, as both the store's own history and sealed segments list them. */
import type { Hash32 } from '#ethereum/chain/block/block-ref.ts'
import type { DeltaPreimages } from '#ethereum/chain/delta/delta.ts'

/**
 * The state keys that a block changed. An account is listed only if its own fields changed, not for its
 * slots.
 */
export interface ChangedKeys {
  /** Tagged hashed keys (rows/rows.ts) in ascending order. They may include slots of the cleared accounts. */
  readonly keys: readonly Uint8Array[]
  /** The hashes of the accounts whose storage the block cleared. */
  readonly cleared: readonly Hash32[]
  /** The plain keys of the block's delta, if its frame had them. */
  readonly preimages?: DeltaPreimages | undefined
}
