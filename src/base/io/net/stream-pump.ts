/** Pumps a ByteStream to an HTTP caller with backpressure, for real and simulated servers. */
import type { ByteStream } from '#base/lib/byte-stream.ts'
import type { ByteParts } from '#base/lib/bytes.ts'

/** The destination of a stream: one caller's response. */
export interface StreamSink {
  /**
   * Called before the first bytes or the end. It is the server's last chance to cancel the pump and send a
   * different response.
   */
  begin(): void
  /**
   * Writes parts.
   *
   * @param taken to be called asynchronously, once the caller has consumed the parts
   */
  send(parts: ByteParts, taken: () => void): void
  end(): void
  /** Called if the stream fails. `begun` is true if `begin` has been called. */
  broke(cause: unknown, begun: boolean): void
  /** Called once when the pump stops reading: on cancellation, or just before `end` or `broke`. */
  over(): void
}

/**
 * Reads the next parts of a stream only after the sink has consumed the previous ones. Reports the end or a
 * failure once, and neither after cancellation.
 */
export class StreamPump {
  readonly #stream: ByteStream
  readonly #sink: StreamSink
  #hasStarted = false
  #isDone = false

  constructor(stream: ByteStream, sink: StreamSink) {
    this.#stream = stream
    this.#sink = sink
  }

  /** Pulls the next parts from the stream. */
  readonly pull = (): void => {
    if (this.#isDone) return

    let next: ReturnType<ByteStream['next']>
    try {
      next = this.#stream.next()
    } catch (error) {
      return this.#fail(error)
    }

    if (next instanceof Promise) next.then(this.#send, this.#fail)
    else this.#send(next)
  }

  cancel(): void {
    if (this.#isDone) return
    this.#finish()
    this.#stream.cancel()
  }

  /** Passes the next parts to the sink, or ends the response if `parts` is undefined. */
  readonly #send = (parts: ByteParts | undefined): void => {
    if (this.#isDone) return

    if (!this.#hasStarted) this.#sink.begin()
    // Check again, because `begin` may have cancelled the pump.
    if (this.#isDone) return
    this.#hasStarted = true

    if (parts !== undefined) return this.#sink.send(parts, this.pull)
    this.#finish()
    this.#sink.end()
  }

  readonly #fail = (cause: unknown): void => {
    if (this.#isDone) return
    this.#finish()
    this.#sink.broke(cause, this.#hasStarted)
  }

  #finish(): void {
    this.#isDone = true
    this.#sink.over()
  }
}
