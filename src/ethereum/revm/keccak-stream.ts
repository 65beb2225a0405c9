/** Incremental keccak-256, which RLPx uses for its frame MACs. */
import { instantiate } from './instantiate.ts'
import { INPUT_AT, type KeccakExports, keccakModule, RATE_BYTES } from './keccak-module.ts'

const BUFFER_BYTES = 400 * RATE_BYTES
const HASH_BYTES = 32

/** Hashes a stream of bytes. Taking a digest does not end the stream. */
export class KeccakStream {
  readonly #exports = instantiate<KeccakExports>(new WebAssembly.Module(keccakModule()))
  readonly #memory = new Uint8Array(this.#exports.memory.buffer)
  /** The number of bytes at INPUT_AT that do not fill a block yet. */
  #buffered = 0

  update(data: Uint8Array): this {
    for (let at = 0; at < data.length;) {
      const piece = data.subarray(at, at + BUFFER_BYTES - this.#buffered)
      this.#memory.set(piece, INPUT_AT + this.#buffered)
      at += piece.length

      // Absorb the whole blocks, and move the remaining bytes to the start of the input.
      const length = this.#buffered + piece.length
      this.#buffered = length % RATE_BYTES
      if (length < RATE_BYTES) break
      this.#exports.absorb(INPUT_AT, Math.floor(length / RATE_BYTES))
      this.#memory.copyWithin(INPUT_AT, INPUT_AT + length - this.#buffered, INPUT_AT + length)
    }
    return this
  }

  /** Returns the 32-byte hash of all bytes so far. */
  digest(): Uint8Array {
    const memory = this.#memory
    const end = INPUT_AT + this.#buffered
    const last = INPUT_AT + RATE_BYTES - 1

    // Pad and absorb the last block, and then restore the state so that the stream can continue.
    const saved = memory.slice(0, end)
    memory.fill(0, end, last)
    memory[end] = 0x01
    memory[last] = end === last ? 0x81 : 0x80
    this.#exports.absorb(INPUT_AT, 1)
    const hash = memory.slice(0, HASH_BYTES)
    memory.set(saved)
    return hash
  }
}
