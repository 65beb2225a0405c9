/**
 * Decodes blocks and receipts from a node's JSON-RPC responses. Hashes are checked here; the
 * roots in the header are checked by `verify-block.ts`.
 */
import {
  jsonBigint,
  jsonBytes,
  jsonFixed,
  jsonList,
  jsonNumber,
  jsonObject,
} from '#ethereum/chain/codec/json-fields.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { headerFromJson } from '#ethereum/chain/header/header-json.ts'
import type { Log, Receipt } from '#ethereum/chain/transaction/receipt.ts'
import { transactionFromJson } from '#ethereum/chain/transaction/transaction-json.ts'
import { Fault } from '#base/lib/fault.ts'
import type { BlockHash } from './block-ref.ts'
import type { Block, Withdrawal } from './frame.ts'
import { blockFromRlp } from './block-rlp.ts'
import { decodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { systemTypeOf } from '#ethereum/chain/transaction/system-types.ts'

/**
 * Returns whether the block has a system transaction (one of a chain's own type, such as a Polygon state
 * sync) whose bytes cannot be rebuilt from JSON. The caller must then also fetch `debug_getRawBlock`.
 *
 * @throws Fault chain/malformed
 */
export function needsRawBlock(value: unknown): boolean {
  return jsonList(jsonObject(value, 'block')['transactions'], 'transactions').some((one) => {
    const system = systemTypeOf(Number(jsonObject(one, 'a transaction')['type']))
    return system !== undefined && system.fromJson === undefined
  })
}

/**
 * Decodes a JSON-RPC block with full transactions. Senders are taken from the node unverified. Ommers are
 * left empty, because the JSON has only their hashes.
 *
 * @param hash the expected block hash
 * @param rawBlock the result of `debug_getRawBlock`, required if {@link needsRawBlock} returns true
 * @throws Fault chain/*
 */
export function blockFromJson(value: unknown, hash: BlockHash, rawBlock?: unknown): Block {
  const raw = rawBlock === undefined ? undefined : blockFromRlp(decodeRlp(jsonBytes(rawBlock, 'a raw block')))
  const json = jsonObject(value, 'block')
  const transactions = jsonList(json['transactions'], 'transactions')
  const withdrawals = json['withdrawals'] ?? undefined

  return {
    header: checkedHeaderFromJson(json, hash),
    transactions: transactions.map((one, i) => transactionFromJson(one, raw?.transactions[i]?.raw)),
    senders: transactions.map((one) => jsonFixed(jsonObject(one, 'transaction')['from'], 20, 'from')),
    ommers: [],
    ...(withdrawals && { withdrawals: jsonList(withdrawals, 'withdrawals').map(withdrawalFromJson) }),
  }
}

/**
 * Decodes the header of a JSON-RPC block and checks that it has the expected hash.
 *
 * @throws Fault chain/*, including chain/malformed if the hash differs
 */
export function checkedHeaderFromJson(json: unknown, hash: BlockHash): Header {
  const header = headerFromJson(json)
  if (header.hash === hash) return header
  throw new Fault('chain/malformed', `unexpected block hash: header hashes to ${header.hash}`, {
    field: 'hash',
  })
}

/** Decodes a withdrawal (EIP-4895). The amount is in Gwei. */
export function withdrawalFromJson(value: unknown): Withdrawal {
  const json = jsonObject(value, 'withdrawal')
  return {
    index: jsonBigint(json['index'], 'index'),
    validatorIndex: jsonBigint(json['validatorIndex'], 'validatorIndex'),
    address: jsonFixed(json['address'], 20, 'address'),
    amount: jsonBigint(json['amount'], 'amount'),
  }
}

/**
 * Decodes the consensus fields of a JSON-RPC receipt, which are those that the receipts root covers.
 *
 * @param type the transaction's type
 * @throws Fault chain/malformed
 */
export function receiptFromJson(value: unknown, type: number): Receipt {
  const json = jsonObject(value, 'receipt')
  const root = json['root'] ?? '0x'
  // Select the extra fields that receipts of a system transaction type have, such as a deposit's nonce.
  const names = systemTypeOf(type)?.receiptExtra.filter((name) => (json[name] ?? null) !== null) ?? []

  return {
    type,
    outcome:
      root === '0x'
        ? { status: jsonNumber(json['status'], 'status') === 0 ? 0 : 1 }
        : { stateRoot: jsonFixed(root, 32, 'root') },
    cumulativeGasUsed: jsonBigint(json['cumulativeGasUsed'], 'cumulativeGasUsed'),
    logs: jsonList(json['logs'], 'logs').map(logFromJson),
    ...(names.length > 0 && { extra: names.map((name) => BigInt(jsonNumber(json[name], name))) }),
  }
}

function logFromJson(value: unknown): Log {
  const json = jsonObject(value, 'log')
  return {
    address: jsonFixed(json['address'], 20, 'address'),
    topics: jsonList(json['topics'], 'topics').map((topic) => jsonFixed(topic, 32, 'topic')),
    data: jsonBytes(json['data'], 'data'),
  }
}
