/**
 * Derives a snapshot's trie from its state. The rows of the storage tries and those of the account trie come out
 * of one pass over the state, as two sorted streams.
 */
import type { Row } from '#base/io/storage/key-value.ts'
import { type Entry, splitKey } from '#store/base-state/entries.ts'
import { TrieRowStream } from '#store/trie/row-stream.ts'
import { kindOf, splitPlainKey } from './keys.ts'
import type { SortedRows } from './sorted-rows.ts'

/** The two parts of a snapshot's trie, in the order of their keys. */
export const TRIE_PARTS = ['storage', 'accounts'] as const
export type TriePart = (typeof TRIE_PARTS)[number]

export interface SnapshotState {
  readonly rows: SortedRows
  readonly hasPlainKeys: boolean
}

/**
 * Runs `consume` on both parts of the state's trie at once. Each call must read its stream to the end or throw,
 * because the two advance in lockstep, which bounds memory.
 */
export async function consumeTrie<T>(
  state: SnapshotState,
  consume: (rows: SortedRows, part: TriePart) => Promise<T>,
): Promise<Record<TriePart, T>> {
  const batches = trieBatches(state)

  // Both consumers receive the same batches. The first to ask for a batch waits until the second asks for it too.
  let waiting: PromiseWithResolvers<Awaited<ReturnType<typeof batches.next>>> | undefined
  const next = (): ReturnType<typeof batches.next> => {
    if (waiting === undefined) {
      waiting = Promise.withResolvers()
      return waiting.promise
    }

    const batch = batches.next()
    waiting.resolve(batch)
    waiting = undefined
    return batch
  }

  async function* rowsOf(part: TriePart): SortedRows {
    for (let batch = await next(); !batch.done; batch = await next()) yield batch.value[part]
  }

  const [storage, accounts] = await Promise.all(TRIE_PARTS.map((part) => consume(rowsOf(part), part)))
  return { storage: storage as T, accounts: accounts as T }
}

/** Yields the trie rows that each batch of state rows completes, and then the remaining rows. */
async function* trieBatches({ rows: state, hasPlainKeys }: SnapshotState) {
  const entryOf = (row: Row): Entry => ({
    ...splitKey(row.key),
    value: (hasPlainKeys ? splitPlainKey(row) : row).value,
  })

  const stream = new TrieRowStream()
  for await (const rows of state)
    yield stream.add(rows.filter(({ key }) => kindOf(key) !== 'code').map(entryOf))
  yield stream.finish()
}
