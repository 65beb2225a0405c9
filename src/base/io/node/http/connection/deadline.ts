/**
 * The deadline until which a connection waits for its caller. Each new deadline replaces the previous one.
 */
import type { ConnectionHost } from './host.ts'

/** An ended connection is destroyed when neither side has sent bytes for this long. */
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

  /** Waits for the caller to close. Further bytes extend the wait, up to a limit counted from `endedMs`. */
  forClose(endedMs = Number.POSITIVE_INFINITY): void {
    this.#atMs = Math.min(endedMs + this.#host.limits.lingerTimeMaxMs, this.#host.nowMs + LINGER_MS)
  }

  /** Removes the deadline. A handler, or the owner of an upgraded connection, enforces its own timeout. */
  clear(): void {
    this.#atMs = Number.POSITIVE_INFINITY
  }
}
