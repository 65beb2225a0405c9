/**
 * The deadline until which an HTTP connection waits for its caller. Each new deadline replaces the previous
 * one. There is no timer: the listener has each connection check `isExpired` about twice a second.
 */
import type { ConnectionHost } from './host.ts'

/**
 * After the server has closed its side of a connection, it destroys the socket once the caller has sent
 * nothing for this long.
 */
const LINGER_MS = 2_000

export class Deadline {
  readonly #host: ConnectionHost
  #atMs = Number.POSITIVE_INFINITY

  constructor(host: ConnectionHost) {
    this.#host = host
  }

  get isExpired(): boolean {
    return this.#host.nowMs >= this.#atMs
  }

  /** Waits for a request's line and headers. */
  forHead(): void {
    this.#atMs = this.#host.nowMs + this.#host.limits.headTimeMaxMs
  }

  /** Waits for a request's body. */
  forBody(): void {
    this.#atMs = this.#host.nowMs + this.#host.limits.requestTimeMaxMs
  }

  /** Waits for the next request, or for the caller to read part of its response. */
  forClient(): void {
    this.#atMs = this.#host.nowMs + this.#host.limits.idleTimeMaxMs
  }

  /**
   * Waits for the caller to close its side, after the server has closed its own at `endedMs`. Each call
   * allows another `LINGER_MS`, but the wait ends no later than `lingerTimeMaxMs` after `endedMs`.
   */
  forClose(endedMs = Number.POSITIVE_INFINITY): void {
    this.#atMs = Math.min(endedMs + this.#host.limits.lingerTimeMaxMs, this.#host.nowMs + LINGER_MS)
  }

  /** Removes the deadline, because the connection no longer waits for its caller. */
  clear(): void {
    this.#atMs = Number.POSITIVE_INFINITY
  }
}
