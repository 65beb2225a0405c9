/** Encodes and decodes transactions in their canonical form (EIP-2718 and the EIP of each type). */
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { shortLived } from '#base/lib/bytes.ts'
import { Fault, unlessFault } from '#base/lib/fault.ts'
import type { Address } from '#ethereum/chain/block/block-ref.ts'
import { splitEnvelope } from '#ethereum/chain/block/envelope.ts'
import { decodeRlp, type RlpItem, typedRlp } from '#ethereum/chain/codec/rlp.ts'
import { rlpBigint, rlpBytes, rlpFixed, rlpList, rlpOf } from '#ethereum/chain/codec/rlp-fields.ts'
import {
  type AccessListItem,
  type Authorization,
  OPAQUE_TYPE,
  type SignedTransaction,
  type Transaction,
} from './transaction.ts'
import { systemTypeOf } from './system-types.ts'

/** Number of RLP fields, by transaction type. */
const FIELDS: Record<SignedTransaction['type'], number> = { 0: 9, 1: 11, 2: 12, 3: 14, 4: 13 }
const UNSIGNED = { nonce: 0n, gasPrice: 0n, v: 0n, r: 0n, s: 0n }
const OPAQUE = {
  ...UNSIGNED,
  type: OPAQUE_TYPE,
  from: new Uint8Array(20),
  gasLimit: 0n,
  value: 0n,
  data: new Uint8Array(0),
} as const

/**
 * Decodes a transaction from its canonical bytes and computes its hash. The network form of a blob
 * transaction, with its sidecar, is rejected with a specific error.
 *
 * @throws Fault chain/unknown-transaction-type, chain/malformed, chain/rlp
 */
export function decodeTransaction(raw: Uint8Array): Transaction {
  return decodeKnownTransaction(raw, keccak256(raw))
}

/**
 * Decodes a transaction of a proven block. One of unknown type or layout is returned as opaque, with only its
 * bytes and hash.
 */
export function decodeAnyTransaction(raw: Uint8Array, hash = keccak256(raw)): Transaction {
  return unlessFault(() => decodeKnownTransaction(raw, hash)) ?? { raw, hash, ...OPAQUE }
}

/** Decodes a transaction like {@link decodeTransaction}, given its hash. */
export function decodeKnownTransaction(raw: Uint8Array, hash: Uint8Array): Transaction {
  const { type, payload } = splitEnvelope(raw, 'a transaction')
  const system = systemTypeOf(type)
  if (system !== undefined) return { raw, hash, type: system.type, ...UNSIGNED, ...system.decode(raw) }

  assertKnownType(type)
  const list = rlpList(decodeRlp(payload), 'a transaction')
  if (type === 3 && list[0] !== undefined && !(list[0] instanceof Uint8Array)) {
    throw new Fault(
      'chain/malformed',
      'a blob transaction in its network form, with a sidecar (EIP-4844, EIP-7594), cannot be part of a block',
    )
  }

  if (list.length !== FIELDS[type]) {
    throw new Fault(
      'chain/malformed',
      `transaction of type ${type} must have ${FIELDS[type]} fields, got ${list.length}`,
    )
  }

  return withFields({ raw, hash, type }, type, list) as Transaction
}

/**
 * Checks that `type` is one of Ethereum's transaction types.
 *
 * @throws Fault chain/unknown-transaction-type
 */
export function assertKnownType(type: number): asserts type is SignedTransaction['type'] {
  if (type in FIELDS) return
  throw new Fault(
    'chain/unknown-transaction-type',
    `unknown transaction type ${type}: this release does not support it`,
    { type },
  )
}

/**
 * Encodes a transaction, including its signature, in its canonical form.
 *
 * @param allocate returns the output array of the requested length
 */
export function encodeTransaction(
  transaction: TransactionFields,
  allocate = (length: number): Uint8Array => new Uint8Array(length),
): Uint8Array {
  const fields = signedFields(transaction)
  fields.push(rlpOf(transaction.v), rlpOf(transaction.r), rlpOf(transaction.s))
  return typedRlp(transaction.type, fields, allocate)
}

/** A signed transaction without its encoding and hash. */
export type TransactionFields = SignedTransaction extends infer T
  ? T extends Transaction
    ? Omit<T, 'raw' | 'hash'>
    : never
  : never

/** Returns the hash that the sender signs (EIP-155 for replay-protected legacy transactions). */
export function signingHash(transaction: TransactionFields): Uint8Array {
  const fields = signedFields(transaction)
  if (transaction.type === 0 && transaction.chainId !== undefined) {
    fields.push(rlpOf(transaction.chainId), new Uint8Array(0), new Uint8Array(0))
  }
  return keccak256(typedRlp(transaction.type, fields, shortLived))
}

/** Returns the signature's y parity, 0 or 1, converting a legacy or EIP-155 `v` if necessary. */
export function yParityOf(transaction: TransactionFields): number {
  if (transaction.type !== 0) return Number(transaction.v)
  if (transaction.v === 27n || transaction.v === 28n) return Number(transaction.v - 27n)
  return Number((transaction.v - 35n) % 2n)
}

/**
 * Decodes the RLP items of a signed transaction into fields of `t`, and returns `t`. The fields are assigned
 * one by one, because spreading optional ones takes longer than decoding them.
 */
