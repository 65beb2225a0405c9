/**
 * Shows an OP Stack deposit transaction to a tracer as op-revm does, which treats it like an ordinary
 * transaction. This applies if the node's dialect has `ordinaryDeposits`. Drover's EVM reports deposits as
 * op-geth does, where one that cannot start has a single frame with the error `FailedDeposit`.
 */
import type { Transaction } from '#ethereum/chain/transaction/transaction.ts'
import { floorDataGas, intrinsicGas } from '#ethereum/evm/intrinsic-gas.ts'
import { SPEC, type Spec } from '#ethereum/revm/evm-values.ts'
import { FRAME_OPCODE, type RunWatcher, type TouchedAccount } from '#ethereum/revm/run-watcher.ts'
import { equalBytes } from '#base/lib/bytes.ts'

const NOBODY = new Uint8Array(20)
/** The empty frame that revm's inspectors report if no frame has run. */
const NO_FRAME = {
  opcode: FRAME_OPCODE.call,
  from: NOBODY,
  to: NOBODY,
  value: 0n,
  gas: 0n,
  reservoir: 0n,
  input: new Uint8Array(0),
}

interface TracedDeposit {
  readonly message: Pick<Transaction, 'to' | 'value' | 'data' | 'gasLimit'> & { readonly from: Uint8Array }
  readonly spec: Spec
  /** The accounts that receive the fees of other transactions. */
  readonly feeRecipients: readonly Uint8Array[]
}

/**
 * Returns a watcher that passes the events of a deposit on to `watcher`, changed to match op-revm's:
 * - The top frame's gas excludes the intrinsic gas.
 * - A deposit that cannot pay its intrinsic gas or calldata floor has one empty, successful frame.
 * - Any other failed deposit that sends value fails with `OutOfFunds`.
 * - Only the accounts that op-revm would load are reported.
 */
export function watchOrdinaryDeposit(
  watcher: RunWatcher,
  { message, spec, feeRecipients }: TracedDeposit,
): RunWatcher {
  const { frames, touched } = watcher
  if (frames === undefined && touched === undefined) return watcher

  const gas = message.gasLimit - intrinsicGas(message, spec)
  const lacksGas = gas < 0n || (spec >= SPEC.prague && message.gasLimit < floorDataGas(message, spec))
  let hasEntered = false
  let hasFailed = false

  /**
   * Returns true if op-revm would load the account for this deposit. It always loads the sender, and loads
   * the recipient unless the deposit lacks gas. If the deposit runs, it also loads every other touched
   * account, except for a fee recipient that no instruction names and whose balance is unchanged.
   */
  const isLoaded = ({ address, isNamed, before, after }: TouchedAccount): boolean => {
    if (equalBytes(address, message.from)) return true
    if (lacksGas) return false
    if (message.to !== undefined && equalBytes(address, message.to)) return true
    if (hasFailed) return false
    return (
      isNamed || before.balance !== after.balance || !feeRecipients.some((one) => equalBytes(one, address))
    )
  }

  return {
    ...watcher,
    frames: {
      ...frames,
      enter(frame) {
        if (hasEntered) frames?.enter(frame)
        else frames?.enter(lacksGas ? NO_FRAME : { ...frame, gas })
        hasEntered = true
      },
      exit(left) {
        hasFailed = left.reason === 'FailedDeposit'
        if (!hasFailed) frames?.exit(left)
        else if (lacksGas) frames?.exit({ ...left, kind: 'success', reason: '', gasUsed: 0n })
        else frames?.exit(message.value > 0n ? { ...left, reason: 'OutOfFunds' } : left)
      },
    },
    ...(touched && {
      touched: {
        ...touched,
        account(account) {
          if (isLoaded(account)) touched.account(account)
        },
      },
    }),
  }
}
