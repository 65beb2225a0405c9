/**
 * geth's prestateTracer (eth/tracers/native/prestate.go): outputs the prior values of the accounts and slots
 * that a transaction touched. In diff mode it outputs only those that changed, along with their new values.
 */
import type { AccountValues, TouchedAccount, TouchedSlot } from '#ethereum/revm/run-watcher.ts'
import { inDialect } from '#ethereum/chain/dialect.ts'
import { EMPTY_CODE_HASH } from '#ethereum/chain/state-view.ts'
import { SPEC } from '#ethereum/revm/evm-values.ts'
import { equalBytes, fromHex } from '#base/lib/bytes.ts'
import { JSON_TEXT, type JsonBytes } from '#ethereum/rpc/encode/json-bytes.ts'
import type { TracedTransaction, Tracer, TracerDeps } from './tracer.ts'

export interface PrestateTracerConfig {
  readonly diffMode?: boolean
  readonly disableCode?: boolean
  readonly disableStorage?: boolean
  readonly includeEmpty?: boolean
}

/** An account in the output. Undefined fields are omitted. */
interface ShownAccount {
  readonly address: Uint8Array
  readonly balance: bigint | undefined
  readonly code: Uint8Array | undefined
  readonly codeHash: Uint8Array | undefined
  readonly nonce: bigint | undefined
  readonly slots: readonly TouchedSlot[]
}

interface ShownFields {
  readonly hasCode: boolean
  readonly hasCodeHash: boolean
}

/** The estimated JSON sizes of an account and a slot, which are charged to the trace's budget. */
const ACCOUNT_BYTES = 300
const SLOT_BYTES = 140
const NO_HASH = new Uint8Array(32)
const NO_CODE_HASH = fromHex(EMPTY_CODE_HASH)

export function createPrestateTracer(
  config: PrestateTracerConfig,
  { traced, budget, out }: TracerDeps,
): Tracer {
  const pre: ShownAccount[] = []
  const post: ShownAccount[] = []
  const fields = {
    hasCode: config.disableCode !== true,
    hasCodeHash: !inDialect(traced.dialect, 'noCodeHash'),
  }
  // Some nodes list every account that the EVM loaded, whereas geth lists those that execution reached.
  const listsLoaded = inDialect(traced.dialect, 'loadedPrestate')

  // Whether an account counts as deleted. In geth it does once its code has run SELFDESTRUCT, even in a frame
  // that reverts, but from Cancun on only if the same transaction created it (EIP-6780). A node that lists
  // loaded state counts only an account that is really deleted, which is when `atDeletion` is set.
  const isPruned = ({ isDestructed, isCreated, atDeletion }: TouchedAccount): boolean =>
    listsLoaded ? atDeletion !== undefined : isDestructed && (isCreated || traced.spec < SPEC.cancun)

  // Whether an account or slot is listed. It is if execution has reached it: the transaction names it, or an
  // instruction with enough gas does. A node that lists loaded state also includes what the EVM loads without
  // any instruction naming it, such as the accounts that receive L1 fees.
  const isListed = ({ isReached, isNamed }: TouchedAccount | TouchedSlot): boolean =>
    isReached || (listsLoaded && !isNamed)

  // Whether an account's prior values are shown. They always are unless the account was empty. geth shows an
  // empty account only with `includeEmpty`. A node that lists loaded state shows it too, except for a new
  // contract in diff mode.
  const isShown = ({ before, isDeployed }: TouchedAccount): boolean => {
    if (!isEmpty(before)) return true
    return listsLoaded ? !(config.diffMode === true && isDeployed) : config.includeEmpty === true
  }

  // Whether a slot has changed. geth reads it after deleting the accounts that were left empty (EIP-161), to
  // which an override may have given storage.
  const hasChanged = ({ before, after }: TouchedSlot, { isAbsentAfter }: TouchedAccount): boolean =>
    !equalBytes(before, after) || (isAbsentAfter === true && !listsLoaded)

  return {
    watcher: {
      touched: {
        hasCodes: fields.hasCode,
        account(account) {
          if (!isListed(account) || isUnusedFeeRecipient(account, traced)) return
          const slots = config.disableStorage === true ? [] : account.slots.filter(isListed)
          budget.reserve(ACCOUNT_BYTES + 2 * account.before.code.length + SLOT_BYTES * slots.length)
          if (config.diffMode !== true) {
            if (isShown(account)) pre.push(priorValuesOf(account, slots, fields))
            return
          }

          // In diff mode, `pre` keeps only the slots that have changed from a non-zero value. A deleted
          // account appears only in `pre`, and an unchanged one not at all.
          const kept = slots.filter((slot) => !isZero(slot.before) && hasChanged(slot, account))
          if (isPruned(account)) {
            if (isShown(account)) pre.push(priorValuesOf(account, listsLoaded ? kept : slots, fields))
            return
          }

          const changed = changeOf(account, slots, fields)
          if (changed === undefined) return
          post.push(listsLoaded && changed.code?.length === 0 ? { ...changed, code: undefined } : changed)
          if (isShown(account)) pre.push(priorValuesOf(account, kept, fields))
        },
      },
    },
    write() {
      if (config.diffMode !== true) return writeAccounts(out, pre, 'before')
      writeAccounts(out.text('{"post":'), post, 'after')
      writeAccounts(out.text(',"pre":'), pre, 'before')
      out.put(JSON_TEXT.close)
    },
  }
}

