/**
 * The methods with which a master follows the simulated node without rules: raw blocks, receipts, and the sources
 * of state changes. The node offers some of those sources, and may lie in any of these responses.
 */
import { encodeBlock } from '#ethereum/chain/block/block-rlp.ts'
import type { JsonObject } from '#ethereum/chain/codec/json-fields.ts'
import { encodeReceipt } from '#ethereum/chain/transaction/receipt-rlp.ts'
import { toHex } from '#base/lib/bytes.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import type { BuiltBlock } from './block-builder.ts'
import { SECRET_ACCOUNT } from './fork.ts'
import { address } from './genesis.ts'
import { type ChangedAccount, changedAccounts, type ModelAccount, NO_CODE } from './model-diff.ts'
import { type ChangeSourceName, type Lie, offers, withAlteredByte } from './offer.ts'
import { isRetained, NOT_FOUND, type Outcome, type StateHistory } from './state-rpc.ts'

const STRANGER = toHex(address(0xbad))

/** Handles one of these methods. Returns undefined for any other, and for one that the node does not offer. */
export function handleSourceMethod(
  method: string,
  params: readonly unknown[],
  context: StateHistory & { readonly known: (hash: string) => BuiltBlock | undefined },
): Outcome | undefined {
  const { offer, known } = context
  if (offer === undefined) return undefined
  const { lie, servesRaw } = offer
  const block = known(String(params[method === 'debug_getModifiedAccountsByHash' ? 1 : 0]))
  const ofBlock = (encode: (found: BuiltBlock) => unknown): Outcome =>
    block === undefined ? 'null' : JSON.stringify(encode(block))
  const ofChanges = (source: ChangeSourceName, encode: (changed: ChangedAccount[]) => unknown) => {
    if (!offers(offer, source)) return undefined
    if (block?.parent === undefined) return NOT_FOUND
    if (!isRetained(block.parent, context)) return { errorMessage: 'historical state is not available' }
    return JSON.stringify(encode(withLie(changedAccounts(block.parent.model, block.model), lie)))
  }
  switch (method) {
    case 'eth_getBlockByHash':
      return params[1] === true && (lie === 'body' || lie === 'json') ? ofBlock(forgedBlock) : undefined
    case 'eth_getBlockReceipts':
      return ofBlock(({ json }) =>
        json.receipts.map(lie === 'receipts' || lie === 'json' ? forgedReceipt : same),
      )
    case 'debug_getRawBlock':
      return servesRaw ? ofBlock((found) => rawBlock(found, lie)) : undefined
    case 'debug_getRawReceipts':
      return servesRaw ? ofBlock((found) => rawReceipts(found, lie)) : undefined
    case 'eth_getBlockAccessList':
      return ofChanges('bal', (changed) => changed.map(accessListEntry))
    case 'reth_getBlockExecutionOutcome':
      return ofChanges('outcome', (changed) => ({
        bundle: { state: Object.fromEntries(changed.map(bundleEntry)) },
      }))
    case 'debug_traceBlockByHash':
      return ofChanges('tracer', (changed) => [
        { result: { post: Object.fromEntries(hinted(changed).map(traced)) } },
      ])
    case 'debug_getModifiedAccountsByHash':
      return ofChanges('tracer', (changed) => hinted(changed).map((account) => account.address))
    default:
      return undefined
  }
}

function same<T>(value: T): T {
  return value
}

function withLie(changed: ChangedAccount[], lie: Lie | undefined): ChangedAccount[] {
  const [first, ...rest] = changed
  if (lie === 'hidden') return rest
  if (lie === 'added') {
    const after = { nonce: 0n, balance: 1n, code: NO_CODE }
    return [...changed, { address: STRANGER, before: undefined, after, slots: [] }]
  }
  if (lie !== 'altered' || first?.after === undefined) return changed
  const { after, slots } = first
  return slots.length > 0
    ? [{ ...first, slots: slots.map(([slot, value]) => [slot, value + 1n]) }, ...rest]
    : [{ ...first, after: { ...after, balance: after.balance + 1n } }, ...rest]
}

function forgedBlock({ json }: BuiltBlock): JsonObject {
  const forged = (transaction: JsonObject) =>
    // Nothing proves the fields of an unknown type.
    'calls' in transaction ? transaction : { ...transaction, value: '0xbad', from: STRANGER }
  return { ...JSON.parse(json.hashes), transactions: json.transactions.map(forged) }
}

function forgedReceipt(receipt: JsonObject): JsonObject {
  const logs = (receipt['logs'] as JsonObject[]).map((log) => ({ ...log, data: '0x0bad' }))
  return { ...receipt, status: '0x0', logs }
}

function rawBlock({ block }: BuiltBlock, lie: Lie | undefined): string {
  const transactions = block.transactions.map((one) =>
    lie === 'body' ? { ...one, raw: withAlteredByte(one.raw) } : one,
  )
  return toHex(encodeBlock({ ...block, transactions }))
}

function rawReceipts({ receipts }: BuiltBlock, lie: Lie | undefined): string[] {
  return receipts.map((one) =>
    toHex(encodeReceipt(lie === 'receipts' ? { ...one, outcome: { status: 0 } } : one)),
  )
}

/** An access list shows a deleted account as an empty one. */
function accessListEntry({ address: account, before, after, slots }: ChangedAccount): JsonObject {
  const { nonce = 0n, balance = 0n, code = NO_CODE } = after ?? {}
  return {
    address: account,
    nonceChanges: [{ value: quantityText(nonce) }],
    balanceChanges: [{ value: quantityText(balance) }],
    codeChanges: code === (before?.code ?? NO_CODE) ? [] : [{ code: toHex(code) }],
    storageChanges: slots.map(([slot, value]) => ({
      key: quantityText(slot),
      changes: [{ value: quantityText(value) }],
    })),
  }
}

function bundleEntry({ address: account, before, after, slots }: ChangedAccount): [string, JsonObject] {
  const infoOf = (fields: ModelAccount | undefined) =>
    fields === undefined
      ? null
      : {
          nonce: Number(fields.nonce),
          balance: quantityText(fields.balance),
          code_hash: toHex(keccak256(fields.code)),
        }
  const storage = slots.map(([slot, value]) => [quantityText(slot), { present_value: quantityText(value) }])
  return [
    account,
    { info: infoOf(after), original_info: infoOf(before), storage: Object.fromEntries(storage) },
  ]
}

function hinted(changed: readonly ChangedAccount[]): ChangedAccount[] {
  return changed.filter((account) => account.address !== SECRET_ACCOUNT)
}

function traced({ address: account, slots }: ChangedAccount): [string, JsonObject] {
  return [account, { storage: Object.fromEntries(slots.map((slot) => slot.map(quantityText))) }]
}
