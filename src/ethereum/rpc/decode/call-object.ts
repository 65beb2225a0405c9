/**
 * Decodes the call object (geth's `TransactionArgs`) of `eth_call` and of every method that simulates or
 * fills a transaction.
 */
import type { AccessListItem, Authorization } from '#ethereum/chain/transaction/transaction.ts'
import { shortLived } from '#base/lib/bytes.ts'
import type { CallInput } from '#ethereum/chain/call-input.ts'
import { failed } from '#ethereum/rpc/server/errors.ts'
import { anyBytes, cannotUnmarshal, fixedBytes, goKind, invalidArgument, quantity } from './geth-hex.ts'
import {
  fieldNames,
  inside,
  isPlainObject,
  listOf,
  type Location,
  nameOf,
  objectOf,
  rootOf,
  structFields,
} from './go-struct.ts'
import { big, bytes20, type Read, uint64 } from './struct-fields.ts'

export interface CallObject extends CallInput {
  /** The legacy name of `input`, set only if the request has both. Calls ignore it. */
  readonly data?: Uint8Array
  /** True if the request has blobs. They are validated but not retained. */
  readonly blobs?: true
}

const uint256: Read = (value, { index }) => quantity(value, 256, { index, type: '*uint256.Int' })
const bytes: Read = (value, { index }) => anyBytes(value, { index, type: 'hexutil.Bytes' }, shortLived)
const hashes: Read = (value, at) =>
  listOf(value, at, '[]common.Hash').map((hash) =>
    fixedBytes(hash, 32, { index: at.index, type: 'common.Hash' }),
  )

/**
 * Returns the decoder for one list of a blob sidecar, which only validates its items. geth also decodes these
 * lists in calls without using them.
 *
 * @param result the value that the field gets in the call object
 */
const sidecar =
  (size: number, type: string, result?: true): Read =>
  (value, at) => {
    for (const one of listOf(value, at, `[]${type}`)) fixedBytes(one, size, { index: at.index, type })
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
  accessList: (value, at) => listOf(value, at, 'types.AccessList').map((one) => accessTuple(one, at.index)),
  chainId: big,
  maxFeePerBlobGas: big,
  blobVersionedHashes: hashes,
  blobs: sidecar(131_072, 'kzg4844.Blob', true),
  commitments: sidecar(48, 'kzg4844.Commitment'),
  proofs: sidecar(48, 'kzg4844.Proof'),
  authorizationList: (value, at) =>
    listOf(value, at, '[]types.SetCodeAuthorization').map((one) => authorization(one, at.index)),
} satisfies Record<string, Read>
const NAMES = fieldNames(...(Object.keys(FIELDS) as (keyof typeof FIELDS)[]))

/**
 * Decodes parameter `index` as a call object.
 *
 * @throws RpcFailure with geth's message for the first invalid field
 */
export function callObject(value: unknown, index: number): CallObject {
  if (!isPlainObject(value)) throw cannotUnmarshal(goKind(value), { index, type: 'ethapi.TransactionArgs' })
  return transactionArgs(value, rootOf(index, 'TransactionArgs'))
}

/** Decodes a call object that may be nested in another object. */
export function transactionArgs(value: object, at: Location): CallObject {
  const json = value as Readonly<Record<string, unknown>>
  const out: Record<string, unknown> = {}

  let data: unknown
  for (const key of Object.keys(json)) {
    const name = nameOf(NAMES, key)
    if (name === undefined) continue

    const given = json[key]
    const read = given === null ? undefined : FIELDS[name](given, inside(at, key))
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

const accessTuple = requiredFields<AccessListItem>('AccessTuple', { address: bytes20, storageKeys: hashes })

const authorization = requiredFields<Authorization>('SetCodeAuthorization', {
  chainId: uint256,
  address: bytes20,
  nonce: uint64,
  yParity(value, at) {
    const parity = uint64(value, at) as bigint
    if (parity > 0xffn) throw invalidArgument(at.index, "'yParity' field must fit in uint8")
    return Number(parity)
  },
  r: uint256,
  s: uint256,
})

/** Returns the decoder of a struct whose own UnmarshalJSON requires all fields. The error names the first missing one. */
function requiredFields<T>(
  struct: string,
  fields: Readonly<Record<keyof T & string, Read>>,
): (value: unknown, index: number) => T {
  const required = Object.keys(fields) as (keyof T & string)[]
  const names = fieldNames(...required)

  return (value, index) => {
    const at = rootOf(index, struct)
    const out: Record<string, unknown> = {}
    for (const [name, given, key] of structFields(objectOf(value, at, `types.${struct}`), names))
      out[name] = given === null ? undefined : fields[name](given, inside(at, key))

    const missing = required.find((name) => out[name] === undefined)
    if (missing !== undefined)
      throw invalidArgument(index, `missing required field '${missing}' for ${struct}`)
    return out as T
  }
}
