/**
 * Computes the ERC-20 reads of *native tokens*, which a chain runs as code of its node: Base's B20 and BNB Smart
 * Chain's CAS20 (docs/internals/portable-calls.md#native-tokens). A token's address names its *variant*, its bytecode
 * is only a marker, and its storage is laid out as Solidity would in an ERC-7201 namespace.
 *
 * Only a well-formed read of well-formed storage has a result here, because the chains differ in everything else. For
 * any other call the EVM runs the marker, and the guard refuses that.
 */
import {
  bigintFrom,
  bigintTo,
  concatBytes,
  equalBytes,
  fromUtf8,
  type Hex,
  toHex,
  utf8,
} from '#base/lib/bytes.ts'
import type { LoadSlot, NativeResult } from '#ethereum/revm/evm-values.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'

interface Standard {
  /** The first ten bytes of a token's address. The next is the index of its variant. */
  readonly prefix: Hex
  readonly namespace: string
  /** The price of hashing, by which the slot of a mapping's entry or of a long string is found. */
  readonly hashGas: { readonly base: number; readonly perWord: number }
}

const STANDARDS: readonly Standard[] = [
  // B20, from Beryl to Denim.
  { prefix: '0xb2000000000000000000', namespace: 'base.b20', hashGas: { base: 0, perWord: 0 } },
  // CAS20 (BEP-702), at Jenner.
  { prefix: '0xca520000000000000000', namespace: 'bsc.cas20', hashGas: { base: 30, perWord: 6 } },
]

/** The variants of both standards by index, with their decimals if those are not stored. */
const FIXED_DECIMALS = [undefined, 6n] as const
/** The slots of a token's fields, counted from the root of its namespace. */
const FIELDS = { name: 0n, symbol: 1n, totalSupply: 3n, balances: 4n, allowances: 5n }
/** Each call pays for its input, and for one access to the token's own account, which is warm by then. */
const GAS = { inputWord: 6, warmAccess: 100, coldSlot: 2_000 }
/** The longest name or symbol that is read. The EVM's buffer for a result has room for it and its slots. */
const STRING_BYTES_MAX = 256

const WORD_BYTES = 32
const ADDRESS_PADDING = new Uint8Array(12)

/** keccak-256 of the marker, the byte 0xef. */
export const MARKER_HASH = '0x309b8896ee4c1ff7ec1966155373dee42663b6b40c3fedc70ba501684848d2a3'

/** One variant of one standard. */
export interface TokenVariant extends Standard {
  readonly fixedDecimals: bigint | undefined
}

/** The variants, by the first 11 bytes of their addresses. */
const VARIANTS: ReadonlyMap<string, TokenVariant> = new Map(
  STANDARDS.flatMap((standard) =>
    FIXED_DECIMALS.map((fixedDecimals, i) => {
      const prefix: Hex = `${standard.prefix}0${i}`
      return [prefix, { ...standard, prefix, fixedDecimals }] as const
    }),
  ),
)
const PREFIX_LENGTH = 2 + 2 * 11

interface Read {
  /** The number of arguments, all of which are addresses. */
  readonly addresses: number
  output(storage: TokenStorage, addresses: readonly Uint8Array[]): Uint8Array | undefined
}

export const SELECTORS = {
  name: '0x06fdde03', symbol: '0x95d89b41', decimals: '0x313ce567',
  totalSupply: '0x18160ddd', balanceOf: '0x70a08231', allowance: '0xdd62ed3e',
} as const // biome-ignore format: one table

const READS: Readonly<Record<string, Read>> = {
  [SELECTORS.name]: { addresses: 0, output: (storage) => storage.text(FIELDS.name) },
  [SELECTORS.symbol]: { addresses: 0, output: (storage) => storage.text(FIELDS.symbol) },
  [SELECTORS.decimals]: { addresses: 0, output: (storage) => storage.decimals() },
  [SELECTORS.totalSupply]: { addresses: 0, output: (storage) => storage.word(FIELDS.totalSupply, []) },
  [SELECTORS.balanceOf]: { addresses: 1, output: (storage, keys) => storage.word(FIELDS.balances, keys) },
  [SELECTORS.allowance]: { addresses: 2, output: (storage, keys) => storage.word(FIELDS.allowances, keys) },
}

