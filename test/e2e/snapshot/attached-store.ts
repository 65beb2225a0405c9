/** A test fixture: replicas of an attached cluster, whose stores hold only what has changed since a snapshot or a copy. */
import { type Frame, type Level, refOf } from '#ethereum/chain/block/frame.ts'
import type { Row } from '#base/io/storage/key-value.ts'
import { createPrng } from '#base/lib/prng.ts'
import { createChangingChain, type TestBlock } from '#replica/state-sync/testing/changing-chain.ts'
import { type TakeDeps, takeSnapshot } from '#cluster/snapshot/create/take.ts'
import { fetchChunks } from '#cluster/snapshot/restore/fetch.ts'
import { canRebaseOnto } from '#cluster/snapshot/restore/rebase.ts'
import { restoreStore } from '#cluster/snapshot/restore/restore.ts'
import { END_KEY, FIRST_KEY, splitKey } from '#store/base-state/entries.ts'
import { addCodes, addRange, resetSyncedState } from '#store/base-state/synced-state.ts'
import { BASE_KEY } from '#store/chunks/base-marker.ts'
import { kindOf, splitPlainKey } from '#store/chunks/keys.ts'
import type { Manifest } from '#store/chunks/manifest.ts'
import type { SortedRows } from '#store/chunks/sorted-rows.ts'
import { openStore } from '#store/open-store.ts'
import { type StoreWriter, withView } from '#store/store.ts'
import { EAGER_MERGES } from '#store/testing/eager-merges.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { idleDeps, liveStore, step, withRoots } from './live-store.ts'
import { memoryRepository } from './memory-objects.ts'

export async function allRows(stream: SortedRows): Promise<Row[]> {
  const all: Row[] = []
  for await (const rows of stream) all.push(...rows)
  return all
}

/** Creates a chain with real state roots, and a repository with a checked snapshot of its block 1. */
export async function attachedCluster(seed: number, clearChance = 0) {
  const flat = await liveStore(seed)
  const location = memoryRepository(400)
  const { repository } = location
  const plain = await flat.take()
  const rows = (await allRows(flat.repository.state(plain.layers))).map((row) => ({
    key: row.key,
    value: splitPlainKey(row).value,
  }))
  await repository.put(await flat.repository.get(plain.joinPoint))
  const layers = [await repository.writeRun([rows], 'none')]
  const first = await repository.publish({ ...plain, hasPlainKeys: false, layers, blocks: [], hot: [] })
  const chain = createChangingChain(createPrng(seed + 1), clearChance)
  const blocks = flat.blocks.slice(0, 2)
  const replicas: { commit(change: (writer: StoreWriter) => void): unknown }[] = []
  const commit = (change: (writer: StoreWriter) => void): void =>
    replicas.forEach((one) => one.commit(change))
  const time = { nowMs: 0, wallMs: 1 }
  let finalized = 1

  /** Adds a block. Blocks are finalized at a depth of 3. */
  const grow = (level: Level = 'root'): void => {
    blocks.push(withRoots(chain.next(blocks.at(-1) as TestBlock)))
    finalized = Math.max(finalized, blocks.length - 4)
    const mark = refOf((blocks[finalized] as TestBlock).header)
    commit((writer) => {
      writer.apply({ ...(blocks.at(-1)?.frame as Frame), level })
      writer.setFinality({ safe: mark, finalized: mark, verified: mark })
    })
  }
  const undo = (): void => {
    if (blocks.length - 1 === finalized) return
    blocks.pop()
    commit((writer) => writer.undo())
  }

  /** Adds a replica at block 1, which has restored the first snapshot or copied its state from a peer. */
  const addReplica = async (source: 'snapshot' | 'copy' = 'snapshot', snapshot = first) => {
    const kv = memoryKeyValue()
    const copy = memoryKeyValue()
    const local = memoryRepository()
    await fetchChunks(snapshot, { repository, base: local.repository, step })
    await restoreStore(
      snapshot,
      { trie: false },
      { kv, repository, base: local.repository, compress: stored, step },
    )
    if (source === 'copy') {
      kv.write((tx) => tx.remove('meta', BASE_KEY))
      const [codes, state] = [true, false].map((isCode) =>
        rows.filter(({ key }) => (kindOf(key) === 'code') === isCode),
      )
      const entries = state?.map(({ key, value }) => ({ ...splitKey(key), value })) ?? []
      resetSyncedState(copy, first.block)
      addCodes(copy, codes?.map(({ value }) => value) ?? [])
      addRange(copy, { from: FIRST_KEY, to: END_KEY, entries }, { readAt: first.block, secondsLeft: 0 })
    }
    const store = openStore(kv, { compress: stored, policy: EAGER_MERGES, chunks: local.chunks(), copy })
    replicas.push(store)
    const clock = { nowMs: () => time.nowMs, wallMs: () => time.wallMs++, sleep: async () => grow() }
    const accusations: string[] = []
    const take = (more: Partial<TakeDeps> = {}, options: Partial<Parameters<typeof takeSnapshot>[0]> = {}) =>
      takeSnapshot(
        { waitMs: Number.POSITIVE_INFINITY, ...options },
        {
          ...idleDeps(),
          store,
          kv,
          copy,
          repository,
          base: local.repository,
          chunks: local.chunks(),
          clock,
          accuse: (reason) => accusations.push(reason),
          ...more,
        },
      )
    /** Rebases onto a snapshot if the store can, and sweeps until `shouldContinue` returns false. */
    const rebase = async (onto: Manifest, shouldContinue = () => true): Promise<void> => {
      if (withView(store, (view) => canRebaseOnto(onto, view))) {
        await fetchChunks(onto, { repository, base: local.repository, step })
        await local.repository.publish(onto)
        store.commit((writer) => writer.setBaseSnapshot({ ...onto, isVerified: true }))
      }
      store.commit((writer) => writer.sweep(local.chunks(), shouldContinue))
    }
    return { kv, copy, store, local, accusations, take, rebase }
  }
  return { ...location, feed: flat.feed, first, time, grow, undo, addReplica }
}
