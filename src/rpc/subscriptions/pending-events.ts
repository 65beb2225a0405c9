/** Interface to the source of pending transactions for subscriptions. */
import type { Backpressure } from './broadcast.ts'
import type { Consumer } from './chain-events.ts'

/** Streams pending transactions. A gateway receives them from its masters, whereas a replica has none. */
export interface PendingEvents {
  /**
   * Reports each transaction as JSON until the returned function is called or the reader's `onLost` is. All
   * readers share the bytes.
   *
   * @param form `hash`, or `full` for the object of `eth_getTransactionByHash`
   */
  open(form: 'hash' | 'full', reader: PendingReader): () => void
  /**
   * Returns a promise that resolves once newly submitted transactions are being reported, or undefined if
   * they already are.
   */
  whenActive(): Promise<void> | undefined
}

export interface PendingReader extends Pick<Consumer, 'onLost' | 'owner'> {
  readonly notify: (result: Uint8Array) => Backpressure
}
