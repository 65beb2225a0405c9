/** A connection that has left HTTP (RFC 9110 §7.8): bytes in both directions until either side ends it. */
import type { Parts } from '#lib/bytes.ts'

export interface UpgradedSocket {
  /** The client's address, as in HttpRequest. */
  readonly remote: string
  /**
   * The bytes must not change afterwards. Ignored once the connection has ended.
   * @returns false where the client has not taken enough yet: `onRoom` follows, and a writer that goes on may be cut
   */
  readonly write: (parts: Parts) => boolean
  /** Written and not taken by the client's side. */
  readonly unreadBytes: () => number
  /** Holds `onBytes` back until `resume`. While it does, a client that leaves may go unnoticed. */
  pause(): void
  resume(): void
  /** Flushes the written bytes, then closes. From now on `onClosed` is the only event from the client. */
  end(): void
  /** Closes at once. */
  cut(): void
}

/** The new owner of an upgraded connection. If one of these throws, the connection is cut. */
export interface SocketOwner {
  /** In order; the first ones may have come together with the request. */
  onBytes(bytes: Uint8Array): void
  /** After a `write` that returned false: the client has taken all of it. */
  onRoom(): void
  /**
   * The listener is closing. The owner should finish and call `end`. After the grace period the connection is
   * cut.
   */
  onDraining(): void
  /** Once, however the connection ended. A client that ends its side ends both. */
  onClosed(): void
}
