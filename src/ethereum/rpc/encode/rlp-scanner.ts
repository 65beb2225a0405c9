/**
 * Zero-copy RLP scanner: finds the offsets of the fields in a list without decoding them. It does not
 * validate, so use it only on bytes that were strictly decoded before (ethereum/chain/codec/rlp.ts), such as stored
 * blocks.
 */
import { assert } from '#base/lib/assert.ts'

/** The number of fields of a blob transaction, which has the most. */
const FIELDS_MAX = 14

/**
 * Records the start and end offset of each field's payload in one RLP list. The next scan overwrites them.
 */
export class RlpScanner {
  readonly from = new Uint32Array(FIELDS_MAX)
  readonly to = new Uint32Array(FIELDS_MAX)
  bytes: Uint8Array = new Uint8Array()

  /** The start and end of the payload of the item that `#header` last read. */
  #start = 0
  #end = 0

  /** Scans the list at `at`. */
  scan(bytes: Uint8Array, at: number): void {
    this.bytes = bytes
    this.#header(at)
    const end = this.#end

    let next = this.#start
    for (let i = 0; next < end; i++) {
      assert(i < FIELDS_MAX, 'transaction RLP list has more than 14 fields')
      next = this.#header(next)
      this.from[i] = this.#start
      this.to[i] = this.#end
    }
  }

  /** Calls `visit` with the payload of each item between two positions. */
  each(from: number, to: number, visit: (from: number, to: number) => void): void {
    for (let next = from; next < to;) {
      next = this.#header(next)
      visit(this.#start, this.#end)
    }
  }

  /** Reads one prefix and returns the start of the next item. */
  #header(at: number): number {
    const prefix = this.bytes[at] as number
    if (prefix < 0x80) {
      this.#start = at
      this.#end = at + 1
      return this.#end
    }

    const code = prefix - (prefix >= 0xc0 ? 0xc0 : 0x80)
    let length = code
    let start = at + 1
    if (code > 55) {
      // In the long form, the next `code - 55` bytes hold the payload's length.
      length = 0
      for (const end = start + code - 55; start < end; start++)
        length = length * 256 + (this.bytes[start] as number)
    }

    this.#start = start
    this.#end = start + length
    return this.#end
  }
}
