/**
 * What a simulation builds on its base: the newest block, the state after it, and that state's trie. Nothing of it is
 * stored.
 */
import type { Delta } from '#chain/delta/delta.ts'
import { StagedState } from '#chain/delta/staged-state.ts'
import type { Header } from '#chain/header/header.ts'
import { Lookup, type StateView } from '#chain/state-view.ts'
import type { TrieReader, TrieRows } from '#chain/trie/rows.ts'
import { stagedRows, updateStateTrie } from '#chain/trie/state-trie.ts'
import { fromHex } from '#kernel/bytes.ts'
import type { Pace } from '#kernel/pace.ts'

export interface Base {
  readonly header: Header
  /** The state after the base block, and its trie. */
  readonly view: StateView
  readonly trie: TrieReader
}

export class SimulatedChain {
  readonly state: StagedState
  readonly #rows: TrieRows
  readonly #hashes = new Map<number, Uint8Array>()
  #head: Header

  constructor({ header, view, trie }: Base, pace: Pace) {
    this.#head = header
    this.state = new StagedState(withHashes(view, this.#hashes))
    const rows = stagedRows(trie)
    this.#rows = {
      ...rows,
      get(key) {
        pace()
        return rows.get(key)
      },
      put(key, row) {
        pace()
        rows.put(key, row)
      },
    }
  }

  get head(): Header {
    return this.#head
  }

  /** The state root after the changes, 32 bytes. */
  change(delta: Delta): Uint8Array {
    this.state.apply(delta)
    return updateStateTrie(this.#rows, delta, this.state)
  }

  extend(header: Header): void {
    this.#hashes.set(header.number, fromHex(header.hash))
    this.#head = header
  }
}

/** The same state, in which BLOCKHASH also finds the simulated blocks. */
function withHashes(view: StateView, hashes: ReadonlyMap<number, Uint8Array>): StateView {
  return {
    account: (address, out) => view.account(address, out),
    slot: (address, slot, out) => view.slot(address, slot, out),
    code: (hash) => view.code(hash),
    blockHash(number, out) {
      const hash = hashes.get(number)
      if (hash === undefined) return view.blockHash(number, out)
      out.set(hash)
      return Lookup.found
    },
  }
}
