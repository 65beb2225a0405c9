/**
 * Rewrites the values that reth accepts into the form that geth requires. The forms are those of alloy 2.4 and
 * ruint 1.20. A value that is invalid for both clients is returned unchanged, so that it gets geth's error.
 */
import { isPlainObject } from '#rpc/decode/go-struct.ts'
import type { TypeName } from '#rpc/signature.ts'

export type Rewrite = (value: unknown) => unknown

/** A 256-bit number in binary. `BigInt` takes quadratic time on longer text. */
const NUMBER_CHARACTERS_MAX = 258
const TAG = /^(latest|safe|finalized|earliest|pending)$/i

export const unchanged: Rewrite = (value) => value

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

const eip1898 = struct({ blockNumber, blockHash: hash })
const block: Rewrite = (value) => {
  if (typeof value !== 'string') return eip1898(value)
  return value.length === 66 ? value : blockNumber(value)
}

const call = struct({
  from: address,
  to: address,
  gas: quantity,
  gasPrice: quantity,
  maxFeePerGas: quantity,
  maxPriorityFeePerGas: quantity,
  maxFeePerBlobGas: quantity,
  value: quantity,
  nonce: quantity,
  chainId: quantity,
  type: quantity,
  data: bytes,
  input: bytes,
  accessList: listOf(struct({ address, storageKeys: listOf(hash) })),
  blobVersionedHashes: listOf(hash),
  blobs: listOf(bytes),
  commitments: listOf(bytes),
  proofs: listOf(bytes),
  authorizationList: listOf(
    struct(
      { chainId: quantity, address, nonce: quantity, yParity: quantity, r: quantity, s: quantity },
      { v: 'yParity' },
    ),
  ),
})

const stateOverrides = mapOf(
  address,
  struct({
    nonce: quantity,
    balance: quantity,
    code: bytes,
    state: mapOf(hash, hash),
    stateDiff: mapOf(hash, hash),
    movePrecompileToAddress: address,
  }),
)

/** geth ignores reth's names of these fields, and would execute the call without the override. */
const blockOverrides = struct(
  {
    number: quantity,
    difficulty: quantity,
    time: quantity,
    gasLimit: quantity,
    feeRecipient: address,
    prevRandao: hash,
    baseFeePerGas: quantity,
    blobBaseFee: quantity,
    beaconRoot: hash,
  },
  {
    blockNumber: 'number',
    timestamp: 'time',
    coinbase: 'feeRecipient',
    random: 'prevRandao',
    baseFee: 'baseFeePerGas',
    parentBeaconBlockRoot: 'beaconRoot',
  },
)

const filter = struct({
  blockHash: hash,
  fromBlock: blockNumber,
  toBlock: blockNumber,
  address: oneOrMany(address),
  topics: listOf(oneOrMany(hash)),
})

const traceBound: Rewrite = (value) => quantity(blockNumber(value))

/** The rewrite of each type in the method table's signatures. */
export const BY_TYPE: Readonly<Partial<Record<TypeName, Rewrite>>> = {
  address,
  block,
  bytes,
  call,
  filter,
  hash,
  number: blockNumber,
  quantity,
  slot,
  traceFilter: struct({
    fromBlock: traceBound,
    toBlock: traceBound,
    fromAddress: listOf(address),
    toAddress: listOf(address),
  }),
}

/** The rewrites of the parameters whose type is only `object`, by name. */
export const BY_NAME: Readonly<Record<string, Rewrite>> = {
  overrides: stateOverrides,
  blockOverrides,
  options: struct({ stateOverrides, blockOverrides, txIndex: quantity }),
  simulation: struct({
    blockStateCalls: listOf(struct({ blockOverrides, stateOverrides, calls: listOf(call) })),
  }),
  slots: mapOf(address, listOf(paddedSlot)),
  /** Each element is a call and its trace types. */
  calls: (pair) => (Array.isArray(pair) && pair.length > 0 ? pair.with(0, call(pair[0])) : pair),
  receipts: struct({ transactionHashes: listOf(hash) }),
}

/** Returns the rewrite of a list of values. */
export function listOf(rewrite: Rewrite): Rewrite {
  return (value) => (Array.isArray(value) ? value.map((each) => rewrite(each)) : value)
}

function oneOrMany(rewrite: Rewrite): Rewrite {
  return (value) => {
    const one = rewrite(value)
    return one === value ? listOf(rewrite)(value) : one
  }
}

function mapOf(key: Rewrite, rewrite: Rewrite): Rewrite {
  return (value) =>
    isPlainObject(value)
      ? Object.fromEntries(Object.entries(value).map(([name, each]) => [key(name), rewrite(each)]))
      : value
}

/**
 * Returns the rewrite of an object. Names match in any case, as in geth.
 *
 * @param aliases geth's name for each name that only reth knows. If an object has both, geth's applies.
 */
function struct(
  fields: Readonly<Record<string, Rewrite>>,
  aliases: Readonly<Record<string, string>> = {},
): Rewrite {
  const rewrites = new Map(Object.entries(fields).map(([name, rewrite]) => [name.toLowerCase(), rewrite]))
  const renamed = new Map(Object.entries(aliases))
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
