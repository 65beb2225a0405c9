/**
 * Decodes the state and block overrides of a call: geth's `StateOverride` and `BlockOverrides`
 * (internal/ethapi/override).
 */
import type { Withdrawal } from '#ethereum/chain/block/frame.ts'
import { checksumAddress } from '#ethereum/chain/codec/checksum.ts'
import { type Hex, toHex } from '#base/lib/bytes.ts'
import { CODE, OVERRIDE_TOO_LARGE, UnsupportedInput } from '#ethereum/rpc/server/errors.ts'
import type { AccountOverride, HeaderOverrides, StateOverrides } from '#ethereum/chain/call-input.ts'
import { anyBytes, fixedBytes, type DecodeTarget, invalidArgument, quantity } from './geth-hex.ts'
import {
  fieldName,
  fieldNames,
  isPlainObject,
  listOf,
  nameOf,
  objectOf,
  unmarshal,
  type DecodeState,
  structFields,
  type StructLocation,
} from './go-struct.ts'

/** Decodes the value of one field. `into` returns the field's location for an error message, given its Go type. */
type Read = (value: unknown, into: (type: string) => DecodeTarget, state: DecodeState) => unknown

const big: Read = (value, into) => quantity(value, 256, into('*hexutil.Big'))
const uint64: Read = (value, into) => quantity(value, 64, into('hexutil.Uint64'))
const address: Read = (value, into) => fixedBytes(value, 20, into('common.Address'))
const hash: Read = (value, into) => fixedBytes(value, 32, into('common.Hash'))

interface Field {
  /** The name of the field in Drover. */
  readonly ours: string
  readonly read: Read
}

interface Struct {
  /** Name of the struct in geth. */
  readonly name: string
  readonly fields: Readonly<Record<string, Field>>
  readonly names: ReadonlyMap<string, string>
}

const ACCOUNT = struct('OverrideAccount', {
  nonce: { ours: 'nonce', read: uint64 },
  code: { ours: 'code', read: (value, into) => anyBytes(value, into('hexutil.Bytes')) },
  balance: { ours: 'balance', read: big },
  state: { ours: 'state', read: slots },
  stateDiff: { ours: 'stateDiff', read: slots },
  movePrecompileToAddress: { ours: 'movePrecompileTo', read: address },
})
/**
 * The fields of block overrides. The keys are spelt as in geth's struct, because geth's error messages
 * contain them.
 */
const BLOCK = struct('BlockOverrides', {
  Number: { ours: 'number', read: big },
  Difficulty: { ours: 'difficulty', read: big },
  Time: { ours: 'timestamp', read: uint64 },
  GasLimit: { ours: 'gasLimit', read: uint64 },
  FeeRecipient: { ours: 'beneficiary', read: address },
  PrevRandao: { ours: 'prevRandao', read: hash },
  BaseFeePerGas: { ours: 'baseFee', read: big },
  BlobBaseFee: { ours: 'blobBaseFee', read: big },
  BeaconRoot: { ours: 'beaconRoot', read: hash },
  Withdrawals: {
    ours: 'withdrawals',
    read: (value, into, state) =>
      listOf(value, into('types.Withdrawals'), state)?.map((one) => withdrawal(one, into, state)),
  },
})

function struct(name: string, fields: Readonly<Record<string, Field>>): Struct {
  return { name, fields, names: fieldNames(...Object.keys(fields)) }
}

/**
 * Decodes parameter `index` as state overrides, keyed by lower-case address. If an address appears twice in
 * different case, the later entry wins.
 *
 * @throws RpcFailure
 */
export function stateOverrides(value: unknown, index: number): StateOverrides {
  return unmarshal((state) => accountOverrides(value, { index }, state))
}

/** Decodes state overrides that may be nested in another object, at `location`. */
export function accountOverrides(
  value: unknown,
  location: StructLocation,
  state: DecodeState,
): StateOverrides {
  const out = new Map<Hex, AccountOverride>()
  const json = objectOf(value, { ...location, type: 'override.StateOverride' }, state)
  for (const [key, account] of Object.entries(json ?? {})) {
    const override = accountOverride(account, location, state)
    out.set(toHex(fixedBytes(key, 20, { ...location, type: 'common.Address' })), override)
  }
  return out
}

