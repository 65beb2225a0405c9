/**
 * The in-memory chain that `eth_simulateV1` builds on a real block, its *base*: the latest header, the state
 * after it and that state's trie. Nothing is persisted.
 */
import type { StateChanges } from '#ethereum/chain/delta/delta.ts'
import { StagedState } from '#ethereum/chain/delta/staged-state.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { type StateView, withBlockHashes } from '#ethereum/chain/state-view.ts'
import type { TrieReader, TrieRows } from '#ethereum/chain/trie/rows.ts'
import {
  hashChanges,
  stagedRows,
  type StagedTries,
  updateHashedState,
} from '#ethereum/chain/trie/state-trie.ts'
import { BranchRows } from '#ethereum/chain/trie/update.ts'
import { fromHex } from '#base/lib/bytes.ts'
import type { Pace } from '#base/lib/pace.ts'

export interface SimulationBase {
  /**
   * Throws if `view` may have returned placeholder values for database pages that are still being read from
   * disk (decision 96). Call it before caching a result.
   */
  readonly throwIfGuessed?: () => void
  readonly header: Header
  /** The state after the base block, and its trie. */
  readonly view: StateView
  readonly trie: TrieReader
}

/** The changes that simulated blocks have made to a base. Holds no reference to the base. */
export interface ChainChanges {
  readonly state: StateChanges
  readonly tries: StagedTries
  /** Buffers to reuse. */
  readonly branches: BranchRows
}

export class SimulatedChain {
  readonly state: StagedState
  readonly #rows: TrieRows
  readonly #tries: StagedTries
  readonly #branches: BranchRows
  readonly #hashes = new Map<number, Uint8Array>()
  #head: Header

  /** @param earlier the changes of another chain on the same base, from which to continue */
  constructor({ header, view, trie }: SimulationBase, pace: Pace, earlier?: ChainChanges) {
    this.#head = header
    this.state = new StagedState(withBlockHashes(view, this.#hashes))
    if (earlier !== undefined) this.state.apply(earlier.state)

    const rows = stagedRows(trie, earlier?.tries)
    this.#tries = rows.tries
    this.#branches = earlier?.branches ?? new BranchRows()

    // Call `pace` for each trie row, so that a long update of the trie can be aborted.
    this.#rows = {
      remove: rows.remove,
      drop: rows.drop,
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

  /** Applies state changes and returns the new 32-byte state root. */
  change(changes: StateChanges): Uint8Array {
    this.state.apply(changes)
    return updateHashedState(this.#rows, hashChanges(changes), this.#branches)
  }

  /** Returns all changes so far, from which another chain on the same base can continue. */
  changes(): ChainChanges {
    return { state: this.state.net(), tries: this.#tries, branches: this.#branches }
  }

  /** Makes this header the head, and its hash available to BLOCKHASH. */
  extend(header: Header): void {
    this.#hashes.set(header.number, fromHex(header.hash))
    this.#head = header
  }
}
