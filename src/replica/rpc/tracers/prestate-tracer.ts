/**
 * geth's prestateTracer (eth/tracers/native/prestate.go): outputs the prior values of the accounts and slots
 * that a transaction touched. In diff mode it outputs only those that changed, along with their new values.
 */
import type { AccountValues, TouchedAccount, TouchedSlot } from '#wasm/run-watcher.ts'
import { EMPTY_CODE_HASH } from '#chain/state-view.ts'
import { SPEC } from '#wasm/evm-values.ts'
import { equalBytes, type Hex, toHex } from '#lib/bytes.ts'
import { type Json, quantityText } from '#rpc/encode/encode.ts'
import type { Tracer, TracerDeps } from './tracer.ts'

export interface PrestateTracerConfig {
  readonly diffMode?: boolean
  readonly disableCode?: boolean
  readonly disableStorage?: boolean
  readonly includeEmpty?: boolean
}

type Accounts = Record<Hex, Json>

/** JSON sizes of an account and a slot. */
const ACCOUNT_BYTES = 300
const SLOT_BYTES = 140
const NO_HASH: Hex = `0x${'0'.repeat(64)}`

export function createPrestateTracer(
  config: PrestateTracerConfig,
  { traced, budget, out }: TracerDeps,
): Tracer {
  const pre: Accounts = {}
  const post: Accounts = {}
  const isPruned = ({ isDestructed, isCreated }: TouchedAccount): boolean =>
    isDestructed && (isCreated || traced.spec < SPEC.cancun)
  return {
    watcher: {
      touched: {
        hasCodes: config.disableCode !== true,
        account(account) {
          if (!account.isReached) return
          const address = toHex(account.address)
          const slots = config.disableStorage === true ? [] : account.slots.filter((slot) => slot.isReached)
          budget.reserve(ACCOUNT_BYTES + 2 * account.before.code.length + SLOT_BYTES * slots.length)
          const isShown = config.includeEmpty === true || !isEmpty(account.before)
          if (config.diffMode !== true || isPruned(account)) {
            if (isShown) pre[address] = accountJson(account.before, slots)
            return
          }
          const changed = changeOf(account, slots, config)
          if (changed === undefined) return
          post[address] = changed
          const kept = slots.filter((slot) => !isZero(slot.before) && !equalBytes(slot.before, slot.after))
          if (isShown) pre[address] = accountJson(account.before, kept)
        },
      },
    },
    write() {
      out.text(JSON.stringify(config.diffMode === true ? { post, pre } : pre))
    },
  }
}

function accountJson({ balance, nonce, code, codeHash }: AccountValues, slots: readonly TouchedSlot[]): Json {
  const hash = toHex(codeHash)
  return {
    balance: quantityText(balance),
    ...(code.length > 0 && { code: toHex(code) }),
    ...(hash !== EMPTY_CODE_HASH && { codeHash: hash }),
    ...(nonce > 0n && { nonce: Number(nonce) }),
    ...(slots.length > 0 && {
      storage: Object.fromEntries(slots.map(({ key, before }) => [toHex(key), toHex(before)])),
    }),
  }
}

/** Returns the new values of the changed fields, or undefined if nothing changed. */
function changeOf(
  { before, after, isAbsentAfter }: TouchedAccount,
  slots: readonly TouchedSlot[],
  { disableCode }: PrestateTracerConfig,
): Json | undefined {
  // As in geth, an account that does not exist has no code hash.
  const hash = isAbsentAfter === true ? NO_HASH : toHex(after.codeHash)
  const changedSlots = slots.filter((slot) => !equalBytes(slot.before, slot.after))
  const changed: Record<string, Json> = {
    ...(after.balance !== before.balance && { balance: quantityText(after.balance) }),
    ...(disableCode !== true && !equalBytes(after.code, before.code) && { code: toHex(after.code) }),
    ...(hash !== toHex(before.codeHash) && { codeHash: hash }),
    ...(after.nonce !== before.nonce && after.nonce > 0n && { nonce: Number(after.nonce) }),
  }
  const isChanged = Object.keys(changed).length > 0 || after.nonce !== before.nonce || changedSlots.length > 0
  if (!isChanged) return undefined
  const storage = changedSlots.filter((slot) => !isZero(slot.after))
  if (storage.length > 0)
    changed['storage'] = Object.fromEntries(storage.map(({ key, after }) => [toHex(key), toHex(after)]))
  return changed
}

function isEmpty({ balance, nonce, codeHash }: AccountValues): boolean {
  return balance === 0n && nonce === 0n && toHex(codeHash) === EMPTY_CODE_HASH
}

function isZero(word: Uint8Array): boolean {
  return word.every((byte) => byte === 0)
}
