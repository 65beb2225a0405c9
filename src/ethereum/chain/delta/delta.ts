/**
 * The delta: a block's net state change. It depends only on the states before and after the block. An account
 * is listed iff its existence, nonce, balance or code hash differs, and a slot iff its value differs. As in
 * the state trie, accounts and slots are identified by the keccak-256 hashes of their keys, and entries are
 * sorted by those hashes. Honest masters therefore produce identical deltas, even from a source that lacks
 * the *plain* keys, which are the unhashed addresses and slot keys.
 *
 * A delta is stored as columns rather than objects, because columns can be hashed, sent and stored without
 * conversion. A column is one byte array with one field of all entries: `n × 32` below means 32 bytes for
 * each entry.
 */
import type { Address } from '#ethereum/chain/block/block-ref.ts'

export interface Delta {
  readonly accounts: AccountColumns
  /** The changed slots. An account that does not exist after the block has none here. */
  readonly slots: SlotColumns
  /** n × 32, sorted: the hashes of the accounts that had storage before the block and do not exist after it. */
  readonly cleared: Uint8Array
  /** New codes, sorted by hash. Each is new for its account; another account may already have it. */
  readonly codes: readonly Code[]
  /**
   * The plain keys. Present only if the source knew the plain key of every row. They are not part of the
   * delta's hash.
   */
  readonly preimages?: DeltaPreimages
}

/** The plain keys of a delta, in the order of its rows. */
export interface DeltaPreimages {
  /** n × 20, one for each account. */
  readonly addresses: Uint8Array
  /** n × 20 and n × 32, one for each slot. */
  readonly slotAddresses: Uint8Array
  readonly slotKeys: Uint8Array
  /** n × 20, one for each entry of `Delta.cleared`. */
  readonly cleared: Uint8Array
}

export interface AccountColumns {
  readonly count: number
  /** n × 32: the hashes of the addresses, strictly ascending. */
  readonly hashes: Uint8Array
  /**
   * n × 1: 1 if the account exists after the block, otherwise 0. For 0, the nonce, balance and code hash are
   * zeros.
   */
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
  /** n × 32: the hashes of the addresses. */
  readonly accountHashes: Uint8Array
  /** n × 32: the hashes of the keys. Strictly ascending by (account hash, hash). */
  readonly hashes: Uint8Array
  /** n × 32: the values after the block. Zero means that the slot is absent. */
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
  /** n × 32: the previous value of each listed slot. Zero means that the slot was absent. */
  readonly slotValues: Uint8Array
}

/** State changes under their plain keys, in any order. */
export interface StateChanges {
  readonly accounts: readonly { readonly address: Address; readonly after: AccountFields | undefined }[]
  readonly slots: readonly SlotChange[]
  /** Accounts whose storage is removed before `slots` are written. */
  readonly cleared: readonly Address[]
  readonly codes: readonly Code[]
}

/** An account without its storage. An integer may be given as big-endian bytes, with or without leading zeros. */
export interface AccountFields {
  readonly nonce: bigint | Uint8Array
  readonly balance: bigint | Uint8Array
  readonly codeHash: Uint8Array
}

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
