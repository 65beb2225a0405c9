/**
 * The delta: a block's net state change. It depends only on the states before and after the block. An account
 * is listed iff its existence, nonce, balance or code hash differs, and a slot iff its value differs. Entries
 * are sorted by address, then slot, as unsigned bytes, so honest masters produce identical deltas even from
 * different sources.
 *
 * A delta is stored as columns rather than objects, because columns can be hashed, sent and stored without
 * conversion.
 */
import type { Address } from '#chain/block/block-ref.ts'

export interface Delta {
  readonly accounts: AccountColumns
  readonly slots: SlotColumns
  /**
   * n × 20, sorted. Only before EIP-6780: accounts that had storage at the parent and were deleted at the end
   * of a transaction of the block. Their listed slots are *all* their non-zero slots after the block.
   */
  readonly cleared: Uint8Array
  /** New codes, sorted by hash. Each is new for its account; another account may already have it. */
  readonly codes: readonly Code[]
}

export interface AccountColumns {
  readonly count: number
  /** n × 20, strictly ascending. */
  readonly addresses: Uint8Array
  /** n × 1: 1 exists after the block, 0 does not (then nonce, balance and code hash are zeros). */
  readonly exists: Uint8Array
  /** n × 8, big-endian. */
  readonly nonces: Uint8Array
  /** n × 32, big-endian. */
  readonly balances: Uint8Array
  /** n × 32; the hash of no bytes where there is no code. */
  readonly codeHashes: Uint8Array
}

export interface SlotColumns {
  readonly count: number
  /** n × 20. */
  readonly addresses: Uint8Array
  /** n × 32; strictly ascending by (address, key). */
  readonly keys: Uint8Array
  /** n × 32 after the block; zero means absent. */
  readonly values: Uint8Array
}

export interface Code {
  /** 32 bytes. */
  readonly hash: Uint8Array
  readonly code: Uint8Array
}

/**
 * The values that a delta replaces, in the order of its columns. They are not part of its hash. A store with
 * partial state needs them to keep state history and to undo the block.
 */
export interface ValuesBefore {
  /** Like the columns of {@link AccountColumns} with these names, before the block. */
  readonly exists: Uint8Array
  readonly nonces: Uint8Array
  readonly balances: Uint8Array
  readonly codeHashes: Uint8Array
  /** n × 32, of each listed slot; zero means absent. */
  readonly slotValues: Uint8Array
}

/** A changed account, as input to `makeDelta`. */
export interface AccountChange {
  readonly address: Address
  /** Undefined where the account does not exist after the block. */
  readonly after:
    | { readonly nonce: bigint; readonly balance: bigint; readonly codeHash: Uint8Array }
    | undefined
}
export interface SlotChange {
  readonly address: Address
  readonly key: Uint8Array
  readonly value: Uint8Array
}
