/**
 * Converts a block from the feed into an `engine_newPayload` call (execution-apis, src/engine). A frame has
 * every field except the requests (EIP-7685) and the block access list (EIP-7928), which come from executing
 * the block. Pre-Merge blocks have no payload.
 */
import type { Block, Withdrawal } from '#ethereum/chain/block/frame.ts'
import { type Hex, toHex } from '#base/lib/bytes.ts'

export interface EngineCall {
  readonly method: string
  readonly params: readonly unknown[]
}

/** Returns why a block has no payload, or undefined if it has one. */
export function noPayloadReason({ header }: Block): string | undefined {
  return header.difficulty === 0n ? undefined : 'blocks from before the Merge have no payload'
}

/** The payload fields that a frame does not carry. */
export interface PayloadExtras {
  /**
   * The execution requests since Prague (EIP-7685), each as type ‖ data. Those with empty data are included.
   */
  readonly requests?: readonly Uint8Array[] | undefined
  /** The RLP-encoded block access list, since Amsterdam (EIP-7928). */
  readonly accessList?: Uint8Array
  /**
   * The header's withdrawals root. It is set only on chains where it cannot be computed from the withdrawals.
   */
  readonly withdrawalsRoot?: Uint8Array | undefined
}

/** Builds the `engine_newPayload` call, V2 to V5, that matches the block's fork. */
export function newPayload(
  block: Block,
  { requests, accessList, withdrawalsRoot }: PayloadExtras,
): EngineCall {
  const { header } = block
  const payload = { ...payloadOf(block), ...(withdrawalsRoot && { withdrawalsRoot: toHex(withdrawalsRoot) }) }

  const { parentBeaconBlockRoot } = header
  if (parentBeaconBlockRoot === undefined) return { method: 'engine_newPayloadV2', params: [payload] }

  // Cancun adds the blob hashes and the beacon root.
  const params = [payload, versionedHashes(block), toHex(parentBeaconBlockRoot)]
  if (requests === undefined) return { method: 'engine_newPayloadV3', params }

  // Prague adds the requests, without those that have only a type byte.
  const withData = requests.filter(({ length }) => length > 1).map((request) => toHex(request))
  if (accessList === undefined) return { method: 'engine_newPayloadV4', params: [...params, withData] }

  // Amsterdam adds two fields to the payload.
  const payloadV5 = {
    ...payload,
    blockAccessList: toHex(accessList),
    slotNumber: quantity(header.slotNumber ?? 0n),
  }
  return { method: 'engine_newPayloadV5', params: [payloadV5, ...params.slice(1), withData] }
}

function payloadOf({ header, transactions, withdrawals }: Block): Record<string, unknown> {
  const { blobGasUsed, excessBlobGas } = header
  return {
    parentHash: header.parentHash,
    feeRecipient: toHex(header.beneficiary),
    stateRoot: toHex(header.stateRoot),
    receiptsRoot: toHex(header.receiptsRoot),
    logsBloom: toHex(header.logsBloom),
    prevRandao: toHex(header.mixHash),
    blockNumber: quantity(header.number),
    gasLimit: quantity(header.gasLimit),
    gasUsed: quantity(header.gasUsed),
    timestamp: quantity(header.timestamp),
    extraData: toHex(header.extraData),
    baseFeePerGas: quantity(header.baseFeePerGas ?? 0n),
    blockHash: header.hash,
    transactions: transactions.map(({ raw }) => toHex(raw)),
    ...(withdrawals && { withdrawals: withdrawals.map(withdrawalJson) }),
    ...(blobGasUsed !== undefined && { blobGasUsed: quantity(blobGasUsed) }),
    ...(excessBlobGas !== undefined && { excessBlobGas: quantity(excessBlobGas) }),
  }
}

function withdrawalJson({ index, validatorIndex, address, amount }: Withdrawal): Record<string, string> {
  return {
    index: quantity(index),
    validatorIndex: quantity(validatorIndex),
    address: toHex(address),
    amount: quantity(amount),
  }
}

/** Returns the versioned hashes of all blob transactions, in order (EIP-4844). */
function versionedHashes({ transactions }: Block): Hex[] {
  return transactions
    .filter((transaction) => transaction.type === 3)
    .flatMap(({ blobVersionedHashes }) => blobVersionedHashes.map((hash) => toHex(hash)))
}

function quantity(value: number | bigint): Hex {
  return `0x${value.toString(16)}`
}