function accountOverride(value: unknown, location: StructLocation, state: DecodeState): AccountOverride {
  const json = value === null ? {} : objectOf(value, { ...location, type: 'override.OverrideAccount' }, state)
  return readFields(json ?? {}, ACCOUNT, location, state)
}

/**
 * Decodes the override of one account in `eth_simulateV1`, where every key must name a field.
 *
 * @throws RpcFailure
 */
export function strictAccountOverride(
  value: unknown,
  address: Uint8Array,
  location: StructLocation,
): AccountOverride {
  checkKeys(value, ACCOUNT, { ...location, what: () => `state override for ${checksumAddress(address)}` })
  return unmarshal((state) => accountOverride(value, location, state))
}

/**
 * Decodes the block overrides of `eth_simulateV1`, where every key must name a field.
 *
 * @throws RpcFailure
 */
export function strictHeaderOverrides(value: unknown, location: StructLocation): RawBlockOverrides {
  checkKeys(value, BLOCK, { ...location, what: () => 'block override' })
  const overrides = unmarshal((state) => headerOverrides(value, location, state))

  // Reject a null withdrawal, which `headerOverrides` decodes as zeros.
  const [, withdrawals] =
    structFields(value ?? {}, BLOCK.names).find(([name]) => name === 'Withdrawals') ?? []
  const at = Array.isArray(withdrawals) ? withdrawals.indexOf(null) : -1
  if (at >= 0) throw invalidArgument(location.index, `block override withdrawals[${at}] is null`)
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
  return checkBlockOverrides(unmarshal((state) => headerOverrides(value, { index }, state)))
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
export function headerOverrides(
  value: unknown,
  location: StructLocation,
  state: DecodeState,
): RawBlockOverrides {
  const json = objectOf(value, { ...location, type: 'override.BlockOverrides' }, state)
  return readFields(json ?? {}, BLOCK, location, state)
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

const WITHDRAWAL = fieldNames('index', 'validatorIndex', 'address', 'amount')

/** Decodes geth's `types.Withdrawal`. Missing fields are zero. */
function withdrawal(value: unknown, into: (type: string) => DecodeTarget, state: DecodeState): Withdrawal {
  const out: { -readonly [Name in keyof Withdrawal]: Withdrawal[Name] } = {
    index: 0n,
    validatorIndex: 0n,
    address: new Uint8Array(20),
    amount: 0n,
  }

  const json = value === null ? {} : objectOf(value, into('types.Withdrawal'), state)
  for (const [name, given] of structFields(json ?? {}, WITHDRAWAL)) {
    const at = (type: string): DecodeTarget => ({ ...into(type), field: `${into(type).field}.${name}` })
    if (given === null) continue
    if (name === 'address') out.address = fixedBytes(given, 20, at('common.Address'))
    else out[name] = quantity(given, 64, at('hexutil.Uint64'))
  }
  return out
}

/** Decodes a struct's fields into an object with Drover's names. As in Go, null unsets a field. */
function readFields(json: object, struct: Struct, location: StructLocation, state: DecodeState): object {
  const out: Record<string, unknown> = {}
  for (const [name, given] of structFields(json, struct.names)) {
    const { ours, read } = struct.fields[name] as Field
    const into = (type: string): DecodeTarget => ({
      index: location.index,
      type,
      field: fieldName(struct.name, name, location),
    })
    if (given === null) delete out[ours]
    else out[ours] = read(given, into, state)
  }
  return out
}

/** Decodes a map from storage keys to values. */
function slots(
  value: unknown,
  into: (type: string) => DecodeTarget,
  state: DecodeState,
): ReadonlyMap<Hex, Uint8Array> {
  const target = into('common.Hash')
  const json = objectOf(value, into('map[common.Hash]common.Hash'), state)
  return new Map(
    Object.entries(json ?? {}).map(([key, slot]) => {
      const bytes = fixedBytes(slot, 32, target)
      return [toHex(fixedBytes(key, 32, target)), bytes]
    }),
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
