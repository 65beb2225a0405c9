/**
 * The control store: a small map of texts on which all processes agree (docs/control.md). Drover's own members
 * or an etcd stand behind it. One contract test runs on both.
 *
 * Each call retries until its deadline, and a write takes effect at most once. Each call may throw the Faults
 * control/invalid, control/busy and control/unavailable. After the last one a write may still take effect.
 */
export interface Control {
  /** The default is a linearizable read. */
  get(key: string, read?: Read): Promise<Item | undefined>
  /** All keys with the prefix at one revision, sorted. @throws Fault control/too-many */
  list(prefix: string, read?: Read): Promise<Listing>
  /** All puts at one revision if all guards hold, else none. @throws Fault control/full */
  write(puts: readonly Put[], guards?: readonly Guard[]): Promise<Written>
  /** @throws Fault control/full */
  grant(ttlMs: number): Promise<Lease>
  /** False if the lease has ended. */
  renew(lease: string): Promise<boolean>
  /** Ends the lease and deletes its keys. */
  revoke(lease: string): Promise<void>
  /**
   * Every change above the revision `after`, once and in order, until the signal is aborted. The changes of one
   * revision come together. A watch waits for a store that is down.
   * @throws Fault control/too-old: list again, and watch from that revision
   */
  watch(prefix: string, after: number, signal: AbortSignal): AsyncIterable<readonly Change[]>
  close(): void
}

/** No read shows a client a state before one that this client has seen or written. */
export type Read =
  /** Sees every finished write. The leader asks a quorum. */
  | 'linearizable'
  /** The same without a message, as long as clocks keep their rates. */
  | 'lease'
  /** Linearizable, and answered by a follower. */
  | 'follower'
  /** Sees every write that finished this long before the call. */
  | { readonly staleMs: number }
  /** The state of any member, also without a quorum. */
  | 'any'

export interface Item {
  readonly key: string
  readonly value: string
  /** Of its last write. Revisions grow, with gaps. */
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

/** Holds if the key has this revision. An absent key has the revision 0. */
export type Guard = Pick<Item, 'key' | 'revision'>

export type Change = Pick<Put, 'value'> & Guard

export type Written =
  | { readonly kind: 'done'; readonly revision: number }
  | { readonly kind: 'conflict' | 'noLease' }

export interface Lease {
  readonly id: string
  /** May be more than was asked for. The lease lasts so long from the *call* of `grant`, and of each `renew`.
   *  An etcd whose leader stalls may end it earlier (docs/control.md). */
  readonly ttlMs: number
}

/** The order of a list, and of the changes within a revision. */
export function byKey(a: { readonly key: string }, b: { readonly key: string }): number {
  return a.key < b.key ? -1 : Number(a.key > b.key)
}