function withFields(
  t: Record<string, unknown>,
  type: SignedTransaction['type'],
  list: readonly RlpItem[],
): object {
  let i = 0
  const bigint = (what: string, bytesMax = 32): bigint => rlpBigint(list[i++], what, bytesMax)

  if (type !== 0) t['chainId'] = bigint('chainId')
  t['nonce'] = bigint('nonce', 8)
  if (type < 2) t['gasPrice'] = bigint('gasPrice')
  else {
    t['maxPriorityFeePerGas'] = bigint('maxPriorityFeePerGas')
    t['maxFeePerGas'] = bigint('maxFeePerGas')
  }
  t['gasLimit'] = bigint('gasLimit', 8)

  const to = addressOrNone(list[i++])
  if (to !== undefined) t['to'] = to
  else if (type > 2) throw new Fault('chain/malformed', `a transaction of type ${type} must have a recipient`)
  t['value'] = bigint('value')
  t['data'] = rlpBytes(list[i++], 'data')

  if (type !== 0) t['accessList'] = decodeAccessList(list[i++])
  if (type === 3) {
    t['maxFeePerBlobGas'] = bigint('maxFeePerBlobGas')
    t['blobVersionedHashes'] = hashes(list[i++])
  }
  if (type === 4) t['authorizationList'] = decodeAuthorizations(list[i++])

  const v = checkedV(type, bigint('v'))
  t['v'] = v
  t['r'] = bigint('r')
  t['s'] = bigint('s')
  if (type === 0 && v >= 35n) t['chainId'] = (v - 35n) / 2n
  return t
}

/**
 * Returns `v` if it encodes a y parity for this transaction type, and throws otherwise. For example, 29 is
 * not valid on any chain (EIP-155).
 */
function checkedV(type: SignedTransaction['type'], v: bigint): bigint {
  const isParity = type === 0 ? v === 27n || v === 28n || v >= 35n : v <= 1n
  if (!isParity)
    throw new Fault('chain/malformed', `invalid signature for transaction of type ${type}: v is ${v}`)
  return v
}

/** Lists the RLP items of a transaction that come before its signature. */
function signedFields(t: TransactionFields): RlpItem[] {
  const fields: RlpItem[] = t.type === 0 ? [rlpOf(t.nonce)] : [rlpOf(t.chainId), rlpOf(t.nonce)]
  if (t.type === 0 || t.type === 1) fields.push(rlpOf(t.gasPrice))
  else fields.push(rlpOf(t.maxPriorityFeePerGas), rlpOf(t.maxFeePerGas))
  fields.push(rlpOf(t.gasLimit), t.to ?? new Uint8Array(0), rlpOf(t.value), t.data)

  if (t.type !== 0) fields.push(encodeAccessList(t.accessList))
  if (t.type === 3) fields.push(rlpOf(t.maxFeePerBlobGas), t.blobVersionedHashes)
  if (t.type === 4) fields.push(encodeAuthorizations(t.authorizationList))
  return fields
}

function addressOrNone(item: RlpItem | undefined): Address | undefined {
  const bytes = rlpBytes(item, 'to')
  return bytes.length === 0 ? undefined : rlpFixed(bytes, 20, 'to')
}

function hashes(item: RlpItem | undefined): Uint8Array[] {
  return rlpList(item, 'blobVersionedHashes').map((hash) => rlpFixed(hash, 32, 'a blob versioned hash'))
}

function decodeAccessList(item: RlpItem | undefined): AccessListItem[] {
  return rlpList(item, 'accessList').map((entry) => {
    const [address, keys, ...rest] = rlpList(entry, 'an access list entry')
    if (rest.length > 0) throw new Fault('chain/malformed', 'access list entry must have two fields')
    return {
      address: rlpFixed(address, 20, 'an access list address'),
      storageKeys: rlpList(keys, 'storageKeys').map((key) => rlpFixed(key, 32, 'a storage key')),
    }
  })
}

function encodeAccessList(list: readonly AccessListItem[]): RlpItem {
  return list.map(({ address, storageKeys }) => [address, storageKeys])
}

function decodeAuthorizations(item: RlpItem | undefined): Authorization[] {
  return rlpList(item, 'authorizationList').map((entry) => {
    const list = rlpList(entry, 'an authorization')
    if (list.length !== 6) throw new Fault('chain/malformed', 'authorization must have six fields')
    return {
      chainId: rlpBigint(list[0], 'chainId'),
      address: rlpFixed(list[1], 20, 'address'),
      nonce: rlpBigint(list[2], 'nonce', 8),
      // EIP-7702: any byte is well formed. An invalid parity makes only the authorization invalid, not the
      // transaction.
      yParity: Number(rlpBigint(list[3], 'yParity', 1)),
      r: rlpBigint(list[4], 'r'),
      s: rlpBigint(list[5], 's'),
    }
  })
}

function encodeAuthorizations(list: readonly Authorization[]): RlpItem {
  return list.map((a) => [
    rlpOf(a.chainId),
    a.address,
    rlpOf(a.nonce),
    rlpOf(a.yParity),
    rlpOf(a.r),
    rlpOf(a.s),
  ])
}
