/**
 * Decodes the state and block overrides of a call: geth's `StateOverride` and `BlockOverrides`
 * (internal/ethapi/override).
 */
import type { Withdrawal } from '#ethereum/chain/block/frame.ts'
import { checksumAddress } from '#ethereum/chain/codec/checksum.ts'
import { type Hex, toHex } from '#base/lib/bytes.ts'
import { CODE, OVERRIDE_TOO_LARGE, UnsupportedInput } from '#ethereum/rpc/server/errors.ts'
import type { AccountOverride, HeaderOverrides, StateOverrides } from '#ethereum/chain/call-input.ts'
import { anyBytes, fixedBytes, fixedKey, invalidArgument } from './geth-hex.ts'
import {
  inside,
  isPlainObject,
  listOf,
  type Location,
  nameOf,
  objectOf,
  rootOf,
  structFields,
} from './go-struct.ts'
import { big, bytes20, type Read, readFields, type Struct, struct, uint64 } from './struct-fields.ts'

const hash: Read = (value, { index }) => fixedBytes(value, 32, { index, type: 'common.Hash' })

const ACCOUNT = struct('override.OverrideAccount', {
  nonce: { ours: 'nonce', read: uint64 },
  code: { ours: 'code', read: (value, { index }) => anyBytes(value, { index, type: 'hexutil.Bytes' }) },
  balance: { ours: 'balance', read: big },
  state: { ours: 'state', read: slots },
  stateDiff: { ours: 'stateDiff', read: slots },
  movePrecompileToAddress: { ours: 'movePrecompileTo', read: bytes20 },
})
const BLOCK = struct('override.BlockOverrides', {
  Number: { ours: 'number', read: big },
  Difficulty: { ours: 'difficulty', read: big },
  Time: { ours: 'timestamp', read: uint64 },
  GasLimit: { ours: 'gasLimit', read: uint64 },
  FeeRecipient: { ours: 'beneficiary', read: bytes20 },
  PrevRandao: { ours: 'prevRandao', read: hash },
  BaseFeePerGas: { ours: 'baseFee', read: big },
  BlobBaseFee: { ours: 'blobBaseFee', read: big },
  BeaconRoot: { ours: 'beaconRoot', read: hash },
  Withdrawals: {
    ours: 'withdrawals',
    read: (value, at) => listOf(value, at, 'types.Withdrawals').map((one) => withdrawal(one, at.index)),
  },
})

/**
 * Decodes parameter `index` as state overrides, keyed by lower-case address. If an address appears twice in
 * different case, the later entry wins.
 *
 * @throws RpcFailure
 */
export function stateOverrides(value: unknown, index: number): StateOverrides {
  return accountOverrides(value, rootOf(index))
}

/** Decodes state overrides that may be nested in another object. */
export function accountOverrides(value: unknown, at: Location): StateOverrides {
  const out = new Map<Hex, AccountOverride>()
  for (const [key, account] of Object.entries(objectOf(value, at, 'override.StateOverride')))
    out.set(toHex(fixedKey(key, 'Address', at.index)), readFields(account, ACCOUNT, inside(at, key)))
  return out
}

/**
 * Decodes the override of one account in `eth_simulateV1`, where every key must name a field.
 *
 * @throws RpcFailure
 */
export function strictAccountOverride(value: unknown, address: Uint8Array, index: number): AccountOverride {
  checkKeys(value, ACCOUNT, { index, what: () => `state override for ${checksumAddress(address)}` })
  return readFields(value, ACCOUNT, rootOf(index, 'OverrideAccount'))
}

/**
 * Decodes the block overrides of `eth_simulateV1`, where every key must name a field.
 *
 * @throws RpcFailure
 */
export function strictHeaderOverrides(value: unknown, index: number): RawBlockOverrides {
  checkKeys(value, BLOCK, { index, what: () => 'block override' })
  const overrides = headerOverrides(value, rootOf(index))

  // Reject a null withdrawal, which `headerOverrides` decodes as zeros.
  const [, withdrawals] =
    structFields(value ?? {}, BLOCK.names).find(([name]) => name === 'Withdrawals') ?? []
  const at = Array.isArray(withdrawals) ? withdrawals.indexOf(null) : -1
  if (at >= 0) throw invalidArgument(index, `block override withdrawals[${at}] is null`)
  return overrides
}

