/**
 * Test fixtures for the trie's build. They turn a *world*, a small test state, into *entries* (its accounts
 * and slots in hash order), and into the two kinds of base state: a copy from state sync, and a snapshot.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { bigintTo, compareBytes, toHex } from '#base/lib/bytes.ts'
import type { KeyValue, Row } from '#base/io/storage/key-value.ts'
import { compareEntries, END_KEY, type Entry, FIRST_KEY, keyOf, NO_SLOT } from '#store/base-state/entries.ts'
import { addRange, resetSyncedState } from '#store/base-state/synced-state.ts'
import { type Chunk, ChunkWriter } from '#store/chunks/chunk.ts'
import { codeKey } from '#store/chunks/keys.ts'
import { type ChunkReader, createLookup } from '#store/chunks/lookup.ts'
import { chunkName } from '#store/chunks/manifest.ts'
import { encodeAccount, encodeSlot } from '#store/rows/rows.ts'
import { TrieRowStream } from '#store/trie/row-stream.ts'
import { contents, type World } from './trie-world.ts'

/** Returns the accounts and slots of a world as entries in key order. */
export function entriesOf(world: World): Entry[] {
  const { accounts, slots } = contents(world)
  const entries: Entry[] = []

  for (const { address, after } of accounts) {
    if (after === undefined) continue
    const value = encodeAccount(bigintTo(after.nonce, 8), bigintTo(after.balance, 32), after.codeHash)
    entries.push({ account: keccak256(address), slot: NO_SLOT, value })
  }
  for (const { address, key, value } of slots)
    entries.push({ account: keccak256(address), slot: keccak256(key), value: encodeSlot(value) })

  return entries.sort(compareEntries)
}

/** Returns all rows of a state's trie, computed from `batch` entries at a time. */
export function trieRowsOf(entries: readonly Entry[], batch: number): Row[] {
  const stream = new TrieRowStream()
  const parts = []
  for (let from = 0; from < entries.length; from += batch)
    parts.push(stream.add(entries.slice(from, from + batch)))
  parts.push(stream.finish())
  return [...parts.flatMap(({ storage }) => storage), ...parts.flatMap(({ accounts }) => accounts)]
}

/** Replaces the contents of `copy` with a complete state, as if state sync had downloaded it at `block`. */
export function fillSyncedState(copy: KeyValue, block: BlockRef, entries: readonly Entry[]): void {
  resetSyncedState(copy, block)
  addRange(copy, { from: FIRST_KEY, to: END_KEY, entries }, { readAt: block, secondsLeft: 0 })
}

/**
 * Creates a snapshot in chunks of `chunkRows` rows. It has one layer for each state, with the changes from
 * the previous state and some code.
 */
export function chunksOf(states: readonly (readonly Entry[])[], chunkRows: number): ChunkReader {
  const files = new Map<string, Uint8Array>()
  const checksum = (bytes: Uint8Array): number => bytes.length

  const layers = states.map((entries, i) => {
    const code = new Uint8Array(3_000).fill(i)
    const rows = changedRows(states[i - 1] ?? [], entries)
      .concat({ key: codeKey(keccak256(code)), value: code })
      .sort((a, b) => compareBytes(a.key, b.key))

    const run: Chunk[] = []
    while (rows.length > 0) {
      const writer = new ChunkWriter(checksum, i > 0 ? 'filters' : 'none')
      for (const row of rows.splice(0, chunkRows)) writer.add(row)
      const { content, ...chunk } = writer.finish() as NonNullable<ReturnType<ChunkWriter['finish']>>
      run.push({ ...chunk, hash: String(files.size), bytes: content.length })
      files.set(chunkName(String(files.size)), content)
    }
    return run
  })

  const read = (name: string, offset: number, into: Uint8Array): number => {
    into.set(files.get(name)?.subarray(offset, offset + into.length) ?? [])
    return into.length
  }
  return createLookup(layers, {
    locations: [{ read, readAll: (name) => files.get(name) }],
    checksum,
    onMissing() {},
  })
}

/**
 * Returns the rows that turn the state `before` into `after`, in no particular order. An empty value deletes its
 * key.
 */
function changedRows(before: readonly Entry[], after: readonly Entry[]): Row[] {
  const oldValues = new Map(before.map((entry) => [toHex(keyOf(entry)), toHex(entry.value)]))

  // Start with a deletion for every old key, and let the new entries replace them.
  const removed = before.map((entry) => ({ ...entry, value: new Uint8Array(0) }))
  const newEntries = new Map([...removed, ...after].map((entry) => [toHex(keyOf(entry)), entry]))

  return [...newEntries]
    .filter(([key, { value }]) => oldValues.get(key) !== toHex(value))
    .map(([, entry]) => ({ key: keyOf(entry), value: entry.value }))
}
