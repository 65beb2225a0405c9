/** Keccak-256 on the module of `keccak-module.ts`. */
import { INPUT_AT, type KeccakExports, keccakModule, RATE_BYTES } from './keccak-module.ts'

const STATE_BYTES = 200
const HASH_BYTES = 32
/** As many blocks as fit in one page of memory. */
const BLOCKS_AT_ONCE = 400
const PAGE_BYTES = BLOCKS_AT_ONCE * RATE_BYTES
/** The first and the last bit of Keccak's padding. */
const FIRST = 0x01
const LAST = 0x80

export class KeccakInstance {
  readonly #exports: KeccakExports
  readonly #bytes: Uint8Array
  readonly #words: Int32Array

  constructor() {
    const instance = new WebAssembly.Instance(new WebAssembly.Module(keccakModule()))
    this.#exports = instance.exports as unknown as KeccakExports
    this.#bytes = new Uint8Array(this.#exports.memory.buffer)
    this.#words = new Int32Array(this.#exports.memory.buffer)
  }

  /** 32 bytes. */
  hash(data: Uint8Array): Uint8Array {
    const bytes = this.#bytes
    this.#clear(0, STATE_BYTES)
    let at = 0
    for (; data.length - at >= PAGE_BYTES; at += PAGE_BYTES) {
      bytes.set(data.subarray(at, at + PAGE_BYTES), INPUT_AT)
      this.#exports.absorb(INPUT_AT, BLOCKS_AT_ONCE)
    }
    const left = data.length - at
    const blocks = Math.floor(left / RATE_BYTES) + 1
    const end = INPUT_AT + blocks * RATE_BYTES
    this.#clear(end - RATE_BYTES, end)
    bytes.set(at === 0 ? data : data.subarray(at), INPUT_AT)
    pad(bytes, INPUT_AT + left, FIRST)
    pad(bytes, end - 1, LAST)
    this.#exports.absorb(INPUT_AT, blocks)
    return bytes.slice(0, HASH_BYTES)
  }

  /** `fill` calls into V8's runtime, which costs more than this loop. */
  #clear(from: number, to: number): void {
    const words = this.#words
    for (let i = from >> 2; i < to >> 2; i++) words[i] = 0
  }
}

function pad(bytes: Uint8Array, at: number, bits: number): void {
  bytes[at] = (bytes[at] as number) ^ bits
}
