/**
 * Imports the trie that came with a store's base snapshot, the one from which it reads its base state. That
 * saves hashing the snapshot's state. The chunks are streamed into the store in short transactions between
 * new blocks, and are not kept.
 */
import { Fault } from '#base/lib/fault.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Repository } from '#cluster/snapshot/repository/repository.ts'
import { bytesOf, type Manifest } from '#store/chunks/manifest.ts'
import type { SortedRows } from '#store/chunks/sorted-rows.ts'
import { TRIE_PARTS } from '#store/chunks/trie-rows.ts'
import { withView, type Store } from '#store/store.ts'

/** Rows per transaction, which then takes a few milliseconds. */
const ROWS_MAX = 512

export interface TrieImportDeps {
  readonly store: Pick<Store, 'view' | 'importTrie' | 'finishTrieImport'>
  readonly repository: Repository
  /** Awaited before each transaction. It lets new blocks go first, and waits until the store can be written. */
  readonly pace: () => Promise<void>
  readonly log: Logger
}

/**
 * Imports the trie of the base snapshot. If there is none, or it cannot be read, the store is left to build
 * its own. Nothing is imported either if the base is known to be wrong, because an imported trie would not
 * reveal errors in the state.
 */
export async function importTrie(deps: TrieImportDeps, signal: AbortSignal): Promise<void> {
  const { store, repository, pace, log } = deps

  /** Returns the id of the base snapshot, or undefined if there is none or the store's state is known to be wrong. */
  const trustedBase = (): string | undefined =>
    withView(store, (view) => {
      const { verdict } = view.repairMarker()
      return verdict === 'trusted' ? view.baseMarker()?.id : undefined
    })

  const id = trustedBase()
  if (id === undefined) return

  try {
    const { trie } = await repository.manifest(id)
    if (trie === undefined) return

    const bytes = bytesOf(TRIE_PARTS.flatMap((part) => trie[part].flat()))
    log.info('importing the state trie from the snapshot', { snapshot: id, bytes })

    const write = async (change: () => void): Promise<void> => {
      await pace()
      if (trustedBase() !== id)
        throw new Fault('snapshot/aborted', 'store is no longer based on this snapshot')
      change()
    }

    for await (const rows of rowsOfTrie(trie, repository))
      for (let at = 0; at < rows.length; at += ROWS_MAX)
        await write(() => store.importTrie(rows.slice(at, at + ROWS_MAX)))
    await write(() => store.finishTrieImport())
  } catch (error) {
    if (signal.aborted || !(error instanceof Fault)) throw error
    log.warn("cannot import the snapshot's trie: building it from the state instead", {
      reason: error.message,
    })
  }
}

/** Streams all rows of a snapshot's trie in key order. */
export async function* rowsOfTrie(trie: NonNullable<Manifest['trie']>, repository: Repository): SortedRows {
  for (const part of TRIE_PARTS) yield* repository.state(trie[part])
}
