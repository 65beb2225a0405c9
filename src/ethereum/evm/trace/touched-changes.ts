/**
 * Converts the accounts that a traced run touched into state changes, so that the next run can start from the
 * resulting state.
 */
import type { StateChanges } from '#ethereum/chain/delta/delta.ts'
import { EMPTY_CODE_HASH } from '#ethereum/chain/state-view.ts'
import type { AccountValues, TouchedAccount } from '#ethereum/revm/run-watcher.ts'
import { equalBytes, toHex } from '#base/lib/bytes.ts'

/** Returns whether an account exists. An empty account does not (EIP-161). */
export function exists({ nonce, balance, codeHash }: AccountValues): boolean {
  return nonce > 0n || balance > 0n || toHex(codeHash) !== EMPTY_CODE_HASH
}

/**
 * Returns the state changes of a traced run.
 *
 * @param accounts every account that the run touched, including its code
 */
export function changesOfTouched(accounts: readonly TouchedAccount[]): StateChanges {
  // An account has also changed if the run has removed it with its values unchanged, as happens to an empty
  // account that is touched (EIP-161).
  const changed = accounts.filter(
    (one) => !isSame(one.before, one.after) || (one.isAbsentAfter && !one.isAbsentBefore),
  )
  const kept = accounts.filter(({ after }) => exists(after))

  return {
    accounts: changed.map(({ address, after }) => ({ address, after: exists(after) ? after : undefined })),
    slots: kept.flatMap(({ address, slots }) =>
      slots
        .filter(({ before, after }) => !equalBytes(before, after))
        .map(({ key, after }) => ({ address, key, value: after })),
    ),
    cleared: accounts.filter(losesStorage).map(({ address }) => address),
    codes: changed
      .filter(({ before, after }) => after.code.length > 0 && !equalBytes(before.codeHash, after.codeHash))
      .map(({ after }) => ({ hash: after.codeHash, code: after.code })),
  }
}

/**
 * Returns true if the run has removed whatever storage the account had, which an override can give even to an
 * empty one. A new contract that destructs but keeps its balance (EIP-8246) is left without a nonce.
 */
function losesStorage(account: TouchedAccount): boolean {
  const { isAbsentBefore, isAbsentAfter, isDeployed, isDestructed, after } = account
  if (isAbsentBefore) return false
  return isAbsentAfter === true || (isDeployed && isDestructed && after.nonce === 0n)
}

function isSame(a: AccountValues, b: AccountValues): boolean {
  return a.nonce === b.nonce && a.balance === b.balance && equalBytes(a.codeHash, b.codeHash)
}
