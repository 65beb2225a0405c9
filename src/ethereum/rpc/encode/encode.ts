/**
 * Converts blocks, transactions, receipts and logs to JSON values, field by field in the format of geth 1.17.
 * These are the reference encoders: the faster ones in `*-bytes.ts` must produce the same output.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { logsBloom } from '#ethereum/chain/transaction/bloom.ts'
import type { Withdrawal } from '#ethereum/chain/block/frame.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import type { Log, Receipt } from '#ethereum/chain/transaction/receipt.ts'
import type { RpcFields } from '#ethereum/chain/transaction/system-type.ts'
import { effectiveNonce, systemTypeOf } from '#ethereum/chain/transaction/system-types.ts'
import { type AccessListItem, isSystem, type Transaction } from '#ethereum/chain/transaction/transaction.ts'
import { yParityOf } from '#ethereum/chain/transaction/transaction-rlp.ts'
import { GAS_PER_BLOB } from '#ethereum/chain/block/verify-block.ts'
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

/** The block that contains a transaction or log. */
export interface BlockInfo {
  readonly blockHash: BlockHash
  readonly blockNumber: number
  /** Seconds. */
  readonly timestamp: number
}

/** Extracts the hash, number and timestamp that transactions and logs report for their block. */
export function blockInfoOf(header: Header): BlockInfo {
  return { blockHash: header.hash, blockNumber: header.number, timestamp: header.timestamp }
}

export interface BlockData {
  readonly header: Header
  readonly transactions: readonly Transaction[]
  readonly senders: readonly Uint8Array[]
  readonly ommers: readonly Header[]
  readonly withdrawals?: readonly Withdrawal[]
  readonly size: number
}

