/** Takes an old block's changes from reth's execution outcome, which lists each with its previous value and needs no rules. */
import { bigintTo, equalBytes, fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import { jsonBigint, jsonBytes, jsonFixed, jsonObject } from '#ethereum/chain/codec/json-fields.ts'
import { isWipedStatus } from '#ethereum/chain/codec/reth-bytecode.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import type { CallClient } from '#replica/backfill/fetch-block.ts'
import { codeHashIn, encodeAccount, encodeSlot } from '#store/rows/rows.ts'
import { ask, readSlot, wordOf } from './node-state.ts'
import type { OldChange, OldChanges } from './old-changes.ts'

export const OUTCOME_METHOD = 'reth_getBlockExecutionOutcome'
const ABSENT = new Uint8Array(0)

/** Fetches the changes of a block. @throws Fault backfill/*, chain/malformed */
export async function fetchOldOutcome({ hash, parentHash }: Header, call: CallClient): Promise<OldChanges> {
  const outcome = jsonObject(await ask(call, OUTCOME_METHOD, hash), 'the outcome')
  const accounts = jsonObject(jsonObject(outcome['bundle'], 'bundle')['state'], 'state')
  const changes: OldChange[] = []
  const wiped: OldChanges['wiped'][number][] = []
  const codes: Uint8Array[] = []

  for (const [text, json] of Object.entries(accounts)) {
    const address = jsonFixed(text, 20, 'an address')
    const { info, original_info: original, storage, status } = jsonObject(json, 'an account')
    const before = rowOf(original)
    const after = rowOf(info)
    if (!equalBytes(before, after)) changes.push({ address, before, after })

    const codeHash = codeHashIn(before)
    if (codeHash && !equalBytes(codeHash, codeHashIn(after) ?? ABSENT))
      codes.push(jsonBytes(await ask(call, 'eth_getCode', text, { blockHash: parentHash }), 'code'))

    const isWiped = before.length > 0 && (isWipedStatus(status) || after.length === 0)
    if (isWiped) wiped.push({ address, isRecreated: after.length > 0 })
    if (after.length === 0) continue

    for (const [key, entry] of Object.entries(jsonObject(storage, 'storage'))) {
      const slot = toHex(wordOf(key))
      const values = jsonObject(entry, 'a slot')
      // After a wipe, the outcome has zero as the previous value of every slot.
      const previous = isWiped
        ? await readSlot(call, { address: text as Hex, slot }, parentHash)
        : wordOf(values['previous_or_original_value'])
      const present = encodeSlot(wordOf(values['present_value']))
      const change = { address, slot: fromHex(slot), before: encodeSlot(previous), after: present }
      if (!equalBytes(change.before, present) || (isWiped && present.length > 0)) changes.push(change)
    }
  }
  return { changes, wiped, codes }
}

/** Encodes reth's `AccountInfo` as the store does. */
function rowOf(json: unknown): Uint8Array {
  if (json === null || json === undefined) return ABSENT

  const { nonce, balance, code_hash: codeHash } = jsonObject(json, 'info')
  return encodeAccount(
    bigintTo(jsonBigint(nonce, 'nonce'), 8),
    bigintTo(jsonBigint(balance, 'balance'), 32),
    jsonFixed(codeHash, 32, 'code_hash'),
  )
}
