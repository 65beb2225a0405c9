/**
 * The adapter between an HTTP server's socket and its *owner*: the callbacks that implement the new protocol
 * after an HTTP upgrade, such as WebSocket. Real and simulated servers share it.
 */
import type { ByteParts } from '#base/lib/bytes.ts'
import type { SocketOwner, UpgradedSocket } from './upgraded-socket.ts'

/**
 * Forwards socket events to a SocketOwner, tracks backpressure, and closes the connection if the owner
 * throws.
 */
export class UpgradedConnection {
  readonly #socket: UpgradedSocket
  readonly #onBroken: (cause: unknown) => void
  #owner: SocketOwner | undefined
  #needsDrain = false

  constructor(socket: UpgradedSocket, onBroken: (cause: unknown) => void) {
    this.#socket = socket
    this.#onBroken = onBroken
  }

  /** Creates the owner, and gives it a socket whose `write` also records backpressure. */
  start(upgrade: (socket: UpgradedSocket) => SocketOwner): void {
    const { write: send } = this.#socket
    const write = (parts: ByteParts): boolean => {
      const canWriteMore = send(parts)
      if (!canWriteMore) this.#needsDrain = true
      return canWriteMore
    }

    this.#guard(() => {
      this.#owner = upgrade({ ...this.#socket, write })
    })
  }

  receive(bytes: Uint8Array): void {
    this.#guard(() => this.#owner?.onBytes(bytes))
  }

  /** Reports that all pending bytes have been sent. */
  drained(): void {
    if (!this.#needsDrain) return
    this.#needsDrain = false
    this.#guard(() => this.#owner?.onWritable())
  }

  /** Reports that the listener has begun to shut down. */
  draining(): void {
    this.#guard(() => this.#owner?.onDraining())
  }

  closed(): void {
    const owner = this.#owner
    this.#owner = undefined
    this.#guard(() => owner?.onClosed())
  }

  /**
   * Runs a callback of the owner, and closes the connection if it throws. Untrusted input can cause such an
   * error, so it must not end the process.
   */
  #guard(callback: () => void): void {
    try {
      callback()
    } catch (error) {
      this.#onBroken(error)
      this.#socket.cut()
    }
  }
}
