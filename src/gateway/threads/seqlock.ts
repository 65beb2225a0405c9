/**
 * A value in shared memory that one thread writes and any number of threads read. It is a seqlock with two copies,
 * which Linux calls a *latch*: the writer fills the copy that is not in use, and then increments the sequence number,
 * whose parity selects the copy. A reader starts over if that number has changed while it was copying.
 *
 * Invariant: a write takes effect in one atomic step, and neither side ever waits for the other.
 */
import { assert } from '#base/lib/assert.ts'
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'

const WORD_BYTES = Int32Array.BYTES_PER_ELEMENT
/** The index of the sequence number. Two copies follow it, each with its length in bytes and then its JSON. */
const SEQUENCE = 0

/** Allocates the memory, and writes values to it as JSON. */
export class SeqlockWriter<T> {
  /** The memory to pass to each `SeqlockReader`. */
  readonly memory: SharedArrayBuffer
  readonly #words: Int32Array
  readonly #bytesMax: number
  #sequence = 0
  #json = ''

  /** @param bytesMax the longest JSON of a value */
  constructor(initial: T, bytesMax: number) {
    const copyWords = 1 + Math.ceil(bytesMax / WORD_BYTES)
    this.memory = new SharedArrayBuffer((1 + 2 * copyWords) * WORD_BYTES)
    this.#words = new Int32Array(this.memory)
    this.#bytesMax = bytesMax
    this.write(initial)
  }

  /** Replaces the value, unless its JSON is the same. */
  write(value: T): void {
    const json = JSON.stringify(value)
    if (json === this.#json) return

    const bytes = utf8(json)
    assert(bytes.length <= this.#bytesMax, 'a shared value fits into its memory')
    const content = new Int32Array(Math.ceil(bytes.length / WORD_BYTES))
    new Uint8Array(content.buffer).set(bytes)

    const words = this.#words
    const sequence = (this.#sequence + 1) | 0
    const start = copyStart(words, sequence)
    Atomics.store(words, start, bytes.length)
    content.forEach((word, i) => Atomics.store(words, start + 1 + i, word))
    Atomics.store(words, SEQUENCE, sequence)

    this.#sequence = sequence
    this.#json = json
  }
}

/** Reads the values of a `SeqlockWriter`, in any thread. */
export class SeqlockReader<T> {
  readonly #words: Int32Array
  #sequence: number | undefined
  #value!: T

  constructor(memory: SharedArrayBuffer) {
    this.#words = new Int32Array(memory)
  }

  /** Returns the current value. Until the next write, that is the same object, and costs one atomic load. */
  read(): T {
    const words = this.#words

    for (let sequence = Atomics.load(words, SEQUENCE); sequence !== this.#sequence;) {
      const bytes = copyOut(words, copyStart(words, sequence))
      const after = Atomics.load(words, SEQUENCE)
      if (after === sequence) {
        this.#value = JSON.parse(fromUtf8(bytes)) as T
        this.#sequence = sequence
      }
      sequence = after
    }
    return this.#value
  }
}

/** Returns the index of the copy that a sequence number selects. */
function copyStart(words: Int32Array, sequence: number): number {
  return 1 + ((sequence & 1) * (words.length - 1)) / 2
}

/** Copies a value's bytes. The loads are atomic, because plain ones could move past the next check of the sequence. */
function copyOut(words: Int32Array, start: number): Uint8Array {
  const length = Atomics.load(words, start)
  const content = new Int32Array(Math.ceil(length / WORD_BYTES))
  for (let i = 0; i < content.length; i++) content[i] = Atomics.load(words, start + 1 + i)
  return new Uint8Array(content.buffer, 0, length)
}
