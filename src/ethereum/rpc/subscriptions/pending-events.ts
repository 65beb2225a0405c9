/** Interfaces to the sources of subscriptions that need a node. */
import type { ForwardLists } from '#ethereum/rpc/pass-through/table.ts'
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

/** Relays the subscriptions that only a node has, such as `newFlashblocks`. */
export interface ClientSubscriptions {
  /**
   * Returns whether a subscription of `eth_subscribe` is relayed, given the methods that the caller's API key
   * enables and denies.
   */
  has(name: string, keyLists?: ForwardLists): boolean
  /**
   * Reports each result until `stop` is called, which must happen only once. `started` rejects with an
   * RpcFailure if no node accepts the subscription.
   *
   * @throws RpcFailure if a limit on relayed subscriptions is reached
   */
  open(params: readonly unknown[], reader: PendingReader): { readonly started: Promise<void>; stop(): void }
}

export interface PendingReader extends Pick<Consumer, 'onLost' | 'owner' | 'callerKey'> {
  readonly notify: (result: Uint8Array) => Backpressure
}
