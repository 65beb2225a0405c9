/**
 * Interface of the control store: a small, strongly consistent key-value store shared by all processes
 * (docs/internals/control-store.md). It is backed by Drover's own Raft members or by etcd, and one contract
 * test covers both.
 *
 * As in etcd, a *revision* is a store-wide counter that orders all writes, and a *lease* deletes the keys
 * that are attached to it unless it is renewed in time.
 *
 * Every call retries until its deadline, and a write takes effect at most once. Any call may throw the Faults
 * control/invalid, control/busy and control/unavailable. After control/unavailable, a write may still take
 * effect.
 */
export interface Control {
  /** Reads one key. The default consistency is linearizable. */
  get(key: string, read?: ReadConsistency): Promise<Item | undefined>
  /** Lists all keys with the prefix at one revision, sorted. @throws Fault control/too-many */
  list(prefix: string, read?: ReadConsistency): Promise<Listing>
  /**
   * Applies all puts atomically at one revision if all guarded keys have their expected revisions, and none
   * otherwise.
   *
   * @throws Fault control/full
   */
  write(puts: readonly Put[], guards?: readonly Guard[]): Promise<WriteResult>
  /** Creates a lease. @throws Fault control/full */
  grant(ttlMs: number): Promise<Lease>
  /** Renews a lease. Returns false if it has already ended. */
  renew(lease: string): Promise<boolean>
  /** Ends the lease and deletes its keys. */
  revoke(lease: string): Promise<void>
  /**
   * Yields every change after revision `after`, once and in order, until the signal is aborted. Changes of
   * one revision arrive together. A watch keeps waiting while the store is down.
   *
   * @throws Fault control/too-old if the store has discarded those changes: list again, and watch from that
   *   revision
   */
  watch(prefix: string, after: number, signal: AbortSignal): AsyncIterable<readonly Change[]>
  /**
   * Returns false while the backend accumulates old revisions, so that regular writes would fill it. A
   * backend that never keeps old revisions omits this method.
   */
  isCompacted?(): boolean
  close(): void
}

/**
 * Consistency level of a read. At every level, a client never reads a state older than one it has read or
 * written.
 */
export type ReadConsistency =
  /** Sees every completed write. The leader confirms its leadership with a quorum. */
  | 'linearizable'
  /** Linearizable without a round trip, as long as clock drift is bounded. */
  | 'lease'
  /** Linearizable, but served by a follower. */
  | 'follower'
  /** Sees every write that completed at least this long before the call. */
  | { readonly staleMs: number }
  /** Reads the state of any member, even without a quorum. */
  | 'any'

export interface Item {
  readonly key: string
  readonly value: string
  /** Revision of the key's last write. Revisions increase, with gaps. */
  readonly revision: number
}

export interface Listing {
  readonly revision: number
  readonly items: readonly Item[]
}

export interface Put {
  readonly key: string
  /** Null deletes the key. */
  readonly value: string | null
  /** The key is deleted when this lease ends. */
  readonly lease?: string | undefined
}

/** Precondition of a write: the key must have this revision. An absent key has revision 0. */
export type Guard = Pick<Item, 'key' | 'revision'>

export type Change = Pick<Put, 'value'> & Guard

export type WriteResult =
  { readonly kind: 'done'; readonly revision: number } | { readonly kind: 'conflict' | 'noLease' }

export interface Lease {
  readonly id: string
  /**
   * The granted TTL, which may be longer than requested. It counts from the *call* of `grant` or `renew`.
   * etcd may end the lease earlier if its leader stalls (docs/internals/control-store.md).
   */
  readonly ttlMs: number
}

/** Compares by key. This is the order of a list, and of the changes within one revision. */
export function byKey(a: { readonly key: string }, b: { readonly key: string }): number {
  if (a.key < b.key) return -1
  return a.key > b.key ? 1 : 0
}