/** Returns the result of a call to a native token, or undefined unless it is one of the reads. */
export function readNativeToken(
  address: Uint8Array,
  input: Uint8Array,
  load: LoadSlot,
): NativeResult | undefined {
  const variant = variantOf(toHex(address))
  const read = input.length >= 4 ? READS[toHex(input, 0, 4)] : undefined
  if (variant === undefined || read === undefined) return undefined
  if (input.length !== 4 + WORD_BYTES * read.addresses) return undefined

  const addresses: Uint8Array[] = []
  for (let at = 4; at < input.length; at += WORD_BYTES) {
    if (!equalBytes(input.subarray(at, at + ADDRESS_PADDING.length), ADDRESS_PADDING)) return undefined
    addresses.push(input.subarray(at, at + WORD_BYTES))
  }

  const storage = new TokenStorage(variant, load)
  const output = read.output(storage, addresses)
  const gas = GAS.inputWord * Math.ceil(input.length / WORD_BYTES) + GAS.warmAccess + storage.gas
  return output && { output, gas, coldSlotGas: GAS.coldSlot }
}

/** Returns the variant of the tokens in whose range an address lies. `address` is in lower case, and may go on. */
export function variantOf(address: Hex): TokenVariant | undefined {
  return VARIANTS.get(address.slice(0, PREFIX_LENGTH))
}

/** Reads the storage of one token for one call, and counts the gas as if all slots were warm. */
class TokenStorage {
  gas = 0
  readonly #variant: TokenVariant
  readonly #load: LoadSlot

  constructor(variant: TokenVariant, load: LoadSlot) {
    this.#variant = variant
    this.#load = load
  }

  /** Reads a field, or with keys an entry of its mapping. */
  word(field: bigint, keys: readonly Uint8Array[]): Uint8Array {
    let slot = this.#slotOf(field)
    for (const key of keys) slot = this.#hash(concatBytes(key, slot))
    return this.#read(slot)
  }

  decimals(): Uint8Array | undefined {
    const { namespace, fixedDecimals } = this.#variant
    if (fixedDecimals !== undefined) return wordOf(fixedDecimals)

    // Leave out 0, for which B20 has a default and CAS20 has none.
    const word = this.#read(wordOf(rootOf(`${namespace}.asset`)))
    const decimals = bigintFrom(word)
    return decimals > 0n && decimals <= 255n ? word : undefined
  }

  /** Reads a string, and returns it in the ABI's encoding. */
  text(field: bigint): Uint8Array | undefined {
    const bytes = this.#bytesAt(this.#slotOf(field))
    if (bytes === undefined || !isUtf8(bytes)) return undefined

    const padding = new Uint8Array(-bytes.length & (WORD_BYTES - 1))
    return concatBytes(wordOf(BigInt(WORD_BYTES)), wordOf(BigInt(bytes.length)), bytes, padding)
  }

  /**
   * Reads Solidity's `bytes`. Up to 31 are in the slot itself, whose last byte is twice their number. For more, the
   * slot has twice their number plus one, and they begin at its hash.
   */
  #bytesAt(slot: Uint8Array): Uint8Array | undefined {
    const head = this.#read(slot)
    const last = head[WORD_BYTES - 1] as number
    if (last % 2 === 0) return last / 2 < WORD_BYTES ? head.subarray(0, last / 2) : undefined

    const length = Number(bigintFrom(head) >> 1n)
    if (length < WORD_BYTES || length > STRING_BYTES_MAX) return undefined

    const first = bigintFrom(this.#hash(slot))
    const words = Array.from({ length: Math.ceil(length / WORD_BYTES) }, (_, i) =>
      this.#read(wordOf(first + BigInt(i))),
    )
    return concatBytes(...words).subarray(0, length)
  }

  #slotOf(field: bigint): Uint8Array {
    return wordOf(rootOf(this.#variant.namespace) + field)
  }

  #hash(words: Uint8Array): Uint8Array {
    const { base, perWord } = this.#variant.hashGas
    this.gas += base + (perWord * words.length) / WORD_BYTES
    return keccak256(words)
  }

  #read(slot: Uint8Array): Uint8Array {
    this.gas += GAS.warmAccess
    return this.#load(slot)
  }
}

const roots = new Map<string, bigint>()

/** Returns the first slot of a namespace (ERC-7201). */
function rootOf(namespace: string): bigint {
  let root = roots.get(namespace)
  if (root === undefined) {
    const id = bigintFrom(keccak256(utf8(namespace))) - 1n
    root = bigintFrom(keccak256(wordOf(id))) & ~0xffn
    roots.set(namespace, root)
  }
  return root
}

function isUtf8(bytes: Uint8Array): boolean {
  try {
    fromUtf8(bytes)
    return true
  } catch (error) {
    if (error instanceof TypeError) return false
    throw error
  }
}

function wordOf(value: bigint): Uint8Array {
  return bigintTo(value, WORD_BYTES)
}