/** Rejects the first key, in sorted order, that names no field or the same field as an earlier key. */
function checkKeys(
  value: unknown,
  { names }: Struct,
  { index, what }: { readonly index: number; readonly what: () => string },
): void {
  if (!isPlainObject(value)) return

  const seen = new Map<string, string>()
  for (const key of Object.keys(value).sort()) {
    const name = nameOf(names, key)
    if (name === undefined) throw invalidArgument(index, `unknown field ${JSON.stringify(key)} in ${what()}`)
    const earlier = seen.get(name)
    if (earlier !== undefined)
      throw invalidArgument(index, `keys "${earlier}" and "${key}" in ${what()} name the same field`)
    seen.set(name, key)
  }
}

/**
 * Decodes parameter `index` as block overrides.
 *
 * @throws RpcFailure if they are invalid or a number exceeds {@link BITS}
 */
export function blockOverrides(value: unknown, index: number): HeaderOverrides {
  return checkBlockOverrides(headerOverrides(value, rootOf(index)))
}

/** Block overrides before their numbers are range-checked. */
export type RawBlockOverrides = Omit<HeaderOverrides, 'number' | 'timestamp'> & {
  readonly number?: bigint
  readonly timestamp?: bigint
}

/**
 * Decodes block overrides that may be nested in another object. Pass the result to {@link
 * checkBlockOverrides}.
 */
export function headerOverrides(value: unknown, at: Location): RawBlockOverrides {
  return readFields(value, BLOCK, at)
}

/**
 * Range-checks block overrides and converts the block number and time to numbers.
 *
 * @throws UnsupportedInput if a value exceeds {@link BITS}
 */
export function checkBlockOverrides(given: RawBlockOverrides): HeaderOverrides {
  const number = checkBits(given.number, 'Number')
  const timestamp = checkBits(given.timestamp, 'Time')
  checkBits(given.baseFee, 'BaseFeePerGas')
  checkBits(given.blobBaseFee, 'BlobBaseFee')

  const { number: _number, timestamp: _timestamp, ...rest } = given
  return {
    ...rest,
    ...(number !== undefined && { number: Number(number) }),
    ...(timestamp !== undefined && { timestamp: Number(timestamp) }),
  }
}

const WITHDRAWAL = struct('types.Withdrawal', {
  index: { ours: 'index', read: uint64 },
  validatorIndex: { ours: 'validatorIndex', read: uint64 },
  address: { ours: 'address', read: bytes20 },
  amount: { ours: 'amount', read: uint64 },
})

/** Decodes geth's `types.Withdrawal`. Missing fields are zero. */
function withdrawal(value: unknown, index: number): Withdrawal {
  const zero = { index: 0n, validatorIndex: 0n, address: new Uint8Array(20), amount: 0n }
  return { ...zero, ...readFields(value, WITHDRAWAL, rootOf(index, 'Withdrawal')) }
}

/** Decodes a map from storage keys to values. */
function slots(value: unknown, at: Location): ReadonlyMap<Hex, Uint8Array> {
  const { index } = at
  return new Map(
    Object.entries(objectOf(value, at, 'map[common.Hash]common.Hash')).map(([key, slot]) => [
      toHex(fixedKey(key, 'Hash', index)),
      fixedBytes(slot, 32, { index, type: 'common.Hash' }),
    ]),
  )
}

/**
 * The size limits of block overrides, in bits. Block numbers and times are exact only up to 2^53, and the
 * WebAssembly module uses fixed sizes for fees. No real chain reaches these values.
 */
const BITS = { Number: 53n, Time: 53n, BaseFeePerGas: 64n, BlobBaseFee: 128n } as const

function checkBits(value: bigint | undefined, name: keyof typeof BITS): bigint | undefined {
  if (value === undefined || value < 1n << BITS[name]) return value
  throw new UnsupportedInput({
    code: CODE.server,
    message: `block override "${name}" of 2^${BITS[name]} ${OVERRIDE_TOO_LARGE}`,
  })
}
