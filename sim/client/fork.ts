/**
 * A fork of the simulated chain for which Drover has no rules. Blocks after it are executed under the old rules
 * and then amended, and the reference model follows the amended block.
 */
import type { Block } from '#ethereum/chain/block/frame.ts'
import { decodeRlp, encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { rlpList, rlpOf } from '#ethereum/chain/codec/rlp-fields.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { headerFromRlp } from '#ethereum/chain/header/header-rlp.ts'
import type { Receipt } from '#ethereum/chain/transaction/receipt.ts'
import { decodeAnyTransaction } from '#ethereum/chain/transaction/transaction-rlp.ts'
import { concatBytes, toHex } from '#base/lib/bytes.ts'
import { address, CONFIG, CONTRACT_CODE } from './genesis.ts'
import type { Model, TransactionSpec } from './model.ts'

/**
 * What a fork changes:
 * - `gas`: a storage write costs more, so blocks without one still match the old rules.
 * - `credit`, `secretCredit`: every fourth block credits an account. No tracer or other hint names the secret one.
 * - `deletion`: its first block deletes the test contract with its storage, and its third deploys other code there.
 * - `transactionType`: transfers have a new type.
 * - `timestamps`: half of the blocks have their parent's timestamp.
 * - `prague`: a fork that Drover does know, but only once a config names it.
 */
export const FORK_CHANGES = [
  'nothing', 'gas', 'credit', 'secretCredit', 'deletion', 'headerField', 'transactionType', 'timestamps', 'prague',
] as const // biome-ignore format: one table
export type ForkChange = (typeof FORK_CHANGES)[number]

export interface Fork {
  readonly change: ForkChange
  /** Its key in the chain config. One that ends in `Time` takes a timestamp, and any other a block number. */
  readonly key: string
  readonly at: number
}

/** A block's place after a fork. The first block has age 0. */
export interface Forked {
  readonly change: ForkChange
  readonly age: number
}

export const SECRET_ACCOUNT = toHex(address(0x9009))
const CREDITED_ACCOUNT = toHex(address(0x9008))
export const NEW_TYPE = 9
/** The value of the new header field. */
export const NEW_FIELD = 77
const SURCHARGE_GAS = 300n
const CREDIT_EVERY_BLOCKS = 4
const REDEPLOYED_AT_AGE = 2
const REDEPLOYED_CODE = concatBytes(CONTRACT_CODE, Uint8Array.of(0))

export function hasReachedFork({ key, at }: Fork, block: Pick<Header, 'number' | 'timestamp'>): boolean {
  return (key.endsWith('Time') ? block.timestamp : block.number) >= at
}

/** Returns the chain config of a node that names the fork. A dot in its key nests it. */
export function configNaming({ key, at }: Fork): object {
  const [outer = '', inner] = key.split('.')
  return { ...CONFIG, [outer]: inner === undefined ? at : { [inner]: at } }
}

/** Reports whether the fork changes state outside transactions, which only the state root shows. */
export function isIrregular(change: ForkChange): boolean {
  return change === 'credit' || change === 'secretCredit' || change === 'deletion'
}

/** Applies the fork's irregular state change. Returns `model` itself if this block has none. */
export function withIrregularChange(model: Model, { change, age }: Forked): Model {
  if (change === 'deletion' && age === 0) return { ...model, code: undefined, slots: new Map() }
  if (change === 'deletion') return age === REDEPLOYED_AT_AGE ? { ...model, code: REDEPLOYED_CODE } : model
  if (!isIrregular(change) || age % CREDIT_EVERY_BLOCKS !== 0) return model
  const account = change === 'credit' ? CREDITED_ACCOUNT : SECRET_ACCOUNT
  return {
    ...model,
    balances: new Map(model.balances).set(account, (model.balances.get(account) ?? 0n) + 5n),
  }
}

export interface Contents {
  readonly transactions: Block['transactions']
  readonly receipts: readonly Receipt[]
}

/** Applies the fork to executed transactions. Returns `contents` itself if it changes none of them. */
export function amendContents(
  contents: Contents,
  specs: readonly TransactionSpec[],
  change: ForkChange,
): Contents {
  const { transactions, receipts } = contents
  const isTransfer = (i: number): boolean => specs[i]?.kind === 'transfer'
  if (change === 'gas' && specs.some(({ kind }) => kind === 'note')) {
    let surcharge = 0n
    const charged = receipts.map((receipt, i) => {
      if (!isTransfer(i)) surcharge += SURCHARGE_GAS
      return { ...receipt, cumulativeGasUsed: receipt.cumulativeGasUsed + surcharge }
    })
    return { transactions, receipts: charged }
  }
  if (change !== 'transactionType' || !specs.some(({ kind }) => kind === 'transfer')) return contents
  const wrapped = (raw: Uint8Array) => concatBytes(Uint8Array.of(NEW_TYPE), encodeRlp([raw]))
  return {
    transactions: transactions.map((one, i) =>
      isTransfer(i) ? decodeAnyTransaction(wrapped(one.raw)) : one,
    ),
    receipts: receipts.map((one, i) => (isTransfer(i) ? { ...one, type: NEW_TYPE } : one)),
  }
}

export function withNewField({ rlp }: Header): Header {
  return headerFromRlp(encodeRlp([...rlpList(decodeRlp(rlp), 'a header'), rlpOf(NEW_FIELD)]))
}
