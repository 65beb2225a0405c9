/**
 * Runs a block's transactions on an EVM that keeps their changes between them. For each it applies the
 * options that the chain's rule set defines, such as an L1 fee, a deposit's minted ether, or system calls
 * that run in its place.
 */
import type { Address } from '#ethereum/chain/block/block-ref.ts'
import type { Block } from '#ethereum/chain/block/frame.ts'
import type { BlockState } from '#ethereum/chain/fork/rule-set.ts'
import type { Rules } from '#ethereum/chain/fork/rules.ts'
import { Lookup } from '#ethereum/chain/state-view.ts'
import { isSystem, type Transaction } from '#ethereum/chain/transaction/transaction.ts'
import type { Evm } from '#ethereum/revm/evm.ts'
import type { EvmOutcome, EvmTransaction, MissingKey, SystemCall } from '#ethereum/revm/evm-values.ts'
import type { RunWatcher } from '#ethereum/revm/run-watcher.ts'
import { nonceOf } from '#ethereum/evm/pre-check.ts'
import { bigintFrom, bigintTo, equalBytes, toHex } from '#base/lib/bytes.ts'

const U64_MAX = (1n << 64n) - 1n
const U128_MAX = (1n << 128n) - 1n

/** Runs the transaction at an index. Indexes must come in order. */
export type TransactionRunner = (
  index: number,
  watcher?: RunWatcher,
) => EvmOutcome & { readonly receiptExtra?: readonly bigint[] }

export function transactionRunner(
  evm: Evm,
  { header, transactions, senders }: Pick<Block, 'header' | 'transactions' | 'senders'>,
  { set }: Rules,
): TransactionRunner {
  const missing: MissingKey[] = []
  const optionsOf = set.transactionOptions?.(header, stateOf(evm, missing))

  return (index, watcher) => {
    const transaction = transactions[index] as Transaction
    const wanted = transactionFor(transaction, senders[index] as Address)

    if (!set.transactionTypes.includes(wanted.type))
      return {
        kind: 'invalid',
        reason: `this chain allows no transactions of type ${wanted.type}`,
      }
    if (isOutOfRange(wanted)) return { kind: 'invalid', reason: 'gas price or chain id is out of range' }

    if (optionsOf === undefined) return evm.transact(wanted, watcher)

    if (isSystem(transaction) && !equalBytes(transaction.from, wanted.from))
      return { kind: 'invalid', reason: 'the transaction encodes another sender' }

    // Computing the options may read state, and adds any keys that are not available to `missing`.
    const { payment, nonce = wanted.nonce, calls, ...receiptFields } = optionsOf(transaction)
    if (missing.length > 0) return { kind: 'missing', keys: missing }

    if (calls !== undefined) return callAll(evm, calls)
    return { ...evm.transact({ ...wanted, payment, nonce }, watcher), ...receiptFields }
  }
}

/**
 * Lets a rule set read the state that the EVM holds between two transactions.
 *
 * @param missing collects the keys that are not available locally
 */
function stateOf(evm: Evm, missing: MissingKey[]): BlockState {
  return {
    nonce(address) {
      const nonce = nonceOf(address, evm)
      if (typeof nonce === 'bigint') return nonce
      missing.push(...nonce.keys)
      return 0n
    },
    slot(address, slot) {
      const key = bigintTo(slot, 32)
      const value = new Uint8Array(32)
      if (evm.slot(address, key, value) === Lookup.missing)
        missing.push({ kind: 'slot', address: toHex(address), slot: toHex(key) })
      return bigintFrom(value)
    },
  }
}

/** Runs the system calls that replace a transaction, and returns their logs as a success that used no gas. */
function callAll(evm: Evm, calls: readonly SystemCall[]): EvmOutcome {
  const outcome = calls.length === 0 ? { logs: [] } : evm.systemCalls(calls)
  if (!('logs' in outcome)) return outcome
  const noGas = { gasUsed: 0n, gasSpent: 0n, settlement: { regular: 0n, state: 0n, refund: 0n } }
  return { kind: 'success', ...noGas, output: new Uint8Array(0), logs: outcome.logs }
}

/** Reports whether a transaction has a value that the EVM's input format cannot hold. */
export function isOutOfRange({
  gasPrice,
  priorityFee = 0n,
  maxFeePerBlobGas = 0n,
  chainId = 0n,
}: EvmTransaction): boolean {
  return [gasPrice, priorityFee, maxFeePerBlobGas].some((price) => price > U128_MAX) || chainId > U64_MAX
}

/** Converts a block's transaction to the EVM's input format. */
export function transactionFor(t: Transaction, from: Address): EvmTransaction {
  const { type, to, gasLimit: gas, value, nonce, chainId, data } = t
  return {
    type,
    from,
    to,
    gas,
    gasPrice: 'gasPrice' in t ? t.gasPrice : t.maxFeePerGas,
    priorityFee: 'gasPrice' in t ? undefined : t.maxPriorityFeePerGas,
    value,
    nonce,
    chainId,
    data,
    accessList: 'accessList' in t ? t.accessList : undefined,
    blobHashes: t.type === 3 ? t.blobVersionedHashes : undefined,
    maxFeePerBlobGas: t.type === 3 ? t.maxFeePerBlobGas : undefined,
    authorizationList: t.type === 4 ? t.authorizationList : undefined,
  }
}