/**
 * Returns true for a fee recipient that a traced call has neither named nor changed, if the node's dialect
 * omits such an account. `callHeader` is set only for a call, and not for a mined transaction.
 */
function isUnusedFeeRecipient(
  { address, isNamed, before, after }: TouchedAccount,
  { dialect, callHeader, chain }: TracedTransaction,
): boolean {
  if (callHeader === undefined || !inDialect(dialect, 'noCallFeeRecipient')) return false
  const isUsed = isNamed || before.nonce !== after.nonce || before.balance !== after.balance
  const recipients = [callHeader.beneficiary, chain?.baseFeeRecipient]
  return !isUsed && recipients.some((one) => one !== undefined && equalBytes(one, address))
}

function priorValuesOf(
  { address, before }: TouchedAccount,
  slots: readonly TouchedSlot[],
  { hasCode, hasCodeHash }: ShownFields,
): ShownAccount {
  const { balance, nonce, code, codeHash } = before
  return {
    address,
    balance,
    // Check `hasCode` here too, because another tracer of a muxTracer may have asked the EVM for the code.
    code: hasCode && code.length > 0 ? code : undefined,
    codeHash: !hasCodeHash || equalBytes(codeHash, NO_CODE_HASH) ? undefined : codeHash,
    nonce: nonce > 0n ? nonce : undefined,
    slots,
  }
}

/** Returns the new values of the changed fields, or undefined if nothing changed. */
function changeOf(
  { address, before, after, isAbsentAfter }: TouchedAccount,
  slots: readonly TouchedSlot[],
  { hasCode, hasCodeHash }: ShownFields,
): ShownAccount | undefined {
  // As in geth, an account that does not exist has no code hash.
  const hash = isAbsentAfter === true ? NO_HASH : after.codeHash
  const changedSlots = slots.filter((slot) => !equalBytes(slot.before, slot.after))
  const balance = after.balance === before.balance ? undefined : after.balance
  const code = !hasCode || equalBytes(after.code, before.code) ? undefined : after.code
  const codeHash = !hasCodeHash || equalBytes(hash, before.codeHash) ? undefined : hash
  const hasNewNonce = after.nonce !== before.nonce

  if ((balance ?? code ?? codeHash) === undefined && !hasNewNonce && changedSlots.length === 0)
    return undefined
  const nonce = hasNewNonce && after.nonce > 0n ? after.nonce : undefined
  return {
    address,
    balance,
    code,
    codeHash,
    nonce,
    slots: changedSlots.filter((slot) => !isZero(slot.after)),
  }
}

function writeAccounts(out: JsonBytes, accounts: readonly ShownAccount[], when: 'before' | 'after'): void {
  out.text('{')
  for (const [i, { address, balance, code, codeHash, nonce, slots }] of accounts.entries()) {
    if (i > 0) out.put(JSON_TEXT.comma)
    out.hex(address).text(':{')

    const membersFrom = out.length
    const member = (name: string): JsonBytes => {
      if (out.length > membersFrom) out.put(JSON_TEXT.comma)
      return out.text(name)
    }
    if (balance !== undefined) member('"balance":').integer(balance)
    if (code !== undefined) member('"code":').hex(code)
    if (codeHash !== undefined) member('"codeHash":').hex(codeHash)
    if (nonce !== undefined) member('"nonce":').text(String(nonce))
    if (slots.length > 0) writeSlots(member('"storage":'), slots, when)
    out.put(JSON_TEXT.close)
  }
  out.put(JSON_TEXT.close)
}

function writeSlots(out: JsonBytes, slots: readonly TouchedSlot[], when: 'before' | 'after'): void {
  for (const [i, slot] of slots.entries())
    out
      .text(i === 0 ? '{' : ',')
      .hex(slot.key)
      .text(':')
      .hex(slot[when])
  out.put(JSON_TEXT.close)
}

function isEmpty({ balance, nonce, codeHash }: AccountValues): boolean {
  return balance === 0n && nonce === 0n && equalBytes(codeHash, NO_CODE_HASH)
}

function isZero(word: Uint8Array): boolean {
  return word.every((byte) => byte === 0)
}
