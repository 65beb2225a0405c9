/**
 * Decodes the call object (geth's `TransactionArgs`) of `eth_call` and of every method that simulates or
 * fills a transaction.
 */
import type { AccessListItem, Authorization } from '#ethereum/chain/transaction/transaction.ts'
import { shortLived } from '#base/lib/bytes.ts'
import type { CallInput } from '#ethereum/chain/call-input.ts'
import { failed } from '#ethereum/rpc/server/errors.ts'
import {
  anyBytes,
  cannotUnmarshal,
  fixedBytes,
  goKind,
  type DecodeTarget,
  invalidArgument,
  quantity,
} from './geth-hex.ts'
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

export interface CallObject extends CallInput {
  /** The legacy name of `input`, set only if the request has both. Calls ignore it. */
  readonly data?: Uint8Array
  /** True if the request has blobs. They are validated but not retained. */
  readonly blobs?: true
}

/**
 * Decodes the value of one field.
 *
 * @param into returns the field's location for an error message, given its Go type
 */
type Read = (value: unknown, into: (type: string) => DecodeTarget, state: DecodeState) => unknown

const bytes20: Read = (value, into) => fixedBytes(value, 20, into('common.Address'))
const big: Read = (value, into) => quantity(value, 256, into('*hexutil.Big'))
const uint64: Read = (value, into) => quantity(value, 64, into('hexutil.Uint64'))
const bytes: Read = (value, into) => anyBytes(value, into('hexutil.Bytes'), shortLived)

/**
 * Returns the decoder for one list of a blob sidecar, which only validates its items. geth also decodes these
 * lists in calls without using them.
 *
 * @param result the value that the field gets in the call object
 */
const sidecar =
  (size: number, type: string, result?: true): Read =>
  (value, into, state) => {
    for (const one of listOf(value, into(`[]${type}`), state) ?? []) fixedBytes(one, size, into(type))
    return result
  }

const FIELDS = {
  from: bytes20,
  to: bytes20,
  gas: uint64,
  gasPrice: big,
  maxFeePerGas: big,
  maxPriorityFeePerGas: big,
  value: big,
  nonce: uint64,
  data: bytes,
  input: bytes,
  accessList: (value, into, state) =>
    listOf(value, into('types.AccessList'), state)?.map((one) => accessTuple(one, into)),
  chainId: big,
  maxFeePerBlobGas: big,
  blobVersionedHashes: (value, into, state) =>
    listOf(value, into('[]common.Hash'), state)?.map((hash) => fixedBytes(hash, 32, into('common.Hash'))),
  blobs: sidecar(131_072, 'kzg4844.Blob', true),
  commitments: sidecar(48, 'kzg4844.Commitment'),
  proofs: sidecar(48, 'kzg4844.Proof'),
  authorizationList: (value, into, state) =>
    listOf(value, into('[]types.SetCodeAuthorization'), state)?.map((one) => authorization(one, into)),
} satisfies Record<string, Read>
const NAMES = fieldNames(...(Object.keys(FIELDS) as (keyof typeof FIELDS)[]))

/**
 * Decodes parameter `index` as a call object.
 *
 * @throws RpcFailure with geth's message for the first invalid field
 */
export function callObject(value: unknown, index: number): CallObject {
  if (!isPlainObject(value)) throw cannotUnmarshal(goKind(value), { index, type: 'ethapi.TransactionArgs' })
  return unmarshal((state) => transactionArgs(value, { index }, state))
}

