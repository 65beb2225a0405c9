import type { Consumer } from './chain-events.ts'

/** Pending transactions for subscriptions. A gateway has them from its masters; a replica hears of none. */
export interface PendingEvents {
  /**
   * Reports each transaction as JSON until the returned function is called. All readers share the bytes. A
   * reader that is lost gets no more.
   * @param form the hash, or the object as in eth_getTransactionByHash
   */
  open(form: 'hash' | 'whole', reader: PendingReader): () => void
  /** Resolves once newly sent transactions are reported. Undefined if they already are. */
  begun(): Promise<void> | undefined
}

export interface PendingReader extends Pick<Consumer, 'lost' | 'owner'> {
  readonly tell: (result: Uint8Array) => void
}
