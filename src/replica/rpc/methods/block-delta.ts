/**
 * The result of drover_getBlockDelta: the keys that a block changed, with their new values. A deleted account is
 * null, and a deleted slot is zero. If the block's frame had only hashed keys, the fields have other names.
 */
import type { Address } from '#chain/block/block-ref.ts'
import type { DeltaPreimages } from '#chain/delta/delta.ts'
import { ACCOUNT_BYTES, Lookup } from '#chain/state-view.ts'
import { keccak256 } from '#wasm/keccak.ts'
import { bigintFrom, compareBytes, concatBytes, toHex } from '#lib/bytes.ts'
import type { Steps } from '#lib/steps.ts'
import { type Json, quantityText } from '#rpc/encode/encode.ts'
import { failed } from '#rpc/errors.ts'
import { slotsOf } from '#store/preimages.ts'
import { cellsOf } from '#store/rows/delta-columns.ts'
import { ACCOUNT_KEY_BYTES, accountIn, decodeAccount, decodeSlot, Tag } from '#store/rows/rows.ts'
import type { ChangedKeys } from '#store/snapshot.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'
import { notSynced, type RpcContext, viewAt } from '#replica/rpc/view/rpc-context.ts'

const KEYS_MAX = replicaRpcLimits.deltaKeysMax.value
/** The heap that a key takes until the result is encoded. */
const KEY_BYTES = 1_000
const ADDRESS_BYTES = 20

type Storage = Record<string, Record<string, Json>>

/**
 * Lists the changes of a block above `historyFrom`.
 *
 * @throws RpcFailure, and whatever `viewAt` throws
 */
export function blockDelta(number: number, context: RpcContext): Steps<Record<string, Json>> {
  const changed = context.snapshot.changedBy(number)
  const count = changed.keys.length
  if (count > KEYS_MAX) context.offloadNow?.()
  if (count > KEYS_MAX && !context.hasRoom?.(KEY_BYTES * count))
    throw failed('server', `block ${number} changed ${count} keys, more than fit in this replica's memory`)
  return changed.preimages
    ? plainChanges(number, changed.preimages, context)
    : hashedChanges(number, changed, context)
}

function* plainChanges(
  number: number,
  preimages: DeltaPreimages,
  context: RpcContext,
): Steps<Record<string, Json>> {
  const { pace, isSliceOver } = context
  const view = viewAt(context, { kind: 'number', number })
  const owners = cellsOf(preimages.slotAddresses, ADDRESS_BYTES)
  let slots = cellsOf(preimages.slotKeys, 32).map((key, i) => concatBytes(owners[i] as Address, key))
  const clearedStorage: Json[] = []
  for (const address of cellsOf(preimages.cleared, ADDRESS_BYTES).sort(compareBytes)) {
    const deleted = yield* slotsAt(number - 1, { address, keysMax: KEYS_MAX - slots.length }, context)
    if (deleted === undefined) clearedStorage.push(toHex(address))
    else slots = slots.concat(deleted)
  }
  const [record, value] = [new Uint8Array(ACCOUNT_BYTES), new Uint8Array(32)]
  const storage: Storage = {}
  for (const slot of slots.sort(compareBytes)) {
    if (isSliceOver?.()) yield
    pace()
    const [address, key] = [slot.subarray(0, ADDRESS_BYTES), slot.subarray(ADDRESS_BYTES)]
    if (view.slot(address, key, value) === Lookup.missing) throw notSynced()
    const ofAccount = (storage[toHex(address)] ??= {})
    ofAccount[toHex(key)] = toHex(value)
  }
  const accounts: Record<string, Json> = {}
  for (const address of cellsOf(preimages.addresses, ADDRESS_BYTES).sort(compareBytes)) {
    if (isSliceOver?.()) yield
    pace()
    const found = view.account(address, record)
    if (found === Lookup.missing) throw notSynced()
    accounts[toHex(address)] = found === Lookup.found ? accountJson(record) : null
  }
  return { accounts, storage, ...(clearedStorage.length > 0 && { clearedStorage }) }
}

/** Lists an account's non-zero slots after a block as `address ‖ slot`, or returns undefined if it cannot. */
function* slotsAt(
  number: number,
  { address, keysMax }: { readonly address: Address; readonly keysMax: number },
  context: RpcContext,
): Steps<Uint8Array[] | undefined> {
  const { snapshot, pace, isSliceOver } = context
  const hash = keccak256(address)
  if (snapshot.hasHashOnlySlots(hash, number)) return undefined
  const candidates = snapshot.plainSlots(slotsOf(hash, keysMax + 1))
  if (candidates.length > keysMax) return undefined
  const [view, value] = [viewAt(context, { kind: 'number', number }), new Uint8Array(32)]
  const slots: Uint8Array[] = []
  for (const candidate of candidates) {
    if (isSliceOver?.()) yield
    pace()
    const key = candidate.subarray(32)
    if (view.slot(address, key, value) === Lookup.found) slots.push(concatBytes(address, key))
  }
  return slots
}

function* hashedChanges(
  number: number,
  { keys, cleared }: ChangedKeys,
  context: RpcContext,
): Steps<Record<string, Json>> {
  const { snapshot, pace, isSliceOver } = context
  const clearedHashes = new Set(cleared.map((hash) => toHex(hash)))
  const [record, word] = [new Uint8Array(ACCOUNT_BYTES), new Uint8Array(32)]
  const hashedAccounts: Record<string, Json> = {}
  const hashedStorage: Storage = {}
  for (const tagged of keys) {
    if (isSliceOver?.()) yield
    pace()
    const account = toHex(accountIn(tagged))
    if (tagged[0] === Tag.slot && clearedHashes.has(account)) continue
    const value = snapshot.valueAt(number, tagged)
    if (value === undefined) throw notSynced()
    if (tagged[0] === Tag.slot) {
      decodeSlot(value, word)
      const ofAccount = (hashedStorage[account] ??= {})
      ofAccount[toHex(tagged, ACCOUNT_KEY_BYTES)] = toHex(word)
      continue
    }
    if (value.length > 0) decodeAccount(value, record)
    hashedAccounts[account] = value.length > 0 ? accountJson(record) : null
  }
  return {
    hashedAccounts,
    hashedStorage,
    ...(cleared.length > 0 && { hashedClearedStorage: [...clearedHashes] }),
  }
}

function accountJson(record: Uint8Array): Json {
  return {
    nonce: quantityText(bigintFrom(record.subarray(0, 8))),
    balance: quantityText(bigintFrom(record.subarray(8, 40))),
    codeHash: toHex(record, 40),
  }
}
