/**
 * Chooses the block at which a key that the store lacks is fetched.
 *
 * This is normally the head, even for a call at an older block, because nodes prune old state. The head's
 * value is right for that call: the store records every change since its start, so a key that it lacks has
 * not changed. There are three exceptions, which are fetched at the call's own block: a slot of an account
 * whose storage was cleared later, code that was replaced later, and any key on a side chain.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import { ACCOUNT_BYTES, Lookup } from '#ethereum/chain/state-view.ts'
import { EMPTY_TRIE_ROOT } from '#ethereum/chain/trie/trie-root.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { assert } from '#base/lib/assert.ts'
import { equalBytes, fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import type { StoreView } from '#store/store-view.ts'
import type { MissingKey, MissingKeys } from './missing-keys.ts'

const EMPTY_ROOT = fromHex(EMPTY_TRIE_ROOT)
/** Offset of the code hash in the 72-byte account record. */
const CODE_HASH_AT = 40

interface View {
  readonly storeView: StoreView
  readonly head: HeadContext
}

/**
 * Returns the block hash and the state root for a fetch at block `number`, or undefined if nothing can be
 * fetched there. `first` is the hash of the block that the store's base state belongs to.
 */
export function fetchTarget({ storeView }: View, number: number): Omit<MissingKeys, 'keys'> | undefined {
  if (!storeView.hasPartialState) return undefined

  const base = baseBlockOf(storeView)
  // Fetch nothing before the base state's block or inside a gap. A fetched value is added to the base state,
  // so it must be right for the base state's block. A wrong value would persist, because the base state
  // outlives this store.
  if (number < base.number || storeView.isInGap(number)) return undefined

  const header = storeView.header(number)
  assert(header !== undefined, 'a block whose state can be read has its header')

  // Fetch nothing against an empty state root, which anvil reports for block 0, because no value can be
  // proven against it.
  if (equalBytes(header.stateRoot, EMPTY_ROOT)) return undefined
  return { first: base.hash, block: header.hash, stateRoot: header.stateRoot }
}

/**
 * Returns the block that the store's base state belongs to: the block of its snapshot, or else its start
 * block.
 */
export function baseBlockOf(storeView: StoreView): BlockRef {
  return storeView.baseMarker()?.block ?? storeView.first()
}

/** Returns the block at which to fetch a key that is missing at block `number`. */
export function blockToFetch(view: View, number: number, key: MissingKey): number {
  const { storeView } = view
  if (storeView.isSideChain) return number

  const head = view.head.head.number
  const address = fromHex(key.address)
  switch (key.kind) {
    case 'account':
      return head
    case 'slot':
      // If a later block has cleared the account's storage, the head no longer has the slot's old value.
      return storeView.lastClearedAt > number && storeView.isCleared(keccak256(address)) ? number : head
    case 'code': {
      // Fetch at the head unless the account's code is known to have been replaced since.
      const before = codeHashAt(storeView, number, address)
      const now = codeHashAt(storeView, head, address)
      return now === before || now === Lookup.missing ? head : number
    }
  }
}

/** Returns the code hash of an account after block `number`, or the result of the lookup if the account is not found. */
function codeHashAt(storeView: StoreView, number: number, address: Uint8Array): Hex | Lookup {
  const account = new Uint8Array(ACCOUNT_BYTES)
  const lookup = storeView.stateAt(number).account(address, account)
  return lookup === Lookup.found ? toHex(account, CODE_HASH_AT) : lookup
}
