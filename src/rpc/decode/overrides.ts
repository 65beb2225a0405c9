/**
 * Decodes the state and block overrides of a call: geth's `StateOverride` and `BlockOverrides`
 * (internal/ethapi/override).
 */
import type { Withdrawal } from '#chain/block/frame.ts'
import { type Hex, toHex } from '#lib/bytes.ts'
import { failed } from '#rpc/errors.ts'
import type { AccountOverride, HeaderOverrides, StateOverrides } from '#chain/call-input.ts'
import { anyBytes, fixedBytes, type Into, quantity } from './geth-hex.ts'
import {
  fieldName,
  fieldNames,
  listOf,
  objectOf,
  reading,
  type Remembered,
  structFields,
  type StructPlace,
} from './go-struct.ts'

type Read = (value: unknown, into: (type: string) => Into, remembered: Remembered) => unknown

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
/** The keys are the fields of geth's struct, because geth's error messages contain them. */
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
    read: (value, into, remembered) =>
      listOf(value, into('types.Withdrawals'), remembered)?.map((one) => withdrawal(one, into, remembered)),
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
  return reading((remembered) => accountOverrides(value, { index }, remembered))
}

/** Decodes state overrides that may be nested in another object, at `location`. */
export function accountOverrides(value: unknown, place: StructPlace, remembered: Remembered): StateOverrides {
  const out = new Map<Hex, AccountOverride>()
  const json = objectOf(value, { ...place, type: 'override.StateOverride' }, remembered)
  for (const [key, account] of Object.entries(json ?? {})) {
    const fields =
      account === null ? {} : objectOf(account, { ...place, type: 'override.OverrideAccount' }, remembered)
    const override = readFields(fields ?? {}, ACCOUNT, place, remembered)
    out.set(toHex(fixedBytes(key, 20, { ...place, type: 'common.Address' })), override)
  }
  return out
}

/**
 * Decodes parameter `index` as block overrides.
 *
 * @throws RpcFailure if they are invalid or a number exceeds {@link BITS}
 */
export function blockOverrides(value: unknown, index: number): HeaderOverrides {
  return supported(reading((remembered) => headerOverrides(value, { index }, remembered)))
}

/** Block overrides before their numbers are range-checked. */
export type WrittenBlock = Omit<HeaderOverrides, 'number' | 'timestamp'> & {
  readonly number?: bigint
  readonly timestamp?: bigint
}

/**
 * Decodes block overrides that may be nested in another object. Pass the result to {@link
 * checkBlockOverrides}.
 */
export function headerOverrides(value: unknown, place: StructPlace, remembered: Remembered): WrittenBlock {
  const json = objectOf(value, { ...place, type: 'override.BlockOverrides' }, remembered)
  return readFields(json ?? {}, BLOCK, place, remembered)
}

/**
 * Range-checks block overrides and converts the block number and time to numbers.
 *
 * @throws RpcFailure if a value exceeds {@link BITS}
 */
export function supported(given: WrittenBlock): HeaderOverrides {
  const number = small(given.number, 'Number')
  const timestamp = small(given.timestamp, 'Time')
  small(given.baseFee, 'BaseFeePerGas')
  small(given.blobBaseFee, 'BlobBaseFee')
  const { number: _number, timestamp: _timestamp, ...rest } = given
  return {
    ...rest,
    ...(number !== undefined && { number: Number(number) }),
    ...(timestamp !== undefined && { timestamp: Number(timestamp) }),
  }
}

const WITHDRAWAL = fieldNames('index', 'validatorIndex', 'address', 'amount')

/** Decodes geth's `types.Withdrawal`. Missing fields are zero. */
function withdrawal(value: unknown, into: (type: string) => Into, remembered: Remembered): Withdrawal {
  const out: { -readonly [Name in keyof Withdrawal]: Withdrawal[Name] } = {
    index: 0n,
    validatorIndex: 0n,
    address: new Uint8Array(20),
    amount: 0n,
  }
  const json = value === null ? {} : objectOf(value, into('types.Withdrawal'), remembered)
  for (const [name, given] of structFields(json ?? {}, WITHDRAWAL)) {
    const at = (type: string): Into => ({ ...into(type), field: `${into(type).field}.${name}` })
    if (given === null) continue
    if (name === 'address') out.address = fixedBytes(given, 20, at('common.Address'))
    else out[name] = quantity(given, 64, at('hexutil.Uint64'))
  }
  return out
}

function readFields(json: object, struct: Struct, place: StructPlace, remembered: Remembered): object {
  const out: Record<string, unknown> = {}
  for (const [name, given] of structFields(json, struct.names)) {
    const { ours, read } = struct.fields[name] as Field
    const into = (type: string): Into => ({
      index: place.index,
      type,
      field: fieldName(struct.name, name, place),
    })
    if (given === null) delete out[ours]
    else out[ours] = read(given, into, remembered)
  }
  return out
}

function slots(
  value: unknown,
  into: (type: string) => Into,
  remembered: Remembered,
): ReadonlyMap<Hex, Uint8Array> {
  const target = into('common.Hash')
  const json = objectOf(value, into('map[common.Hash]common.Hash'), remembered)
  return new Map(
    Object.entries(json ?? {}).map(([key, slot]) => {
      const bytes = fixedBytes(slot, 32, target)
      return [toHex(fixedBytes(key, 32, target)), bytes]
    }),
  )
}

/**
 * Limits in bits. Block numbers and times are exact only up to 2^53, and the WebAssembly module uses fixed
 * sizes for fees. No real chain reaches these values.
 */
const BITS = { Number: 53n, Time: 53n, BaseFeePerGas: 64n, BlobBaseFee: 128n } as const

function small(value: bigint | undefined, name: keyof typeof BITS): bigint | undefined {
  if (value === undefined || value < 1n << BITS[name]) return value
  throw failed('server', `block override "${name}" of 2^${BITS[name]} and more is not supported`)
}
