/**
 * JSON values in the format of geth 1.17: quantities, headers, and the fields of a block around its
 * transactions. Transactions, receipts and logs are written as bytes, by `*-bytes.ts`.
 */
import type { Withdrawal } from '#ethereum/chain/block/frame.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import type { RpcFields } from '#ethereum/chain/transaction/system-type.ts'
import { effectiveNonce, systemTypeOf } from '#ethereum/chain/transaction/system-types.ts'
import type { AccessListItem, Transaction } from '#ethereum/chain/transaction/transaction.ts'
import { type Hex, toHex, toOddHex } from '#base/lib/bytes.ts'

export type Json =
  string | number | boolean | null | readonly Json[] | { readonly [key: string]: Json | undefined }

/** Formats a non-negative integer as a JSON-RPC quantity: hex without leading zeros. */
export function quantityText(value: bigint | number): Hex {
  return `0x${value.toString(16)}`
}

/** Formats the big-endian integer in `bytes[from, to)` as a quantity. An empty range is zero. */
export function quantityOfBytes(bytes: Uint8Array, from = 0, to = bytes.length): Hex {
  let first = from
  while (first < to && bytes[first] === 0) first++
  if (first === to) return '0x0'
  return (bytes[first] as number) < 16 ? toOddHex(bytes, first, to) : toHex(bytes, first, to)
}

/** A block without its transactions. */
export interface BlockData {
  readonly header: Header
  readonly ommers: readonly Header[]
  readonly withdrawals?: readonly Withdrawal[]
  readonly size: number
}

/** Encodes a block as the result of `eth_getBlockBy*`, but with an empty list of transactions. */
export function blockFields({ header, ommers, withdrawals, size }: BlockData): { [key: string]: Json } {
  // Use `Object.assign`, because a spread followed by more fields is several times slower.
  return Object.assign(
    headerJson(header),
    { size: quantityText(size), transactions: [], uncles: ommers.map(({ hash }) => hash) },
    withdrawals && { withdrawals: withdrawals.map(withdrawalJson) },
  )
}

/**
 * Encodes a header as the result of `eth_getHeaderBy*`. Fields of forks that the header predates are omitted.
 */
export function headerJson(h: Header): { [key: string]: Json } {
  const json: { [key: string]: Json } = {
    number: quantityText(h.number),
    hash: h.hash,
    parentHash: h.parentHash,
    nonce: toHex(h.nonce),
    mixHash: toHex(h.mixHash),
    sha3Uncles: toHex(h.ommersHash),
    logsBloom: toHex(h.logsBloom),
    stateRoot: toHex(h.stateRoot),
    miner: toHex(h.beneficiary),
    difficulty: quantityText(h.difficulty),
    extraData: toHex(h.extraData),
    gasLimit: quantityText(h.gasLimit),
    gasUsed: quantityText(h.gasUsed),
    timestamp: quantityText(h.timestamp),
    transactionsRoot: toHex(h.transactionsRoot),
    receiptsRoot: toHex(h.receiptsRoot),
  }

  if (h.baseFeePerGas !== undefined) json['baseFeePerGas'] = quantityText(h.baseFeePerGas)
  if (h.withdrawalsRoot !== undefined) json['withdrawalsRoot'] = toHex(h.withdrawalsRoot)
  if (h.blobGasUsed !== undefined) json['blobGasUsed'] = quantityText(h.blobGasUsed)
  if (h.excessBlobGas !== undefined) json['excessBlobGas'] = quantityText(h.excessBlobGas)
  if (h.parentBeaconBlockRoot !== undefined) json['parentBeaconBlockRoot'] = toHex(h.parentBeaconBlockRoot)
  if (h.requestsHash !== undefined) json['requestsHash'] = toHex(h.requestsHash)
  if (h.blockAccessListHash !== undefined) json['blockAccessListHash'] = toHex(h.blockAccessListHash)
  if (h.slotNumber !== undefined) json['slotNumber'] = quantityText(h.slotNumber)
  return json
}

/** Encodes an ommer as geth does: as a block that consists only of its header. */
export function ommerJson(ommer: Header): Json {
  // The block's size is the header's, plus three bytes for the list prefix and two for the empty lists of
  // transactions and ommers. Every header is long enough to need a prefix of three bytes.
  return { ...headerJson(ommer), size: quantityText(3 + ommer.rlp.length + 2), uncles: [] }
}

function withdrawalJson({ index, validatorIndex, address, amount }: Withdrawal): Json {
  return {
    index: quantityText(index),
    validatorIndex: quantityText(validatorIndex),
    address: toHex(address),
    amount: quantityText(amount),
  }
}

/**
 * Returns the fields that a system transaction, such as an OP Stack deposit, adds to or overrides in the
 * output of `transactionJson`. `extra` has the chain-specific integers of its receipt.
 */
export function systemFields(t: Transaction, extra: readonly bigint[] = []): Record<string, Json> {
  return fieldsJson({ nonce: effectiveNonce(t, extra), ...systemTypeOf(t.type)?.rpcFields?.(t.raw, extra) })
}

/** Encodes chain-specific fields, with each bigint as a quantity. */
export function fieldsJson(fields: RpcFields): Record<string, Json> {
  const json: Record<string, Json> = {}
  for (const [name, value] of Object.entries(fields))
    json[name] = typeof value === 'bigint' ? quantityText(value) : value
  return json
}

/** Encodes an EIP-2930 access list. */
export function accessListJson(list: readonly AccessListItem[]): Json {
  return list.map(({ address, storageKeys }) => ({
    address: toHex(address),
    storageKeys: storageKeys.map((key) => toHex(key)),
  }))
}