/** Encodes a block as the result of `eth_getBlockBy*`, with full transactions or their hashes. */
export function blockJson(block: BlockData, transactions: 'full' | 'hashes'): Json {
  const { header } = block
  const transactionsJson =
    transactions === 'hashes'
      ? block.transactions.map(({ hash }) => toHex(hash))
      : block.transactions.map((t, i) => transactionJson(t, block.senders[i] as Uint8Array, header, i))

  // Use `Object.assign`, because a spread followed by more fields is several times slower.
  const json = Object.assign(headerJson(header), {
    size: quantityText(block.size),
    transactions: transactionsJson,
    uncles: block.ommers.map(({ hash }) => hash),
  })
  if (!block.withdrawals) return json
  return Object.assign(json, { withdrawals: block.withdrawals.map(withdrawalJson) })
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

export function withdrawalJson({ index, validatorIndex, address, amount }: Withdrawal): Json {
  return {
    index: quantityText(index),
    validatorIndex: quantityText(validatorIndex),
    address: toHex(address),
    amount: quantityText(amount),
  }
}

/** Returns the price per gas that the sender paid in a block with this base fee. */
export function effectiveGasPrice(t: Transaction, baseFee: bigint | undefined): bigint {
  if ('gasPrice' in t) return t.gasPrice
  const { maxFeePerGas, maxPriorityFeePerGas } = t
  const price = (baseFee ?? 0n) + maxPriorityFeePerGas
  return price < maxFeePerGas ? price : maxFeePerGas
}

/** Encodes the transaction at `index` of a block as the result of `eth_getTransactionBy*`. */
export function transactionJson(
  t: Transaction,
  sender: Uint8Array,
  header: Header,
  index: number,
): Record<string, Json> {
  return {
    blockHash: header.hash,
    blockNumber: quantityText(header.number),
    blockTimestamp: quantityText(header.timestamp),
    from: toHex(sender),
    gas: quantityText(t.gasLimit),
    gasPrice: quantityText(effectiveGasPrice(t, header.baseFeePerGas)),
    hash: toHex(t.hash),
    input: toHex(t.data),
    nonce: quantityText(t.nonce),
    to: t.to === undefined ? null : toHex(t.to),
    transactionIndex: quantityText(index),
    value: quantityText(t.value),
    type: quantityText(t.type),
    ...typedFields(t),
    v: quantityText(t.v),
    r: quantityText(t.r),
    s: quantityText(t.s),
    ...(t.type === 0 || isSystem(t) ? {} : { yParity: quantityText(yParityOf(t)) }),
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

/** Returns the fields that depend on the transaction type. */
export function typedFields(t: Transaction): { [key: string]: Json } {
  const out: { [key: string]: Json } = {}
  if (t.chainId !== undefined) out['chainId'] = quantityText(t.chainId)
  if (t.type === 0 || isSystem(t)) return out

  out['accessList'] = accessListJson(t.accessList)
  if (t.type === 1) return out

  out['maxFeePerGas'] = quantityText(t.maxFeePerGas)
  out['maxPriorityFeePerGas'] = quantityText(t.maxPriorityFeePerGas)

  if (t.type === 3) {
    out['maxFeePerBlobGas'] = quantityText(t.maxFeePerBlobGas)
    out['blobVersionedHashes'] = t.blobVersionedHashes.map((hash) => toHex(hash))
  }
  if (t.type === 4) {
    out['authorizationList'] = t.authorizationList.map((a) => ({
      chainId: quantityText(a.chainId),
      address: toHex(a.address),
      nonce: quantityText(a.nonce),
      yParity: quantityText(a.yParity),
      r: quantityText(a.r),
      s: quantityText(a.s),
    }))
  }
  return out
}

export interface ReceiptData {
  readonly header: Header
  readonly transaction: Transaction
  readonly sender: Uint8Array
  readonly index: number
  readonly receipt: Receipt & {
    readonly gasUsed: bigint
    readonly contractAddress?: Uint8Array
    readonly firstLogIndex: number
  }
  /** Wei per blob gas in this block. */
  readonly blobGasPrice: bigint | undefined
}

/** Encodes a receipt and its logs as the result of `eth_getTransactionReceipt`. */
export function receiptJson({
  header,
  transaction,
  sender,
  index,
  receipt,
  blobGasPrice,
}: ReceiptData): Json {
  const transactionHash = toHex(transaction.hash)
  const block = blockInfoOf(header)
  const names = systemTypeOf(receipt.type)?.receiptExtra ?? []

  return {
    blockHash: header.hash,
    blockNumber: quantityText(header.number),
    transactionHash,
    transactionIndex: quantityText(index),
    from: toHex(sender),
    to: transaction.to === undefined ? null : toHex(transaction.to),
    gasUsed: quantityText(receipt.gasUsed),
    cumulativeGasUsed: quantityText(receipt.cumulativeGasUsed),
    contractAddress: receipt.contractAddress === undefined ? null : toHex(receipt.contractAddress),
    logs: receipt.logs.map((log, i) =>
      logJson(log, block, transactionHash, index, receipt.firstLogIndex + i),
    ),
    logsBloom: toHex(logsBloom(receipt.logs)),
    type: quantityText(receipt.type),
    effectiveGasPrice: quantityText(effectiveGasPrice(transaction, header.baseFeePerGas)),
    ...('status' in receipt.outcome
      ? { status: quantityText(receipt.outcome.status) }
      : { root: toHex(receipt.outcome.stateRoot) }),
    ...(transaction.type === 3 &&
      blobGasPrice !== undefined && {
        blobGasUsed: quantityText(BigInt(transaction.blobVersionedHashes.length) * GAS_PER_BLOB),
        blobGasPrice: quantityText(blobGasPrice),
      }),
    ...Object.fromEntries((receipt.extra ?? []).map((value, i) => [names[i], quantityText(value)])),
  }
}

/** Encodes a log with `removed: false`. `logIndex` is its index in the block. */
export function logJson(
  log: Log,
  block: BlockInfo,
  transactionHash: Hex,
  transactionIndex: number,
  logIndex: number,
): Json {
  return {
    address: toHex(log.address),
    topics: log.topics.map((topic) => toHex(topic)),
    data: toHex(log.data),
    blockNumber: quantityText(block.blockNumber),
    transactionHash,
    transactionIndex: quantityText(transactionIndex),
    blockHash: block.blockHash,
    blockTimestamp: quantityText(block.timestamp),
    logIndex: quantityText(logIndex),
    removed: false,
  }
}
