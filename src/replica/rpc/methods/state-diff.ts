/** Parity's stateDiff: each account that a transaction changed, field by field. */
import type { TouchedAccount, TouchedSlot } from '#wasm/run-watcher.ts'
import { exists } from '#evm/trace/touched-delta.ts'
import { equalBytes, type Hex, toHex } from '#lib/bytes.ts'
import { type Json, quantityText } from '#rpc/encode/encode.ts'

type Life = 'created' | 'deleted' | 'updated'

/** Builds the diff. `=` means unchanged, `+` created, `-` deleted, and `*` changed, with both values. */
export function stateDiff(accounts: readonly TouchedAccount[]): Json {
  const out: Record<Hex, Json> = {}
  for (const account of accounts) {
    const { before, after, slots } = account
    if (!exists(before) && !exists(after)) continue
    const life = !exists(before) ? 'created' : exists(after) ? 'updated' : 'deleted'
    const changed = slots.filter((slot) => !equalBytes(slot.before, slot.after))
    const fields = {
      balance: change(quantityText(before.balance), quantityText(after.balance), life),
      code: change(toHex(before.code), toHex(after.code), life),
      nonce: change(quantityText(before.nonce), quantityText(after.nonce), life),
    }
    if (changed.length === 0 && Object.values(fields).every((field) => field === '=')) continue
    out[toHex(account.address)] = { ...fields, storage: storageOf(changed, life) }
  }
  return out
}

function storageOf(slots: readonly TouchedSlot[], life: Life): Json {
  return Object.fromEntries(
    slots.map(({ key, before, after }) => [toHex(key), change(toHex(before), toHex(after), life)]),
  )
}

function change(from: Hex, to: Hex, life: Life): Json {
  if (life === 'created') return { '+': to }
  if (life === 'deleted') return { '-': from }
  return from === to ? '=' : { '*': { from, to } }
}
