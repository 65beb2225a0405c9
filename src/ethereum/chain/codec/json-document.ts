/**
 * Reads a JSON document in place, by the rules of Go's encoding/json. A value is addressed by the offset of its
 * first byte and decoded only on request, so a large document needs little memory beyond its own bytes. Unlike
 * JSON.parse, the reader sees repeated keys and keeps all digits of large integers.
 */
import { fromUtf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { foldKey } from './json-fields.ts'

/**
 * The offsets of a field's values. Go merges the objects under a repeated key, so there may be several. Any other
 * value replaces the earlier ones.
 */
export type Field = readonly number[]

const QUOTE = 0x22
const BACKSLASH = 0x5c
const COMMA = 0x2c
const COLON = 0x3a
const SPACE = 0x20
const N = 0x6e
const OPEN_OBJECT = 0x7b
const CLOSE_OBJECT = 0x7d
const OPEN_LIST = 0x5b
const CLOSE_LIST = 0x5d
/** The depth of geth's deepest struct in a chain config, an entry of `blobSchedule`. */
const STRUCT_DEPTH_MAX = 3

/** A JSON document in UTF-8. Its methods throw Fault chain/malformed; `what` names the value for the message. */
export class JsonDocument {
  /** The first value. Whatever follows it is ignored. */
  readonly root: Field
  readonly #bytes: Uint8Array

  constructor(bytes: Uint8Array) {
    // Use a plain view, because Node's Buffer has a slower `subarray`.
    this.#bytes = new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.length)
    this.root = [this.#skipSpace(0)]
  }

  /** Yields the keys of an object and the offsets of their values, in document order and including repeats. */
  *members(field: Field | undefined, what: string): Generator<readonly [key: string, at: number]> {
    for (const start of field ?? [this.#bytes.length]) {
      if (this.#bytes[start] !== OPEN_OBJECT)
        throw new Fault('chain/malformed', `${what} must be a JSON object`, { field: what })

      let at = this.#skipSpace(start + 1)
      while (this.#bytes[at] !== CLOSE_OBJECT) {
        this.#expect(at, QUOTE)
        const keyEnd = this.#end(at)
        const valueAt = this.#after(keyEnd, COLON)
        yield [this.#decode(at, keyEnd) as string, valueAt]

        at = this.#skipSpace(this.#end(valueAt))
        if (this.#bytes[at] !== CLOSE_OBJECT) {
          at = this.#after(at, COMMA)
          this.#expect(at, QUOTE)
        }
      }
    }
  }

  /** Reads an object as Go reads a struct: keys match in any case (see `foldKey`), and a null counts as absent. */
  struct(field: Field | undefined, what: string): Map<string, Field> {
    const fields = [...this.#fields(field, what)].filter(([, { values }]) => !this.#isNull(values))
    return new Map(fields.map(([folded, { values }]) => [folded, values]))
  }

  /**
   * Decodes a value. Integers beyond 2^53 become bigints. Repeated keys are merged in objects that are less
   * than `STRUCT_DEPTH_MAX` levels deep, and deeper ones are left to JSON.parse.
   */
  value(field: Field, what: string, depth = 0): unknown {
    const at = field[0] as number
    if (this.#bytes[at] !== OPEN_OBJECT || depth === STRUCT_DEPTH_MAX) return this.#decode(at, this.#end(at))

    return Object.fromEntries(
      [...this.#fields(field, what).values()].map(({ key, values }) => [
        key,
        this.value(values, `${what}.${key}`, depth + 1),
      ]),
    )
  }

  /** Collects an object's fields by their folded keys, merging or replacing repeated ones as Go does. */
  #fields(field: Field | undefined, what: string): Map<string, { key: string; values: number[] }> {
    const fields = new Map<string, { key: string; values: number[] }>()
    for (const [key, at] of this.members(field, what)) {
      const folded = foldKey(key)
      const earlier = fields.get(folded)?.values

      // Reject a null that follows a value, because whether Go ignores it or clears the field depends on the field's type.
      if (earlier !== undefined && this.#isNull([at]) && !this.#isNull(earlier))
        throw new Fault('chain/malformed', `${what} has ${key} twice, and the second is null: remove one`)

      if (earlier !== undefined && this.#isObject(earlier) && this.#isObject([at])) earlier.push(at)
      else fields.set(folded, { key, values: [at] })
    }
    return fields
  }

  #isNull([at]: Field): boolean {
    return this.#bytes[at as number] === N && this.#decode(at as number, this.#end(at as number)) === null
  }

  #isObject([at]: Field): boolean {
    return this.#bytes[at as number] === OPEN_OBJECT
  }

  #decode(from: number, to: number): unknown {
    const text = fromUtf8(this.#bytes.subarray(from, to))
    if (text.startsWith('"') && !text.includes('\\')) return text.slice(1, -1)

    try {
      return JSON.parse(text, exactIntegers)
    } catch (cause) {
      if (cause instanceof SyntaxError) throw this.#invalid(from, 'a value')
      throw cause
    }
  }

  /** Returns the offset after the value at `from`. Only quotes and brackets are checked. */
  #end(from: number): number {
    const bytes = this.#bytes
    let depth = 0

    for (let at = from; at < bytes.length; at++) {
      const byte = bytes[at] as number
      if (byte === QUOTE) {
        at = this.#closingQuote(at)
        if (depth === 0 && at < bytes.length) return at + 1
      } else if (byte === OPEN_OBJECT || byte === OPEN_LIST) {
        depth++
      } else if (byte === CLOSE_OBJECT || byte === CLOSE_LIST) {
        // At depth 0, the bracket belongs to the enclosing value, and ends a number or a literal such as `true`.
        if (depth === 0) return at
        depth--
        if (depth === 0) return at + 1
      } else if (depth === 0 && (byte === COMMA || byte <= SPACE)) {
        // A comma or white space also ends a number or a literal.
        return at
      }
    }
    throw new Fault('chain/malformed', 'the JSON ends unexpectedly')
  }

  /** Returns the offset of the quote that closes the string at `from`, or an offset past the document if none does. */
  #closingQuote(from: number): number {
    const bytes = this.#bytes
    let at = from + 1
    while (at < bytes.length && bytes[at] !== QUOTE) at += bytes[at] === BACKSLASH ? 2 : 1
    return at
  }

  /** Returns the offset of the token after `separator`, which must come next. */
  #after(from: number, separator: number): number {
    const at = this.#skipSpace(from)
    this.#expect(at, separator)
    return this.#skipSpace(at + 1)
  }

  #skipSpace(from: number): number {
    let at = from
    while (at < this.#bytes.length && (this.#bytes[at] as number) <= SPACE) at++
    return at
  }

  #expect(at: number, byte: number): void {
    if (this.#bytes[at] !== byte) throw this.#invalid(at, `'${String.fromCharCode(byte)}'`)
  }

  #invalid(at: number, expected: string): Fault {
    const line = this.#bytes.subarray(0, at).reduce((lines, byte) => lines + (byte === 0x0a ? 1 : 0), 1)
    return new Fault('chain/malformed', `invalid JSON in line ${line} (byte ${at}): expected ${expected}`)
  }
}

/**
 * Revives integers beyond 2^53 as bigints for JSON.parse, because geth writes quantities of any size as JSON
 * numbers.
 */
export function exactIntegers(_key: string, value: unknown, context?: { readonly source?: string }): unknown {
  const source = context?.source
  const isRounded = typeof value === 'number' && !Number.isSafeInteger(value)
  return isRounded && source !== undefined && /^\d{1,78}$/.test(source) ? BigInt(source) : value
}
