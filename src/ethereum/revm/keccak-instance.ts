/** Computes keccak-256 with the generated WebAssembly module from `keccak-module.ts`. */
import { instantiate } from './instantiate.ts'
import { INPUT_AT, type KeccakExports, keccakModule, RATE_BYTES } from './keccak-module.ts'

const HASH_BYTES = 32
/**
 * The number of 136-byte blocks that are absorbed in one call. Their 54,400 bytes fit in the module's one
 * page of memory, which has 65,536.
 */
const BLOCKS_AT_ONCE = 400
const PAGE_BYTES = BLOCKS_AT_ONCE * RATE_BYTES
/** The first and the last bit of Keccak's padding. */
const FIRST = 0x01
const LAST = 0x80
/**
 * Zeros for clearing the state and the last block. Copying them costs less than `fill`, which calls into V8's
 * runtime.
 */
const NO_STATE = new Uint8Array(200)
const NO_BLOCK = new Uint8Array(RATE_BYTES)

export class KeccakInstance {
  readonly #exports: KeccakExports
  readonly #bytes: Uint8Array
  readonly #hash: Uint8Array

  constructor() {
    this.#exports = instantiate(new WebAssembly.Module(keccakModule()))
    this.#bytes = new Uint8Array(this.#exports.memory.buffer)
    this.#hash = this.#bytes.subarray(0, HASH_BYTES)
  }

  /** Returns the 32-byte hash, which is valid until the next call. */
  hash(data: Uint8Array): Uint8Array {
    const bytes = this.#bytes
    bytes.set(NO_STATE)

    // Absorb a long input in pieces of `BLOCKS_AT_ONCE` blocks.
    let at = 0
    for (; data.length - at >= PAGE_BYTES; at += PAGE_BYTES) {
      bytes.set(data.subarray(at, at + PAGE_BYTES), INPUT_AT)
      this.#exports.absorb(INPUT_AT, BLOCKS_AT_ONCE)
    }

    // Pad the remaining bytes to whole blocks, and absorb them.
    const left = data.length - at
    const blocks = Math.floor(left / RATE_BYTES) + 1
    const end = INPUT_AT + blocks * RATE_BYTES
    bytes.set(NO_BLOCK, end - RATE_BYTES)
    bytes.set(at === 0 ? data : data.subarray(at), INPUT_AT)
    pad(bytes, INPUT_AT + left, FIRST)
    pad(bytes, end - 1, LAST)
    this.#exports.absorb(INPUT_AT, blocks)
    return this.#hash
  }
}

function pad(bytes: Uint8Array, at: number, bits: number): void {
  bytes[at] = (bytes[at] as number) ^ bits
}
