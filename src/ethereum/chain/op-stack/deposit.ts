/**
 * Deposit transactions, type 0x7e, which originate on L1 (OP stack specification, "Deposits"). Every block
 * starts with one.
 */
import { jsonBigint, jsonBytes, jsonFixed } from '#ethereum/chain/codec/json-fields.ts'
import { decodeRlp, encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { rlpBigint, rlpBytes, rlpFixed, rlpList, rlpOf } from '#ethereum/chain/codec/rlp-fields.ts'
import type { SystemType } from '#ethereum/chain/transaction/system-type.ts'
import { concatBytes, toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { footprint, footprintScalar } from './l1-fee.ts'

const TYPE = 0x7e
const FIELDS = 8

export const DEPOSIT: SystemType = {
  type: TYPE,
  isDeposit: true,
  decode: (raw) => decodeDeposit(raw).message,
  fromJson(json) {
    const fields = [
      jsonFixed(json['sourceHash'], 32, 'sourceHash'),
      jsonFixed(json['from'], 20, 'from'),
      jsonBytes(json['to'] ?? '0x', 'to'),
      ...['mint', 'value', 'gas'].map((name) => rlpOf(jsonBigint(json[name] ?? 0, name))),
      rlpOf(json['isSystemTx'] === true ? 1 : 0),
      jsonBytes(json['input'], 'input'),
    ]
    return concatBytes(Uint8Array.of(TYPE), encodeRlp(fields))
  },
  rpcFields(raw, [, depositReceiptVersion]) {
    const { sourceHash, mint, isSystemTx } = decodeDeposit(raw)
    return {
      sourceHash: toHex(sourceHash),
      mint,
      ...(isSystemTx && { isSystemTx }),
      ...(depositReceiptVersion !== undefined && { depositReceiptVersion }),
    }
  },
  receiptExtra: ['depositNonce', 'depositReceiptVersion'],
  // The Regolith fork added the nonce to a deposit's receipt, and Canyon the version. The receipts root
  // covers them only from Canyon on, which is when the receipt has both.
  isInRoot: ({ length }) => length > 1,
  nonceIn: ([nonce]) => nonce,
  commitments({ header: { requestsHash, withdrawalsRoot }, transactions, withdrawals }) {
    // From the Jovian fork on, `blobGasUsed` is the total *footprint* of all transactions but deposits: their
    // estimated compressed size times the gas per byte, which the first deposit sets. Before, it is 0.
    const scalar = footprintScalar(transactions[0]?.data ?? new Uint8Array(0))
    return {
      blobGasUsed: transactions.reduce(
        (sum, { type, raw }) => (type === TYPE ? sum : sum + footprint(raw, scalar)),
        0n,
      ),
      // Accept the header's own `withdrawalsRoot` from the Isthmus fork on, which is when headers have a
      // `requestsHash`. The field is then the storage root of a contract, which cannot be verified without
      // the state.
      ...(requestsHash && withdrawalsRoot && withdrawals?.length === 0 && { withdrawalsRoot }),
    }
  },
}

/**
 * Decodes a deposit transaction from its canonical bytes.
 *
 * @throws Fault chain/malformed, chain/rlp
 */
export function decodeDeposit(raw: Uint8Array) {
  const list = rlpList(decodeRlp(raw.subarray(1)), 'a deposit')
  if (list.length !== FIELDS)
    throw new Fault('chain/malformed', `deposit must have ${FIELDS} fields, got ${list.length}`)

  const [sourceHash, from, to, mint, value, gas, isSystemTx, data] = list
  return {
    sourceHash: rlpFixed(sourceHash, 32, 'sourceHash'),
    mint: rlpBigint(mint, 'mint'),
    isSystemTx: rlpBigint(isSystemTx, 'isSystemTx', 1) !== 0n,
    message: {
      from: rlpFixed(from, 20, 'from'),
      ...(rlpBytes(to, 'to').length > 0 && { to: rlpFixed(to, 20, 'to') }),
      value: rlpBigint(value, 'value'),
      gasLimit: rlpBigint(gas, 'gas', 8),
      data: rlpBytes(data, 'data'),
    },
  }
}
