/**
 * A replica as the only member of the gateway behind its own port. Both run in one thread, so the link between them
 * is made of function calls, and the gateway serves whichever head the store has.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import type { RpcError } from '#ethereum/rpc/server/errors.ts'
import type { LinkEvents } from './client.ts'

export interface SoleReplica {
  /** Opens the link as soon as the replica has a store, and reports its events until the replica stops. */
  connect(events: Pick<LinkEvents, 'onOpen' | 'onStatus' | 'onMove'>): void
  /** Returns the head of the store's latest commit, or undefined while there is no store. */
  head(): HeadContext | undefined
  /**
   * Returns the error for a read at that head if the replica is catching up, or has stopped following the feed. The head
   * may then be old, or on a removed branch.
   */
  refusal(): RpcError | undefined
  /** Returns the newest block that the rest of the feed cannot change, if there is one that can be read now. */
  finalizedHead(): HeadContext | undefined
  /** Returns the number of a block on the store's chain. The store may have only its state, as of a snapshot's block. */
  numberOf(hash: BlockHash): number | undefined
  /** Returns true if two masters have derived different changes for a block, so that the state may be wrong. */
  hasSuspectState(): boolean
}
