/**
 * Rewrites the values that reth accepts into the form that geth requires. The forms are those of alloy 2.4 and
 * ruint 1.20. A value that is invalid for both execution clients is returned unchanged, so that it gets geth's error.
 */
import { isPlainObject } from '#ethereum/rpc/decode/go-struct.ts'
import { createParamRewrites, type Rewrite, unchanged } from './param-shapes.ts'

/**
 * The longest text that is read as a number: 256 bits in binary, with a prefix. `BigInt` takes quadratic time
 * on long text.
 */
const NUMBER_CHARACTERS_MAX = 258
const TAG = /^(latest|safe|finalized|earliest|pending)$/i

/** Accepts a JSON number, or a string in hex with leading zeros, in decimal, in octal or in binary. */
const quantity: Rewrite = (value) => {
  const text = Number.isSafeInteger(value) ? String(value) : value
  if (typeof text !== 'string' || text.length > NUMBER_CHARACTERS_MAX) return value

  const digits = text.replaceAll('_', '')
  if (/^0x$/i.test(digits)) return '0x0'
  return /^(0x[\da-f]+|0o[0-7]+|0b[01]+|\d+)$/i.test(digits) ? `0x${BigInt(digits).toString(16)}` : value
}

/** Accepts hex without its prefix, or an array of bytes. */
const bytes: Rewrite = (value) => {
  if (typeof value === 'string')
    return value.length % 2 === 0 && /^[\da-f]*$/i.test(value) ? `0x${value}` : value

  if (!Array.isArray(value) || !value.every((byte) => Number.isInteger(byte) && byte >= 0 && byte < 256))
    return value
  return `0x${value.map((byte: number) => byte.toString(16).padStart(2, '0')).join('')}`
}

/** Like {@link bytes}, but only with exactly this many bytes. */
function fixedBytes(length: number): Rewrite {
  return (value) => {
    const hex = bytes(value)
    return typeof hex === 'string' && hex.length === 2 + 2 * length ? hex : value
  }
}

const address = fixedBytes(20)
const hash = fixedBytes(32)

/** Accepts a hash or a quantity. Without a prefix, reth reads `"10"` as decimal, whereas geth reads it as hex. */
const slot: Rewrite = (value) => {
  const word = hash(value)
  return typeof word === 'string' && /^0x/i.test(word) ? word : quantity(word)
}

const paddedSlot: Rewrite = (value) => {
  const hex = slot(value)
  return typeof hex === 'string' && /^0x[\da-f]{0,63}$/i.test(hex)
    ? `0x${hex.slice(2).padStart(64, '0')}`
    : hex
}

/** Accepts a tag in any case, or hex with leading zeros. reth too rejects a decimal block number. */
const blockNumber: Rewrite = (value) => {
  if (typeof value !== 'string') return value
  if (TAG.test(value)) return value.toLowerCase()
  return /^0x[\da-f]+$/i.test(value) ? quantity(value) : value
}

/** Returns the rewrite of a parameter. */
export const rewriteOf = createParamRewrites({
  quantity,
  bytes,
  address,
  hash,
  slot,
  paddedSlot,
  blockNumber,
  struct,
})

/**
 * Returns the rewrite of an object. Names match in any case, as in geth. A name that only reth knows becomes
 * geth's, unless the object has both.
 */
function struct(
  fields: Readonly<Record<string, Rewrite>>,
  rethOnly: Readonly<Record<string, string | undefined>> = {},
): Rewrite {
  const rewrites = new Map(Object.entries(fields).map(([name, rewrite]) => [name.toLowerCase(), rewrite]))
  const renamed = new Map(Object.entries(rethOnly))

  return (value) => {
    if (!isPlainObject(value)) return value
    const entries = Object.entries(value).map(([given, each]) => {
      const alias = renamed.get(given)
      const name = alias === undefined || Object.hasOwn(value, alias) ? given : alias
      return [name, (rewrites.get(name.toLowerCase()) ?? unchanged)(each)]
    })
    return Object.fromEntries(entries)
  }
}
