/**
 * Runs one step of a root check: adds the next range of the state to the root that is being computed. A step
 * reads from one short view and returns all that the next one needs, so it can run on any thread.
 */
import { wordKey } from '#ethereum/chain/codec/map-key.ts'
import { describeBlock } from '#ethereum/chain/block/block-ref.ts'
import type { StateView } from '#ethereum/chain/state-view.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { equalBytes, fromHex, toHex } from '#base/lib/bytes.ts'
import { faultCode } from '#base/lib/fault.ts'
import { compareEntries, type Entry, isEnd, type Range, splitKey } from '#store/base-state/entries.ts'
import type { RootCheckPass } from '#store/base-state/root-check-marker.ts'
import { baseIdOf } from '#store/base-state/verified.ts'
import { ACCOUNT_VALUE_BYTES_MAX, codeHashIn } from '#store/rows/rows.ts'
import { type Store, withView } from '#store/store.ts'
import type { StoreView } from '#store/store-view.ts'
import { StateRootBuilder } from '#store/trie/compute-root.ts'

/** The entries of one step, which takes some tens of milliseconds. */
const ENTRIES_MAX = 4_096
/** The most hashes of checked code to remember. Most contracts are copies of a few others. */
const CHECKED_CODES_MAX = 65_536

export type PassStep =
  | { readonly kind: 'advanced'; readonly pass: RootCheckPass }
  | { readonly kind: 'equal' }
  | { readonly kind: 'differs'; readonly reason: string }
  /** The store is between two blocks, and the step can be repeated. */
  | { readonly kind: 'busy' }
  /** The store no longer has the state that the pass has been reading, which says nothing about that state. */
  | { readonly kind: 'lost'; readonly reason: string }

/** Creates the function that runs the next step of a pass. */
export function createStateHasher(
  store: Pick<Store, 'view'>,
  entriesMax = ENTRIES_MAX,
): (pass: RootCheckPass) => PassStep {
  const checkedCodes = new Set<string>()

  /** Checks an account's code against its hash. Missing code passes, because a call that needs it is forwarded. */
  const hasIntactCode = ({ slot, value }: Entry, state: StateView): boolean => {
    const hash = slot.length === 0 ? codeHashIn(value) : undefined
    if (hash === undefined || checkedCodes.has(wordKey(hash))) return true

    if (checkedCodes.size === CHECKED_CODES_MAX) checkedCodes.clear()
    const code = state.code(hash)
    if (code !== undefined && !equalBytes(keccak256(code), hash)) return false
    checkedCodes.add(wordKey(hash))
    return true
  }

  const step = (view: StoreView, pass: RootCheckPass): PassStep => {
    if (view.catchingUpTo !== undefined) return { kind: 'busy' }
    const lost = lostReason(view, pass)
    if (lost !== undefined) return { kind: 'lost', reason: lost }

    const { number } = pass.block
    const range = view.stateRange(number, { from: fromHex(pass.next), entriesMax })
    if (range === undefined) return { kind: 'lost', reason: 'a chunk of the snapshot is missing' }
    if (!isWellFormed(range)) return differs('a part of it cannot be decoded')

    const builder = new StateRootBuilder(pass.builder)
    const state = view.stateAt(number)
    for (const entry of range.entries) {
      if (!builder.add(entry)) return differs('it has a slot without an account')
      if (!hasIntactCode(entry, state)) return differs("a contract's code is damaged")
    }
    if (!isEnd(range.to))
      return { kind: 'advanced', pass: { ...pass, next: toHex(range.to), builder: builder.save() } }

    const isEqual = equalBytes(builder.root(), view.header(number)?.stateRoot as Uint8Array)
    return isEqual ? { kind: 'equal' } : differs(`it does not match the state root of block ${number}`)
  }

  return (pass) => {
    try {
      return withView(store, (view) => step(view, pass))
    } catch (error) {
      if (faultCode(error) !== 'state-sync/malformed') throw error
      return differs('a part of it cannot be decoded')
    }
  }
}

/** Returns why a pass cannot continue on this view, or undefined if it can. */
export function lostReason(view: StoreView, { block, baseId }: RootCheckPass): string | undefined {
  if (view.prunedTo > block.number) return `the state of block ${block.number} has been pruned`
  if (view.hashAt(block.number) !== block.hash || view.isInGap(block.number))
    return `block ${describeBlock(block)} was reorged out`
  return baseIdOf(view) === baseId ? undefined : 'the base state has been replaced'
}

/** Checks the order and the sizes that the hasher asserts, because a wrong bit may be in a key or a length. */
function isWellFormed({ entries, to }: Range): boolean {
  const end = splitKey(to)
  return entries.every(
    (entry, i) =>
      compareEntries(entry, entries[i + 1] ?? end) < 0 &&
      entry.value.length > 0 &&
      entry.value.length <= ACCOUNT_VALUE_BYTES_MAX,
  )
}

function differs(reason: string): PassStep {
  return { kind: 'differs', reason }
}
