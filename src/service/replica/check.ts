/**
 * Checks the data directory of a stopped replica or master. It reads every table and chunk, and then
 * recomputes the state root from the stored accounts and slots. A damaged file is marked as such, so that the
 * next start repairs it.
 */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import type { Header } from '#ethereum/chain/header/header.ts'
import { installPrebuiltWasm } from '#service/runtime/wasm.ts'
import { progressBar, startProgress, timeLeft } from '#service/runtime/output/progress.ts'
import { openLocalChunks } from '#service/snapshot/locations.ts'
import { createProgressCallback } from '#service/snapshot/progress.ts'
import { openSyncedStateReader } from './synced-state.ts'
import { toHex } from '#base/lib/bytes.ts'
import { mapOptions } from '#base/io/node/memory/address-space.ts'
import { floorOf, floorOptions } from '#base/io/storage/disk-floor.ts'
import { Fault } from '#base/lib/fault.ts'
import { createZstd } from '#base/io/node/compress/zstd.ts'
import { openWatched } from '#service/repair/open-refillable.ts'
import { openScratch } from '#store/lmdb/scratch.ts'
import type { OptionTable, OptionValues } from '#base/lib/options.ts'
import { openScope } from '#base/lib/scope.ts'
import { reading } from '#base/io/storage/key-value.ts'
import { withProgress } from '#cluster/snapshot/repository/verify.ts'
import { readState, type StateDeps } from '#cluster/snapshot/create/read-state.ts'
import { checkSyncedState } from '#store/base-state/check-synced-state.ts'
import { Prover } from '#store/chunks/state-root.ts'
import { openStore } from '#store/open-store.ts'
import { withView, type Store } from '#store/store.ts'
import { type CheckDeps, checkState, type CheckResult } from '#store/trie/check.ts'
import { checkViewTrie } from '#store/trie/check-trie.ts'
import { datadirOption } from '#service/options/datadir.ts'
import { storesIn } from '#service/repair/repair.ts'
import { type Scan, scanChunks, scanStoreAt } from '#service/repair/scrub.ts'
import { collectFault } from '#cluster/snapshot/repository/repository.ts'
import { dataFile } from '#store/lmdb/data-file.ts'

export const checkOptions = {
  dataPath: datadirOption('Data directory of a stopped master or replica'),
  ...floorOptions,
  ...mapOptions,
} as const satisfies OptionTable

/** Checks the store in a data directory, with a progress bar on a terminal. @throws Fault check/empty, store/* */
export async function checkStore(values: OptionValues<typeof checkOptions>): Promise<CheckResult> {
  installPrebuiltWasm()
  const path = join(values.dataPath, 'store')
  if (!existsSync(path))
    throw new Fault(
      'check/empty',
      `no store in ${values.dataPath}: set --datadir to a replica's data directory (drover dev uses r1, r2, … inside its own)`,
    )

  await checkFiles(values)

  await using scope = openScope('check')
  const kv = openWatched({ path, mode: 'writer', durable: true, floorBytes: floorOf('blocks', values) })
  scope.defer(() => kv.close())
  const copy = openSyncedStateReader(values, scope)
  const store = openStore(kv, { compress: createZstd(), copy })

  if (store.identity() === undefined)
    throw new Fault('check/empty', `the store in ${values.dataPath} is still empty`)
  if (store.identity()?.holds === 'index')
    throw new Fault(
      'store/part',
      'the files are intact, but there is no state root to check: a replica with --serve index stores no state',
    )

  // The check of a store with the full state reads its tables directly. Recent changes are kept in separate
  // diff layers, so merge those into the tables first.
  if (!store.hasPartialState()) store.flushDiffLayers()

  const progress = startProgress(process.stderr)
  const startedMs = performance.now()
  const deps: CheckDeps = {
    scratch: () => openScratch(join(values.dataPath, 'check-scratch'), scope, floorOf('scratch', values)),
    onProgress: (done, of) =>
      progress.show(
        () => `${progressBar(done, of)}  ${timeLeft(done, of, performance.now() - startedMs)} left`,
      ),
  }

  // Recompute the state root from wherever the store keeps its state: a snapshot (which `baseMarker` names),
  // the database that state sync has filled (`copy`), or its own tables.
  let result: CheckResult
  if (withView(store, (view) => view.baseMarker())) {
    const stateDeps = { kv, base: openLocalChunks(values), scratch: deps.scratch() }
    result = await checkSnapshotBacked(store, stateDeps, scope.signal)
  } else if (store.hasPartialState()) {
    result = withView(store, (storeView) => checkSyncedState(storeView, copy, deps))
  } else {
    result = reading(kv, (tx) => checkState(tx, deps))
  }
  if (result.kind !== 'equal' || !store.hasPartialState()) return result

  // The checks of a snapshot and of synced state do not cover the store's trie, so compare it with the root too.
  const { root } = result
  return withView(store, (storeView) => checkViewTrie(storeView, root, deps)) ?? result
}

/**
 * Reads all stores and chunks, and continues after a fault so that all damage gets marked. @throws the first
 * Fault
 */
async function checkFiles(values: OptionValues<typeof checkOptions>): Promise<void> {
  const faults: Fault[] = []
  const progress = startProgress(process.stderr)
  let total = 0
  const read = async (steps: ReturnType<Scan>): Promise<void> => {
    for await (const { bytes } of steps) {
      total += bytes
      progress.show(() => `checking the files: ${Math.floor(total / 2 ** 20)} MiB`)
    }
  }

  for (const path of storesIn(values).filter((one) => existsSync(dataFile(one)))) {
    await collectFault(faults, read(scanStoreAt({ path, mode: 'writer', durable: true })))
    if (faults[0]?.code === 'store/locked') throw faults[0]
  }

  await read(scanChunks(openLocalChunks(values), '', faults))
  if (faults[0] !== undefined) throw faults[0]
}

/**
 * Recomputes the state root of a store whose base state is a snapshot, and compares it with the head's.
 *
 * @throws Fault snapshot/*
 */
async function checkSnapshotBacked(
  store: Store,
  deps: Omit<StateDeps, 'copy' | 'step'>,
  signal: AbortSignal,
): Promise<CheckResult> {
  const step = createProgressCallback(signal)
  const { number, stateRoot } = withView(store, (view) => view.header(view.heads.head.number)) as Header
  const state = await readState(number, (read) => withView(store, read), {
    ...deps,
    copy: undefined,
    step,
  })

  const prover = new Prover({ stateRoot: toHex(stateRoot), hasPlainKeys: false })
  const counts = await prover.prove(withProgress('checking', state.rows(), step))
  return { kind: 'equal', block: number, root: stateRoot, ...counts }
}
