/**
 * Computes the commitments in a block header (trie roots, hashes and the logs bloom) from the block's
 * content.
 */
import { keccak256, sha256 } from '#ethereum/revm/keccak.ts'
import { concatBytes, shortLived, toHex, trimZeros } from '#base/lib/bytes.ts'
import { addLogs, BLOOM_BYTES } from '#ethereum/chain/transaction/bloom.ts'
import type { AccountChange, SlotChange } from '#ethereum/chain/delta/delta.ts'
import { envelopeType } from './envelope.ts'
import type { Withdrawal } from './frame.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import type { Receipt } from '#ethereum/chain/transaction/receipt.ts'
import {
  decodeAnyReceipt,
  encodeReceipt,
  shortLivedReceipt,
} from '#ethereum/chain/transaction/receipt-rlp.ts'
import { decodeRlp, encodeRlp, type RlpItem } from '#ethereum/chain/codec/rlp.ts'
import { rlpOf } from '#ethereum/chain/codec/rlp-fields.ts'
import type { Transaction } from '#ethereum/chain/transaction/transaction.ts'
import { orderedTrieRoot, trieRoot } from '#ethereum/chain/trie/trie-root.ts'
import { systemTypeOf } from '#ethereum/chain/transaction/system-types.ts'

/** Computes the header's `transactionsRoot`. */
export function transactionsRoot(transactions: readonly Transaction[]): Uint8Array {
  return orderedTrieRoot(transactions.map(({ raw }) => raw))
}

/**
 * Computes the header's `receiptsRoot` and `logsBloom` in one pass, so that addresses and topics are not
 * hashed twice.
 */
export function receiptsRootAndBloom(receipts: readonly Receipt[]): ReceiptsCommitment {
  const bloom = new Uint8Array(BLOOM_BYTES)
  const receiptBloom = shortLived(BLOOM_BYTES)
  const encoded: Uint8Array[] = []

  const leaves = receipts.map((receipt) => {
    addLogs(receiptBloom.fill(0), receipt.logs, bloom)
    const whole = shortLivedReceipt(receipt, receiptBloom)
    encoded.push(whole)

    const inRoot = committed(receipt)
    return inRoot === receipt ? whole : shortLivedReceipt(inRoot, receiptBloom)
  })

  return { root: orderedTrieRoot(leaves), bloom, encoded }
}

/** Computes the header's `receiptsRoot` from receipts of any layout in their consensus form. */
export function encodedReceiptsRoot(encoded: readonly Uint8Array[]): Uint8Array {
  // Decode only the receipts of system transactions, because no others have fields that the root leaves out.
  const leafOf = (raw: Uint8Array): Uint8Array =>
    systemTypeOf(envelopeType(raw)) === undefined ? raw : encodeReceipt(committed(decodeAnyReceipt(raw)))
  return orderedTrieRoot(encoded.map(leafOf))
}

export interface ReceiptsCommitment {
  readonly root: Uint8Array
  readonly bloom: Uint8Array
  /**
   * Each receipt as `encodeReceipt` returns it. The arrays share a larger buffer, so do not keep them or send
   * them to another thread.
   */
  readonly encoded: readonly Uint8Array[]
}

/**
 * Returns the receipt as the receipts root covers it. Some transaction types add fields to their receipts
 * (`extra`) that the root leaves out, such as the nonce of an OP Stack deposit before Canyon. Those are
 * removed.
 */
function committed(receipt: Receipt): Receipt {
  if (receipt.extra === undefined || systemTypeOf(receipt.type)?.isInRoot?.(receipt.extra) !== false)
    return receipt
  return { ...receipt, extra: [] }
}

/** Computes the header's `withdrawalsRoot` (EIP-4895). */
export function withdrawalsRoot(withdrawals: readonly Withdrawal[]): Uint8Array {
  return orderedTrieRoot(withdrawals.map((withdrawal) => encodeRlp(withdrawalRlp(withdrawal))))
}

/** Converts a withdrawal to its RLP item. */
export function withdrawalRlp({ index, validatorIndex, address, amount }: Withdrawal): RlpItem {
  return [rlpOf(index), rlpOf(validatorIndex), address, rlpOf(amount)]
}

/** Computes the header's `ommersHash`: keccak-256 of the RLP list of ommer headers. */
export function ommersHash(ommers: readonly Header[]): Uint8Array {
  return keccak256(encodeRlp(ommers.map(({ rlp }) => decodeRlp(rlp))))
}

/**
 * Computes the header's `requestsHash` (EIP-7685). Each request is type ‖ data; requests without data are
 * skipped.
 */
export function requestsHash(requests: readonly Uint8Array[]): Uint8Array {
  return sha256(concatBytes(...requests.filter(({ length }) => length > 1).map((request) => sha256(request))))
}

/**
 * Computes the state root from all accounts and slots of a state that is small enough for memory. Zero slots
 * are skipped.
 */
export function stateRoot(accounts: readonly AccountChange[], slots: readonly SlotChange[]): Uint8Array {
  const storage = Map.groupBy(slots, ({ address }) => toHex(address))

  const entries = accounts.flatMap(({ address, after }) => {
    if (after === undefined) return []

    const root = storageRoot(storage.get(toHex(address)) ?? [])
    const value = encodeRlp([rlpOf(after.nonce), rlpOf(after.balance), root, after.codeHash])
    return [{ key: keccak256(address), value }]
  })

  return trieRoot(entries)
}

/** Computes an account's storage root from all of its slots. */
function storageRoot(slots: readonly SlotChange[]): Uint8Array {
  return trieRoot(
    slots.flatMap(({ key, value }) => {
      const trimmed = trimZeros(value)
      return trimmed.length === 0 ? [] : [{ key: keccak256(key), value: encodeRlp(trimmed) }]
    }),
  )
}
