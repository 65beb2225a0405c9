/** How long a connection waits for its client. Each new wait replaces the one before. */
import type { ConnectionHost } from './host.ts'

/** An ended connection is cut when neither side has sent bytes for this long. */
const LINGER_MS = 2_000

export class Deadline {
  readonly #host: ConnectionHost
  #atMs = 0

  constructor(host: ConnectionHost) {
    this.#host = host
    this.forHead()
  }

  get isOver(): boolean {
    return this.#host.nowMs >= this.#atMs
  }

  forHead(): void {
    this.#atMs = this.#host.nowMs + this.#host.limits.headTimeMaxMs
  }

  forBody(): void {
    this.#atMs = this.#host.nowMs + this.#host.limits.requestTimeMaxMs
  }

  /** For the next request, or for the client to take some of its answer. */
  forClient(): void {
    this.#atMs = this.#host.nowMs + this.#host.limits.idleTimeMaxMs
  }

  /** Waits for the client to close. Further bytes extend the wait, up to a limit counted from `endedMs`. */
  forClose(endedMs = Number.POSITIVE_INFINITY): void {
    this.#atMs = Math.min(endedMs + this.#host.limits.lingerTimeMaxMs, this.#host.nowMs + LINGER_MS)
  }

  /** A handler, or the owner of an upgraded connection, limits its own time. */
  clear(): void {
    this.#atMs = Number.POSITIVE_INFINITY
  }
}
