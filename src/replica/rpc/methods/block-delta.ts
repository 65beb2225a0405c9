/**
 * Reads the keys that a block changed, and their values at any block. drover_getBlockDelta returns those of
 * one block, and drover_getStateChanges (state-changes.ts) builds its events from them.
 *
 * The store has each key as the hash of its address and slot. Their *preimages*, the plain address and slot,
 * are known only if the block's frame had them.
 */
import type { Address } from '#ethereum/chain/block/block-ref.ts'
import { row } from '#ethereum/chain/delta/delta-builder.ts'
import { ACCOUNT_BYTES, Lookup } from '#ethereum/chain/state-view.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { assertStored } from '#base/lib/assert.ts'
import { bigintFrom, fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import type { Steps } from '#base/lib/steps.ts'
import { type Json, quantityText } from '#ethereum/rpc/encode/encode.ts'
import { failed } from '#ethereum/rpc/server/errors.ts'
import {
  emptyDelta,
  type StateDelta,
  type StateMatcher,
} from '#ethereum/rpc/subscriptions/state-changes/change.ts'
import { slotsOf } from '#store/preimages.ts'
import { ACCOUNT_KEY_BYTES, decodeAccount, decodeSlot, Tag } from '#store/rows/rows.ts'
import type { ChangedKeys } from '#store/changed-keys.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'
import { notSynced, type RpcContext, viewAt } from '#replica/rpc/view/rpc-context.ts'

const KEYS_MAX = replicaRpcLimits.deltaKeysMax.value
/** The heap memory that one key takes until the result is encoded. */
const KEY_BYTES = 1_000
const ADDRESS_BYTES = 20
const ZERO = toHex(new Uint8Array(32))

/** An account, by its hash and, if the block's frame had it, by its address. */
export interface ChangedAccount {
  readonly account: Hex
  readonly address: Hex | undefined
}

/** An account or one of its slots. `slot` is plain if `address` is known, and otherwise hashed. */
export interface ChangedKey extends ChangedAccount {
  /** The key in the store: a tag byte for its kind, the account's hash and, for a slot, the slot's hash. */
  readonly tagged: Uint8Array
  readonly slot?: Hex
}

/** The changes of a block, or of a reorg, without their values. */
export interface Changed {
  /** The changed accounts and slots, except for the slots of accounts in `cleared`. */
  readonly keys: readonly ChangedKey[]
  /** The accounts whose whole storage was cleared. */
  readonly cleared: readonly ChangedAccount[]
}

/**
 * Lists the changes of a block that is within the state history, as is its parent. If its frame had only
 * hashed keys, the result has `hashedAccounts` and `hashedStorage` in place of `accounts` and `storage`.
 *
 * @throws RpcFailure, ForwardRequired
 */
export function* blockDelta(number: number, context: RpcContext): Steps<Record<string, Json>> {
  const stored = context.storeView.changedBy(number)
  const count = stored.keys.length

  // Move a large block to a compute thread, where the call starts again, and serve it only if it fits in
  // memory.
  if (count > KEYS_MAX) context.offloadNow?.()
  if (count > KEYS_MAX && !context.hasFreeMemory?.(KEY_BYTES * count))
    throw failed('server', `block ${number} changed ${count} keys, more than fit in this replica's memory`)

  const delta = yield* valuesAt(number, yield* selectKeys(stored, undefined, context), context)
  const { accounts, storage, hashedAccounts, hashedStorage, hashedClearedStorage } = delta
  if (stored.preimages === undefined)
    return { hashedAccounts, hashedStorage, ...(hashedClearedStorage.length > 0 && { hashedClearedStorage }) }

  // Expand each cleared storage into the slots that became zero. If the slots cannot be listed, report the
  // account in `clearedStorage` instead.
  const clearedStorage: string[] = []
  let keysMax = KEYS_MAX - stored.preimages.slotKeys.length / 32
  for (const address of delta.clearedStorage.sort()) {
    const deleted = yield* slotsAt(number - 1, { address: fromHex(address), keysMax }, context)
    if (deleted === undefined) clearedStorage.push(address)
    for (const slot of deleted ?? []) (storage[address] ??= {})[slot] = ZERO
    keysMax -= deleted?.length ?? 0
  }

  return { accounts, storage, ...(clearedStorage.length > 0 && { clearedStorage }) }
}

/**
 * Pairs a block's keys with their preimages, which are stored in the same order, and keeps the keys that
 * match `wanted`. If `wanted` is undefined, it keeps all.
 */
export function* selectKeys(
  { keys, cleared, preimages }: ChangedKeys,
  wanted: StateMatcher['hashed'] | undefined,
  { pace, isSliceOver }: RpcContext,
): Steps<Changed> {
  const preimageAt = (column: keyof NonNullable<typeof preimages>, i: number): Hex | undefined =>
    preimages && toHex(row(preimages[column], i, column === 'slotKeys' ? 32 : ADDRESS_BYTES))
  const clearedAccounts = cleared.map((hash, i) => ({
    account: toHex(hash),
    address: preimageAt('cleared', i),
  }))
  const wiped = new Set(clearedAccounts.map(({ account }) => account))

  const selected: ChangedKey[] = []
  let accounts = 0
  let slots = 0
  for (const tagged of keys) {
    if (isSliceOver?.()) yield
    pace()

    const account = toHex(tagged, 1, ACCOUNT_KEY_BYTES)
    const isSlot = tagged[0] === Tag.slot
    if (isSlot && wiped.has(account)) continue
    const i = isSlot ? slots++ : accounts++

    if (wanted?.addresses?.has(account) === false) continue
    const hash = toHex(tagged, ACCOUNT_KEY_BYTES)
    if (!isSlot) selected.push({ tagged, account, address: preimageAt('addresses', i) })
    else if (wanted?.slots?.has(hash) !== false)
      selected.push({
        tagged,
        account,
        address: preimageAt('slotAddresses', i),
        slot: preimageAt('slotKeys', i) ?? hash,
      })
  }

  if (preimages !== undefined)
    assertStored(
      preimages.addresses.length === ADDRESS_BYTES * accounts && preimages.slotKeys.length === 32 * slots,
      'each key of a block must have one preimage',
    )

  const isWanted = ({ account }: ChangedAccount): boolean => wanted?.addresses?.has(account) !== false
  return { keys: selected, cleared: clearedAccounts.filter(isWanted) }
}

/**
 * Reads the values of changed keys after block `number`.
 *
 * @throws ForwardRequired if the store lacks one
 */
export function* valuesAt(
  number: number,
  { keys, cleared }: Changed,
  { storeView, pace, isSliceOver }: RpcContext,
): Steps<Required<StateDelta>> {
  const delta = emptyDelta()
  const record = new Uint8Array(ACCOUNT_BYTES)
  const word = new Uint8Array(32)

  for (const { tagged, account, address, slot } of keys) {
    if (isSliceOver?.()) yield
    pace()

    const value = storeView.valueAt(number, tagged)
    if (value === undefined) throw notSynced()
    if (slot !== undefined) {
      decodeSlot(value, word)
      const storage = address ? delta.storage : delta.hashedStorage
      const slots = (storage[address ?? account] ??= {})
      slots[slot] = toHex(word)
      continue
    }

    if (value.length > 0) decodeAccount(value, record)
    const accounts = address ? delta.accounts : delta.hashedAccounts
    accounts[address ?? account] = value.length > 0 ? accountJson(record) : null
  }

  for (const { account, address } of cleared)
    delta[address ? 'clearedStorage' : 'hashedClearedStorage'].push(address ?? account)
  return delta
}

/**
 * Lists an account's non-zero slots after a block. Returns undefined if some slots are known only by their
 * hashes, or if the store knows of more than `keysMax` slots that the account may have.
 */
function* slotsAt(
  number: number,
  { address, keysMax }: { readonly address: Address; readonly keysMax: number },
  context: RpcContext,
): Steps<Hex[] | undefined> {
  const { storeView, pace, isSliceOver } = context
  const hash = keccak256(address)
  if (storeView.hasHashOnlySlots(hash, number)) return undefined

  const candidates = storeView.plainSlots(slotsOf(hash, keysMax + 1))
  if (candidates.length > keysMax) return undefined

  const view = viewAt(context, { kind: 'number', number })
  const value = new Uint8Array(32)
  const slots: Hex[] = []
  for (const candidate of candidates) {
    if (isSliceOver?.()) yield
    pace()
    const key = candidate.subarray(32)
    if (view.slot(address, key, value) === Lookup.found) slots.push(toHex(key))
  }
  return slots
}

function accountJson(record: Uint8Array): Json {
  return {
    nonce: quantityText(bigintFrom(record.subarray(0, 8))),
    balance: quantityText(bigintFrom(record.subarray(8, 40))),
    codeHash: toHex(record, 40),
  }
}
