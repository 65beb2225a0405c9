/** Reads a block's history from the store's own rows, in order to seal it. */
import { compareBytes, equalBytes } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { wordKey } from '#ethereum/chain/codec/map-key.ts'
import { row } from '#ethereum/chain/delta/delta-builder.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { afterAccount, HASH_BYTES } from '#store/base-state/entries.ts'
import { slotsOf } from '#store/preimages.ts'
import { ACCOUNT_KEY_BYTES, accountIn, codeHashIn, Tag } from '#store/rows/rows.ts'
import type { StoreView } from '#store/store-view.ts'
import type { BlockHistory } from './segment-builder.ts'
import { changeAt, Cleared, constant, Kind, keyOfKind, keyOfTagged, type Timeline } from './timeline.ts'

const ADDRESS_BYTES = 20
const RANGE_ENTRIES = 1_024
/** The most slots of a cleared account that are listed. They are held in memory. */
const CLEARED_SLOTS_MAX = 1_000_000
/** The most slots of an account that are hashed to find the plain key of a deleted one. */
const NAMED_SLOTS_MAX = 16_384
const EMPTY = new Uint8Array(0)

/**
 * Reads the history of a block above `view.prunedTo`, from a store with the full state.
 *
 * @throws Fault history/not-ready if a part of the base state is unavailable
 */
export function readBlockHistory(view: StoreView, number: number): BlockHistory {
  const { keys, cleared, preimages } = view.changedBy(number)
  const wiped = new Set(cleared.map((account) => wordKey(account)))
  const timelines: Timeline[] = []
  let unknown = 0
  const valueAt = (block: number, tagged: Uint8Array): Uint8Array => view.valueAt(block, tagged) ?? notReady()

  // Accounts come first among the keys, so a key's index is also that of its address.
  for (const [i, tagged] of keys.filter(([tag]) => tag === Tag.account).entries()) {
    const before = valueAt(number - 1, tagged)
    const address = preimages && row(preimages.addresses, i, ADDRESS_BYTES)
    timelines.push(changeAt(keyOfTagged(tagged), { block: number, value: before }, address))

    // Keep code that the block has replaced, because the state may have no other account with it.
    const codeHash = codeHashIn(before)
    if (codeHash === undefined || equalBytes(codeHash, codeHashIn(valueAt(number, tagged)) ?? EMPTY)) continue
    const code = view.stateAt(number - 1).code(codeHash)
    if (code === undefined) unknown++
    else timelines.push(constant(keyOfKind(codeHash, Kind.code), code))
  }

  const deletionOf = deletionRecorder(view)
  let listed = 0
  let owner: Uint8Array = EMPTY
  for (const tagged of keys.filter(([tag]) => tag === Tag.slot)) {
    // A delta has no plain keys for the slots of a cleared account.
    const account = accountIn(tagged)
    const at = preimages === undefined || wiped.has(wordKey(account)) ? undefined : listed++
    const plain = preimages && at !== undefined ? row(preimages.slotKeys, at, HASH_BYTES) : undefined
    timelines.push(
      changeAt(keyOfTagged(tagged), { block: number, value: valueAt(number - 1, tagged) }, plain),
    )

    if (preimages && at !== undefined && !equalBytes(account, owner)) {
      owner = account
      timelines.push(
        constant(keyOfKind(account, Kind.owner), row(preimages.slotAddresses, at, ADDRESS_BYTES)),
      )
    }
    if (!view.hasPartialState && valueAt(number, tagged).length === 0)
      timelines.push(deletionOf(tagged, plain))
  }

  for (const account of cleared) {
    const slots = view.hasPartialState ? slotsBefore(view, number, account) : []
    const flags = Uint8Array.of(slots === undefined ? Cleared.incomplete : 0)
    timelines.push(changeAt(keyOfKind(account, Kind.cleared), { block: number, value: flags }))
    for (const slot of slots ?? []) timelines.push(slot)
    if (slots === undefined) unknown++
  }

  const header = view.header(number) as Header
  return { header, timelines, hasPlainKeys: preimages !== undefined, isInGap: view.isInGap(number), unknown }
}

/**
 * Lists all slots that a block has cleared, including those of the base state, which its list of changes lacks. Returns
 * undefined if the base state is too new to have them, or if they are too many.
 */
function slotsBefore(view: StoreView, number: number, account: Uint8Array): Timeline[] | undefined {
  const baseNumber = (view.baseMarker()?.block ?? view.stateSyncMarker()?.readAt)?.number ?? 0
  if (baseNumber >= number) return undefined

  const slots: Timeline[] = []
  for (let from = account; compareBytes(from, afterAccount(account)) < 0;) {
    if (slots.length > CLEARED_SLOTS_MAX) return undefined
    const range = view.stateRange(number - 1, { from, entriesMax: RANGE_ENTRIES }) ?? notReady()

    for (const { slot, value } of range.entries.filter((entry) => equalBytes(entry.account, account)))
      if (slot.length > 0)
        slots.push(changeAt(keyOfKind(account, Kind.slot, slot), { block: number, value: value.slice() }))
    from = range.to
  }
  return slots
}

/**
 * Creates the function that records a deleted slot. The store forgets its plain key along with the block's rows, but
 * must still be able to list the slot at older blocks.
 */
function deletionRecorder(view: StoreView) {
  let named: { readonly account: Uint8Array; readonly byHash: Map<string, Uint8Array> } | undefined
  const plainKeyOf = (account: Uint8Array, tagged: Uint8Array): Uint8Array | undefined => {
    if (named === undefined || !equalBytes(named.account, account)) {
      const slots = view.plainSlots(slotsOf(account, NAMED_SLOTS_MAX)).map((key) => key.subarray(HASH_BYTES))
      named = { account, byHash: new Map(slots.map((slot) => [wordKey(keccak256(slot)), slot])) }
    }
    return named.byHash.get(wordKey(tagged, ACCOUNT_KEY_BYTES))
  }

  return (tagged: Uint8Array, given: Uint8Array | undefined): Timeline => {
    const account = accountIn(tagged)
    const plain = given ?? plainKeyOf(account, tagged)
    if (plain !== undefined) return constant(keyOfKind(account, Kind.deleted, plain))
    return constant(keyOfKind(account, Kind.deletedHash, tagged.subarray(ACCOUNT_KEY_BYTES)))
  }
}

function notReady(): never {
  throw new Fault('history/not-ready', 'a part of the state is not on this replica yet')
}
