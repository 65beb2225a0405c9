/** Tracks which accounts a block's execution reads, so that the simulated client can build its witness. */
import type { StateView } from '#chain/state-view.ts'
import { type Hex, toHex } from '#lib/bytes.ts'

/** Wraps `state` in a view that records the address of every account read through it. */
export function recordReads(state: Required<StateView>): {
  readonly view: StateView
  readonly reads: ReadonlySet<Hex>
} {
  const reads = new Set<Hex>()
  const view: StateView = {
    account(address, out) {
      reads.add(toHex(address))
      return state.account(address, out)
    },
    slot: (address, slot, out) => state.slot(address, slot, out),
    hasStorage: (address) => state.hasStorage(address),
    code: (codeHash) => state.code(codeHash),
    blockHash: (number, out) => state.blockHash(number, out),
  }
  return { view, reads }
}
