/**
 * Decodes a transaction from a JSON-RPC block. The transaction is re-encoded and accepted only if the bytes
 * match its hash. An unsigned transaction can be verified only by the block's transactions root.
 */
import { toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import {
  jsonBigint,
  jsonBytes,
  jsonFixed,
  jsonHash,
  jsonList,
  jsonNumber,
  jsonObject,
  type JsonObject,
} from '#ethereum/chain/codec/json-fields.ts'
import { systemTypeOf } from './system-types.ts'
import { type AccessListItem, type Authorization, isSystem, type Transaction } from './transaction.ts'
import {
  assertKnownType,
  decodeTransaction,
  encodeTransaction,
  type TransactionFields,
} from './transaction-rlp.ts'

/**
 * Decodes a JSON-RPC transaction and verifies its hash.
 *
 * @param raw its canonical bytes, which are decoded instead if they are given
 * @throws Fault chain/malformed, chain/unknown-transaction-type, chain/transaction-mismatch
 */
export function transactionFromJson(value: unknown, raw?: Uint8Array): Transaction {
  const json = jsonObject(value, 'a transaction')
  const type = json['type'] === undefined ? 0 : jsonNumber(json['type'], 'type')
  const transaction = decodeTransaction(raw ?? bytesOf(type, json))

  const computed = toHex(transaction.hash)
  const claimed = jsonHash(json['hash'], 'hash')
  // Skip the hash check for an unsigned transaction, because anvil assigns its own hash to one from an
  // impersonated account.
  const isUnsigned = !isSystem(transaction) && transaction.r === 0n && transaction.s === 0n
  if (computed !== claimed && !isUnsigned) {
    throw new Fault(
      'chain/transaction-mismatch',
      `transaction of type ${type} hashes to ${computed}, but the node reports ${claimed}`,
      { claimed, computed, type },
    )
  }
  return transaction
}

/** Rebuilds a transaction's canonical bytes from its JSON. */
function bytesOf(type: number, json: JsonObject): Uint8Array {
  // A chain's system transactions, such as OP Stack deposits, have their own encoders.
  const own = systemTypeOf(type)?.fromJson?.(json)
  if (own !== undefined) return own
  assertKnownType(type)
  return encodeTransaction({ type, ...fieldsOf(type, json) } as TransactionFields)
}

function fieldsOf(type: number, json: JsonObject): object {
  const bigint = (name: string): bigint => jsonBigint(json[name], name)
  const to = json['to'] === null || json['to'] === undefined ? undefined : jsonFixed(json['to'], 20, 'to')

  const reportedV = type === 0 || json['v'] !== undefined ? bigint('v') : bigint('yParity')
  // hardhat returns 27 or 28 for an impersonated sender. The hash check verifies the conversion to a parity.
  const v = type > 0 && reportedV >= 27n ? reportedV - 27n : reportedV
  const chainId = type === 0 ? legacyChainId(v) : bigint('chainId')

  return {
    ...(chainId !== undefined && { chainId }),
    nonce: bigint('nonce'),
    ...(type < 2
      ? { gasPrice: bigint('gasPrice') }
      : { maxPriorityFeePerGas: bigint('maxPriorityFeePerGas'), maxFeePerGas: bigint('maxFeePerGas') }),
    gasLimit: bigint('gas'),
    ...(to && { to }),
    value: bigint('value'),
    data: jsonBytes(json['input'] ?? json['data'], 'input'),
    ...(type !== 0 && { accessList: accessListFromJson(json['accessList'] ?? []) }),
    ...(type === 3 && blobFieldsOf(json)),
    ...(type === 4 && { authorizationList: authorizationsFromJson(json['authorizationList']) }),
    v,
    r: bigint('r'),
    s: bigint('s'),
  }
}

/** Returns the chain ID in a legacy transaction's `v` (EIP-155), or undefined if it is not replay-protected. */
function legacyChainId(v: bigint): bigint | undefined {
  return v >= 35n ? (v - 35n) / 2n : undefined
}

function blobFieldsOf(json: JsonObject): object {
  return {
    maxFeePerBlobGas: jsonBigint(json['maxFeePerBlobGas'], 'maxFeePerBlobGas'),
    blobVersionedHashes: jsonList(json['blobVersionedHashes'], 'blobVersionedHashes').map((hash) =>
      jsonFixed(hash, 32, 'a blob versioned hash'),
    ),
  }
}

export function accessListFromJson(value: unknown): AccessListItem[] {
  return jsonList(value, 'accessList').map((entry) => {
    const json = jsonObject(entry, 'an access list entry')
    const storageKeys = jsonList(json['storageKeys'] ?? [], 'storageKeys')
    return {
      address: jsonFixed(json['address'], 20, 'address'),
      storageKeys: storageKeys.map((key) => jsonFixed(key, 32, 'a storage key')),
    }
  })
}

export function authorizationsFromJson(value: unknown): Authorization[] {
  return jsonList(value, 'authorizationList').map((entry) => {
    const json = jsonObject(entry, 'an authorization')
    return {
      chainId: jsonBigint(json['chainId'], 'chainId'),
      address: jsonFixed(json['address'], 20, 'address'),
      nonce: jsonBigint(json['nonce'], 'nonce'),
      yParity: jsonNumber(json['yParity'] ?? json['v'], 'yParity'),
      r: jsonBigint(json['r'], 'r'),
      s: jsonBigint(json['s'], 's'),
    }
  })
}
