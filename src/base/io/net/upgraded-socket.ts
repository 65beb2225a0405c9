/**
 * A connection after an HTTP upgrade (RFC 9110 §7.8): a bidirectional byte stream until either side closes
 * it.
 */
import type { ByteParts } from '#base/lib/bytes.ts'

export interface UpgradedSocket {
  /** The caller's address, as in HttpRequest. */
  readonly remote: string
  /**
   * Writes bytes, which must not be modified afterwards. Ignored once the connection has closed.
   *
   * @returns false on backpressure. `onWritable` follows; a writer that continues regardless may be
   *   disconnected.
   */
  readonly write: (parts: ByteParts) => boolean
  /**
   * Returns the bytes that were written but not yet accepted by the caller. Short writes normally wait for the end of the
   * turn, so this performs them first.
   */
  readonly unreadBytes: () => number
  /** Suspends `onBytes` until `resume`. A disconnect may go unnoticed while the socket is paused. */
  pause(): void
  resume(): void
  /** Flushes the written bytes, then closes. From now on `onClosed` is the only event from the caller. */
  end(): void
  /** Closes the connection immediately. */
  cut(): void
}

/** The new owner of an upgraded connection. If one of these callbacks throws, the connection is closed. */
export interface SocketOwner {
  /** Receives bytes in order. The first ones may have arrived together with the request. */
  onBytes(bytes: Uint8Array): void
  /** Called after a `write` that returned false, once all pending bytes have been sent. */
  onWritable(): void
  /**
   * Called when the listener starts to shut down. The owner should finish and call `end`; after the grace
   * period the connection is closed forcibly.
   */
  onDraining(): void
  /**
   * Called once when the connection closes for any reason. A half-close by the caller closes both directions.
   */
  onClosed(): void
}
