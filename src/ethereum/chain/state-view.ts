/**
 * The `StateView` interface: synchronous reads of the state at one block, for the EVM and all JSON-RPC state
 * methods. A view writes into the caller's buffers, so frequent reads allocate nothing.
 */
import type { Address, Hash32 } from './block/block-ref.ts'

/**
 * The result of a state read. `missing` means that the key is not available locally, as with partial state or
 * a witness; the caller must fetch it and retry. A missing key must never be treated as absent.
 */
export const Lookup = { missing: -1, absent: 0, found: 1 } as const
export type Lookup = (typeof Lookup)[keyof typeof Lookup]

/** The length of an account's record: nonce (8, big-endian) ‖ balance (32, big-endian) ‖ code hash (32). */
export const ACCOUNT_BYTES = 72

export interface StateView {
  /**
   * Writes the account's {@link ACCOUNT_BYTES} to `out`, or returns `absent` if the account does not exist.
   * An empty account exists until it is touched (EIP-161).
   */
  account(address: Address, out: Uint8Array): Lookup
  /** Writes the slot's 32-byte value to `out`, which is zeros if the slot is absent. `slot` is 32 bytes. */
  slot(address: Address, slot: Hash32, out: Uint8Array): Lookup
  /**
   * Returns whether the account has any non-zero slot. A delta must list a deleted account as `cleared`
   * exactly if it had one. A view that cannot tell must omit this method rather than guess.
   */
  hasStorage?(address: Address): boolean
  /**
   * Lists the account's non-zero slots by hash, and by unhashed key too if the view knows it. A delta needs
   * them if its block destroys an account with storage and creates it again. Returns undefined unless the
   * view has all of them.
   */
  slotKeys?(address: Address): Iterable<{ readonly hash: Hash32; readonly key?: Hash32 }> | undefined
  /**
   * Reads by hashed address and slot. This yields the previous values of a delta that has only hashed keys.
   */
  readonly byHash?: HashedReads
  /** Returns the code with this hash, or undefined if it is not available locally (missing). */
  code(codeHash: Hash32): Uint8Array | undefined
  /**
   * Writes the 32-byte hash of block `number` on this view's chain. Only for BLOCKHASH: at most 256 blocks
   * back (8,191 by EIP-2935).
   */
  blockHash(number: number, out: Uint8Array): Lookup
  /**
   * Lets the EVM read this state from the thread's state cache; see `HostState.cachedAt`. A view that wraps
   * another may delegate this method only if it neither changes nor records the values that the store has.
   */
  cachedAt?(): number | undefined
}

/** Reads like a {@link StateView}, but takes the hashes of addresses and slots. */
export interface HashedReads {
  account(hash: Hash32, out: Uint8Array): Lookup
  slot(accountHash: Hash32, hash: Hash32, out: Uint8Array): Lookup
}

/** keccak-256 of no bytes: the code hash of an account without code. */
export const EMPTY_CODE_HASH = '0xc5d2460186f7233c927e7db2dcc703c0e500b653ca82273b7bfad8045d85a470'

/** Wraps a view so that BLOCKHASH reads `hashes` first. Entries that are added to the map later count too. */
export function withBlockHashes(view: StateView, hashes: ReadonlyMap<number, Uint8Array>): StateView {
  return {
    account: (address, out) => view.account(address, out),
    slot: (address, slot, out) => view.slot(address, slot, out),
    code: (hash) => view.code(hash),
    cachedAt: () => view.cachedAt?.(),
    blockHash(number, out) {
      const hash = hashes.get(number)
      if (hash === undefined) return view.blockHash(number, out)
      out.set(hash)
      return Lookup.found
    },
  }
}
