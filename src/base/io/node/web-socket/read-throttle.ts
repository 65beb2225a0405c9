/**
 * Throttles the input of one WebSocket caller by passing its bytes to the frame parser in slices.
 *
 * One read may hold thousands of small frames, so a flooding caller must be stopped in the middle of a read.
 * Its socket is then paused, and TCP backpressure makes it wait. The bytes that were read but not delivered
 * are its *backlog*. After the pause, they are delivered one short slice per millisecond. The caller's rate
 * limit has refilled during the pause, so it could otherwise cause a whole burst of requests in one event
 * loop turn.
 */
import type { UpgradedSocket } from '#base/io/net/upgraded-socket.ts'

/** Pings and pongs per WebSocket and second; above it, reading pauses for one to two seconds. */
const CONTROL_FRAMES_MAX = 16
const SECOND_MS = 1_000
/**
 * The size of a read's first slice. Later slices double in size, so that a long message is delivered in few
 * pieces.
 */
const SLICE_BYTES_FIRST = 256
const BACKLOG_PAUSE_MS = 1

export class ReadThrottle {
  readonly #socket: Pick<UpgradedSocket, 'pause' | 'resume'>
  readonly #deliver: (bytes: Uint8Array) => boolean
  readonly #backlog: Uint8Array[] = []
  #pauseTimer: NodeJS.Timeout | undefined
  #isSuspended = false
  #isClosed = false
  #controlFrames = 0
  #countedSinceMs = 0

  /**
   * @param deliver returns false if the parser's buffer is full; the parser then calls `resume` when it needs
   *   more
   */
  constructor(socket: Pick<UpgradedSocket, 'pause' | 'resume'>, deliver: (bytes: Uint8Array) => boolean) {
    this.#socket = socket
    this.#deliver = deliver
  }

  /** Delivers the bytes of one read in slices. If a slice triggers a pause, the remaining bytes join the backlog. */
  push(bytes: Uint8Array): void {
    let at = 0
    for (let length = SLICE_BYTES_FIRST; at < bytes.length && this.#pauseTimer === undefined; length *= 2) {
      const slice = bytes.subarray(at, at + length)
      at += length
      if (!this.#deliver(slice)) this.#socket.pause()
    }

    if (at < bytes.length) this.#backlog.push(bytes.subarray(at))
  }

  resume(): void {
    if (this.#pauseTimer === undefined && !this.#isSuspended) this.#socket.resume()
  }

  /** Stops or resumes reading. The bytes that were already read are still delivered. */
  setSuspended(isSuspended: boolean): void {
    if (isSuspended === this.#isSuspended) return
    this.#isSuspended = isSuspended
    if (isSuspended) this.#socket.pause()
    else this.resume()
  }

  /**
   * Counts a ping or pong, and pauses a caller that sends too many. The rate limits on JSON-RPC messages do
   * not cover these frames.
   */
  controlFrame(nowMs: number): void {
    if (nowMs - this.#countedSinceMs > SECOND_MS) {
      this.#controlFrames = 0
      this.#countedSinceMs = nowMs
    }

    this.#controlFrames++
    if (this.#controlFrames > CONTROL_FRAMES_MAX) this.pauseFor(SECOND_MS * (1 + Math.random()))
  }

  pauseFor(delayMs: number): void {
    if (this.#isClosed) return
    this.#socket.pause()
    clearTimeout(this.#pauseTimer)
    this.#pauseTimer = setTimeout(() => this.#deliverBacklog(), delayMs).unref()
  }

  close(): void {
    this.#isClosed = true
    clearTimeout(this.#pauseTimer)
    this.#backlog.length = 0
  }

  /** Delivers one short slice of the backlog, or resumes reading if the backlog is empty. */
  #deliverBacklog(): void {
    const bytes = this.#backlog.shift()
    if (bytes === undefined) {
      this.#pauseTimer = undefined
      return this.resume()
    }

    if (bytes.length > SLICE_BYTES_FIRST) this.#backlog.unshift(bytes.subarray(SLICE_BYTES_FIRST))
    // Schedule the short pause first, because the slice may trigger a longer one.
    this.pauseFor(BACKLOG_PAUSE_MS)
    this.#deliver(bytes.subarray(0, SLICE_BYTES_FIRST))
  }
}
