/** Parity's stateDiff: each account that a transaction changed, field by field. */
import type { TouchedAccount, TouchedSlot } from '#wasm/run-watcher.ts'
import { exists } from '#evm/trace/touched-delta.ts'
import { equalBytes, type Hex, toHex } from '#lib/bytes.ts'
import { type Json, quantityText } from '#rpc/encode/encode.ts'

type AccountChange = 'created' | 'deleted' | 'updated'

/** Builds the diff. `=` means unchanged, `+` created, `-` deleted, and `*` changed, with both values. */
export function stateDiff(accounts: readonly TouchedAccount[]): Json {
  const out: Record<Hex, Json> = {}
  for (const account of accounts) {
    const { before, after, slots } = account
    if (!exists(before) && !exists(after)) continue
    const kind = !exists(before) ? 'created' : exists(after) ? 'updated' : 'deleted'
    const changed = slots.filter((slot) => !equalBytes(slot.before, slot.after))
    const fields = {
      balance: change(quantityText(before.balance), quantityText(after.balance), kind),
      code: change(toHex(before.code), toHex(after.code), kind),
      nonce: change(quantityText(before.nonce), quantityText(after.nonce), kind),
    }
    if (changed.length === 0 && Object.values(fields).every((field) => field === '=')) continue
    out[toHex(account.address)] = { ...fields, storage: storageOf(changed, kind) }
  }
  return out
}

function storageOf(slots: readonly TouchedSlot[], kind: AccountChange): Json {
  return Object.fromEntries(
    slots.map(({ key, before, after }) => [toHex(key), change(toHex(before), toHex(after), kind)]),
  )
}

function change(from: Hex, to: Hex, kind: AccountChange): Json {
  if (kind === 'created') return { '+': to }
  if (kind === 'deleted') return { '-': from }
  return from === to ? '=' : { '*': { from, to } }
}
