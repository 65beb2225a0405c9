/**
 * Reads a ByteStream for a real or simulated server. It reads the next parts only when the client has taken
 * the previous ones. It reports the end or a failure once, and nothing after cancellation.
 */
import type { ByteStream } from '#lib/byte-stream.ts'
import type { Parts } from '#lib/bytes.ts'

/** The way of the bytes to one client. */
export interface StreamSink {
  /** Before the first bytes or the end: until then, another answer could still be sent. */
  begin(): void
  /** @param taken called in a later turn, when the client has taken the parts */
  send(parts: Parts, taken: () => void): void
  end(): void
  broke(cause: unknown, begun: boolean): void
  /** Once, before `end` and `broke` too: the stream is not read any more. */
  over(): void
}

export class StreamPump {
  readonly #stream: ByteStream
  readonly #sink: StreamSink
  #begun = false
  #over = false

  constructor(stream: ByteStream, sink: StreamSink) {
    this.#stream = stream
    this.#sink = sink
  }

  /** Asks for the next parts. */
  readonly ask = (): void => {
    if (this.#over) return
    let next: ReturnType<ByteStream['next']>
    try {
      next = this.#stream.next()
    } catch (thrown) {
      return this.#break(thrown)
    }
    if (next instanceof Promise) next.then(this.#send, this.#break)
    else this.#send(next)
  }

  cancel(): void {
    if (this.#over) return
    this.#finish()
    this.#stream.cancel()
  }

  readonly #send = (parts: Parts | undefined): void => {
    if (this.#over) return
    if (!this.#begun) this.#sink.begin()
    this.#begun = true
    if (parts !== undefined) return this.#sink.send(parts, this.ask)
    this.#finish()
    this.#sink.end()
  }

  readonly #break = (cause: unknown): void => {
    if (this.#over) return
    this.#finish()
    this.#sink.broke(cause, this.#begun)
  }

  #finish(): void {
    this.#over = true
    this.#sink.over()
  }
}
