/**
 * Continues a streamed response on another replica if the first replica fails halfway. Replicas return the
 * same bytes for the same request and head, so the part that the caller already has is skipped. A checksum
 * confirms that this part is the same.
 */
import type { ByteStream } from '#base/lib/byte-stream.ts'
import { type ByteParts, utf8 } from '#base/lib/bytes.ts'

export interface ResumeDeps {
  /** Requests the response again from another replica. Resolves to undefined if none can serve it. */
  readonly reopen: (signal: AbortSignal) => Promise<ByteStream | undefined>
  readonly checksum: (bytes: Uint8Array, seed: number) => number
}

export class ResumedStream implements ByteStream {
  readonly #deps: ResumeDeps
  readonly #cancelled = new AbortController()
  /** The length and checksum of what the caller has received from the first replica. */
  readonly #sent = { bytes: 0, sum: 0 }
  #source: ByteStream
  /**
   * Set after the first failure. A stream is resumed only once, in case the request is what makes replicas
   * fail.
   */
  #hasResumed = false

  constructor(source: ByteStream, deps: ResumeDeps) {
    this.#source = source
    this.#deps = deps
  }

  async next(): Promise<ByteParts | undefined> {
    if (this.#hasResumed) return this.#source.next()

    try {
      const parts = await this.#source.next()
      for (const part of parts ?? []) this.#count(bytesOf(part), this.#sent)
      return parts
    } catch (error) {
      const rest = await this.#resume()
      if (rest === undefined) throw error
      return rest.length > 0 ? rest : this.next()
    }
  }

  cancel(): void {
    this.#cancelled.abort()
    this.#source.cancel()
  }

  /**
   * Switches to another replica's stream, and reads past the bytes that were already sent. Returns what it
   * has read beyond those, or undefined if the response cannot be continued.
   */
  async #resume(): Promise<ByteParts | undefined> {
    const { signal } = this.#cancelled
    this.#hasResumed = true
    const source = await this.#deps.reopen(signal)
    if (source === undefined) return undefined
    this.#source = source

    const skipped = { bytes: 0, sum: 0 }
    const rest: Uint8Array[] = []
    while (skipped.bytes < this.#sent.bytes && !signal.aborted) {
      const parts = await source.next()
      if (parts === undefined) return undefined

      for (const part of parts.map(bytesOf)) {
        const known = part.subarray(0, this.#sent.bytes - skipped.bytes)
        this.#count(known, skipped)
        if (known.length < part.length) rest.push(part.subarray(known.length))
      }
    }

    if (skipped.sum === this.#sent.sum && !signal.aborted) return rest
    source.cancel()
    return undefined
  }

  #count(part: Uint8Array, total: { bytes: number; sum: number }): void {
    total.bytes += part.length
    total.sum = this.#deps.checksum(part, total.sum)
  }
}

function bytesOf(part: ByteParts[number]): Uint8Array {
  return typeof part === 'string' ? utf8(part) : part
}