/** Decodes a call object that may be nested in another object, at `location`. */
export function transactionArgs(value: object, location: StructLocation, state: DecodeState): CallObject {
  const { index } = location
  const json = value as Readonly<Record<string, unknown>>
  const out: Record<string, unknown> = {}
  const struct = fieldName('TransactionArgs', '', location)

  let data: unknown
  for (const key of Object.keys(json)) {
    const name = nameOf(NAMES, key)
    if (name === undefined) continue

    const given = json[key]
    const read =
      given === null
        ? undefined
        : FIELDS[name](given, (type) => ({ index, type, field: struct + name }), state)
    if (name === 'data') data = read
    else if (read !== undefined) out[name] = read
    else delete out[name]
  }

  // `data` is the legacy name of `input`, so it keeps its own name only if the request has both.
  if (data !== undefined) out[out['input'] === undefined ? 'input' : 'data'] = data
  return out
}

/**
 * Rejects a blob fee cap in a call without blobs. geth checks this before it looks for the block, and accepts
 * such a cap in traces and simulations.
 *
 * @throws RpcFailure
 */
export function checkBlobFeeCap({ maxFeePerBlobGas, blobVersionedHashes }: CallInput): void {
  if (maxFeePerBlobGas !== undefined && !blobVersionedHashes?.length)
    throw failed('server', 'maxFeePerBlobGas specified without blobVersionedHashes')
}

const ACCESS_TUPLE = fieldNames('address', 'storageKeys')

function accessTuple(value: unknown, into: (type: string) => DecodeTarget): AccessListItem {
  const fields = requiredFields(value, ACCESS_TUPLE, into('types.AccessTuple'), {
    address: (one) => fixedBytes(one, 20, inside(into('common.Address'), 'address')),
    storageKeys: (one, state) =>
      listOf(one, inside(into('[]common.Hash'), 'storageKeys'), state)?.map((key) =>
        fixedBytes(key, 32, inside(into('common.Hash'), 'storageKeys')),
      ),
  })
  return fields as unknown as AccessListItem
}

const AUTHORIZATION = fieldNames('chainId', 'address', 'nonce', 'yParity', 'r', 's')

function authorization(value: unknown, into: (type: string) => DecodeTarget): Authorization {
  const read =
    (name: string, type: string, bits: number) =>
    (one: unknown): bigint =>
      quantity(one, bits, inside(into(type), name))

  const fields = requiredFields(value, AUTHORIZATION, into('types.SetCodeAuthorization'), {
    chainId: read('chainId', '*uint256.Int', 256),
    address: (one) => fixedBytes(one, 20, inside(into('common.Address'), 'address')),
    nonce: read('nonce', 'hexutil.Uint64', 64),
    yParity(one) {
      const parity = read('yParity', 'hexutil.Uint64', 64)(one)
      if (parity > 0xffn) throw invalidArgument(into('').index, "'yParity' field must fit in uint8")
      return Number(parity)
    },
    r: read('r', '*uint256.Int', 256),
    s: read('s', '*uint256.Int', 256),
  })
  return fields as unknown as Authorization
}

/** Decodes a struct whose own UnmarshalJSON requires all fields. The error names the first missing field. */
function requiredFields<Name extends string>(
  value: unknown,
  names: ReadonlyMap<string, Name>,
  into: DecodeTarget,
  read: Readonly<Record<Name, (value: unknown, state: DecodeState) => unknown>>,
): Readonly<Record<Name, unknown>> {
  return unmarshal((state) => {
    const out: Partial<Record<Name, unknown>> = {}
    // As in Go, decode null as a struct without fields.
    const json = value === null ? {} : objectOf(value, into, state)
    for (const [name, given] of structFields(json ?? {}, names))
      out[name] = given === null ? undefined : read[name](given, state)
    if (state.error !== undefined) throw state.error

    const missing = (Object.keys(read) as Name[]).find((name) => out[name] === undefined)
    if (missing === undefined) return out as Record<Name, unknown>
    throw invalidArgument(
      into.index,
      `missing required field '${missing}' for ${into.type.replace('types.', '')}`,
    )
  })
}

/** Returns the location of the field `name` within `into`. */
function inside(into: DecodeTarget, name: string): DecodeTarget {
  return { ...into, field: `${into.field}.${name}` }
}
