/**
 * Gives a replica the full state from a dump, a set of JSON files with reth's state tables
 * (docs/reference/state-dump.md).
 *
 * An import first loads the dump into a *staging* database of its own. It computes the state root, finds the
 * block with that root, and waits until that block is finalized. It then renames the database, and the
 * replica's state sync loads it from there. It never writes to the replica's store, and may be killed at any
 * point.
 */
import { existsSync, readdirSync, readFileSync, renameSync, rmdirSync, rmSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { describeBlock } from '#ethereum/chain/block/block-ref.ts'
import { datadirOption } from '#service/options/datadir.ts'
import { progressBar, startProgress, timeLeft } from '#service/runtime/output/progress.ts'
import { installPrebuiltWasm } from '#service/runtime/wasm.ts'
import { printLine } from '#service/snapshot/progress.ts'
import { toHex } from '#base/lib/bytes.ts'
import { bytesToReach, createSpaceClaim } from '#base/io/node/disk/free-space.ts'
import { mapOptions } from '#base/io/node/memory/address-space.ts'
import { floorOf, floorOptions } from '#base/io/storage/disk-floor.ts'
import { estimateStore } from '#store/size-estimate.ts'
import { Fault, hasFaultCode, messageOf } from '#base/lib/fault.ts'
import type { OptionTable, OptionValues } from '#base/lib/options.ts'
import { openScope, type Scope } from '#base/lib/scope.ts'
import { createZstd } from '#base/io/node/compress/zstd.ts'
import { lockHolderPid } from '#base/io/node/disk/directory-lock.ts'
import { openReadable } from '#base/io/node/disk/readable-file.ts'
import type { DumpFile } from '#replica/state-sync/import/dump-file.ts'
import { type Dump, DUMP_TABLES, type DumpTable } from '#replica/state-sync/import/dump-tables.ts'
import { markVerified } from '#replica/state-sync/import/import-source.ts'
import { type MatchedDump, matchDump } from '#replica/state-sync/import/match-dump.ts'
import { resetStaging } from '#replica/state-sync/import/stage-dump.ts'
import { settledNumber } from '#replica/state-sync/source.ts'
import { fractionBelow } from '#store/base-state/entries.ts'
import { openRefillable } from '#service/repair/open-refillable.ts'
import { openStore } from '#store/open-store.ts'
import { withView, type Store } from '#store/store.ts'
import { importPaths, openSyncedStateReader, syncedStatePath } from './synced-state.ts'
import { dataFile } from '#store/lmdb/data-file.ts'
import { repairReason } from '#store/lmdb/set-aside.ts'
import { allowImport } from '#service/snapshot/sealed-history.ts'
import { replaceFile } from '#base/io/node/disk/small-file.ts'
import { syncDirectory } from '#base/io/node/disk/make-directory.ts'

const POLL_INTERVAL_MS = 250
/**
 * How long loading may make no progress before the command gives up. It is longer than loading the largest
 * contract takes, during which the reported progress does not change.
 */
const LOADING_STALL_MS = 30 * 60_000
/**
 * The file that records a staging database's origin: the names, sizes and times of the dump's files. Only the
 * same dump may resume that database.
 */
const ORIGIN_FILE = 'origin.json'

export const stateImportOptions = {
  dataPath: datadirOption('Data directory of the replica, which may be running'),
  waitMs: {
    flag: 'wait',
    type: 'duration',
    default: '1h',
    help: "How long to wait for the dump's block to be finalized",
  },
  ...floorOptions,
  ...mapOptions,
} as const satisfies OptionTable

type Values = OptionValues<typeof stateImportOptions>

/** Lets a replica import the state history that its window lacks. @throws Fault state-import/*, snapshot/storage */
export async function allowHistoryImport(values: Values): Promise<void> {
  installPrebuiltWasm()
  await using scope = openScope('state import')

  openReplicaStore(values, scope)
  await allowImport(values)
  printLine(
    `the replica in ${values.dataPath} may now import state history, even with the default window. It begins if that window ` +
      'lacks history which an archive node has: drover doctor estimates the cost, and drover status shows the progress',
  )
}

/** Imports the dump in `directory`, and waits until a running replica has loaded it. @throws Fault state-import/* */
export async function importState(directory: string, values: Values): Promise<void> {
  installPrebuiltWasm()
  await using scope = openScope('state import')

  const store = openReplicaStore(values, scope)
  if (!existsSync(directory))
    throw new Fault(
      'options/invalid',
      `${directory} does not exist: name the directory of a dump, or write history to import old state`,
    )
  if (loadedShare(store) === 1) return printLine('nothing to import: this replica already has the full state')

  const { dump, origin } = await openDump(directory, scope)
  if (originOf(importPaths(values).verified) !== origin) await verify(dump, { values, store, origin })
  await waitUntilLoaded(store, values)
}

/** Opens the replica's store read-only, and checks that it can receive state. */
function openReplicaStore({ dataPath }: Values, scope: Scope): Store {
  const path = join(dataPath, 'store')
  if (!existsSync(path))
    throw new Fault(
      'state-import/no-replica',
      `no store in ${dataPath}: set --datadir to the data directory of a replica that has followed the feed (drover dev uses r1, r2, … inside its own)`,
    )

  const kv = openRefillable({ path, mode: 'reader', durable: false })
  scope.defer(() => kv.close())
  const store = openStore(kv, { compress: createZstd(), copy: openSyncedStateReader({ dataPath }, scope) })

  if (store.identity() === undefined)
    throw new Fault(
      'state-import/no-replica',
      `the store in ${dataPath} is still empty: let the replica follow the feed first`,
    )
  if (store.identity()?.holds === 'index')
    throw new Fault('store/part', 'a replica with --serve index stores no state: import into another replica')

  return store
}

/** Returns the share of the state that the replica has, from 0 to 1. */
function loadedShare(store: Store): number {
  return withView(store, (storeView) => {
    // The state is complete if the store has always had all of it, or reads the rest from a snapshot
    // (`baseMarker`). Otherwise state sync loads it in the order of hashed keys, and has reached `next`.
    if (!storeView.hasPartialState || storeView.baseMarker() !== undefined) return 1
    const marker = storeView.stateSyncMarker()
    return marker === undefined ? 0 : fractionBelow(marker.next)
  })
}

/**
 * Opens the files of each table: `TABLE.json`, or `TABLE.0.json`, `TABLE.1.json` and so on. Returns them with
 * their origin, a text that identifies this dump.
 */
async function openDump(directory: string, scope: Scope): Promise<{ dump: Dump; origin: string }> {
  let names: string[]
  try {
    names = readdirSync(directory).sort(new Intl.Collator('en', { numeric: true }).compare)
  } catch (cause) {
    throw new Fault('disk/not-readable', `cannot list the dump directory: ${messageOf(cause)}`, {}, { cause })
  }

  const dump: Record<DumpTable, DumpFile[]> = { HashedAccounts: [], HashedStorages: [], Bytecodes: [] }
  const origin: unknown[] = []
  for (const table of DUMP_TABLES) {
    const tableFile = new RegExp(`^${table}(\\.\\d+)?\\.json$`)
    for (const name of names.filter((one) => tableFile.test(one))) {
      const path = join(directory, name)
      if (statSync(path, { throwIfNoEntry: false })?.isFile() !== true)
        throw new Fault(
          'disk/not-readable',
          `${path} is not a regular file: a dump cannot be read from a pipe`,
        )

      const file = await openReadable(path)
      scope.defer(() => file.close())
      const { size, mtimeMs } = statSync(path)
      dump[table].push({ name: path, size, read: file.read })
      origin.push([name, size, mtimeMs])
    }

    if (dump[table].length === 0)
      throw new Fault(
        'state-import/malformed',
        `${directory} has no ${table}.json: write it with \`reth db list ${table} --json --len N\`, as docs/reference/state-dump.md describes`,
      )
  }

  return { dump, origin: JSON.stringify(origin) }
}

/** Returns the origin of the dump in a database, or undefined if the database is missing, damaged or has none. */
function originOf(database: string): string | undefined {
  const path = join(database, ORIGIN_FILE)
  const isIntact = existsSync(dataFile(database)) && repairReason(database, 'damaged') === undefined
  return isIntact && existsSync(path) ? readFileSync(path, 'utf8') : undefined
}

/**
 * Stages and verifies the dump, and moves it to where the replica looks for it. If the dump is malformed or
 * matches no block, the staged data is deleted.
 */
async function verify(
  dump: Dump,
  { values, store, origin }: { readonly values: Values; readonly store: Store; readonly origin: string },
): Promise<void> {
  const paths = importPaths(values)
  const staging = openRefillable({
    path: paths.staging,
    mode: 'writer',
    durable: true,
    floorBytes: floorOf('stateCopy', values),
  })
  const show = createPhaseDisplay()

  try {
    if (originOf(paths.staging) === origin) {
      printLine('resuming an earlier import of this dump')
    } else {
      rmSync(join(paths.staging, ORIGIN_FILE), { force: true })
      resetStaging(staging)

      // Check that the state fits on the disk twice: once in the staging database, and once in the database
      // into which the replica copies it. The existing files of both count towards that space, because they
      // are reused.
      const { stateBytes } = estimateStore(store.identity()?.genesisHash ?? '')
      let bytes = 0
      for (const path of [paths.staging, syncedStatePath(values)])
        bytes += await bytesToReach(path, stateBytes)
      createSpaceClaim(paths.staging, floorOf('stateCopy', values)).check(bytes)

      replaceFile(join(paths.staging, ORIGIN_FILE), origin)
    }

    const match = () => matchDump(dump, { store, staging, onProgress: show })
    const { header, state } = await waitUntilFinalized(store, match, values)
    markVerified(staging, header)
    printLine(
      `block ${describeBlock(header)}: ${state.accounts} accounts and ${state.slots} slots match the header's state root ${toHex(state.root)}`,
    )
  } catch (error) {
    await staging.close()
    if (hasFaultCode(error, ['state-import/malformed', 'state-import/mismatch'])) {
      rmSync(paths.staging, { recursive: true })
      if (readdirSync(paths.root).length === 0) rmdirSync(paths.root)
    }
    throw error
  }

  await staging.close()
  rmSync(paths.verified, { recursive: true, force: true })
  renameSync(paths.staging, paths.verified)
  syncDirectory(paths.root)
}

/**
 * Matches the dump to a block, and waits until that block is finalized.
 * If finality is far behind, a block deep below the head counts as finalized too (`settledNumber`).
 */
async function waitUntilFinalized(
  store: Store,
  match: () => Promise<MatchedDump>,
  values: Values,
): Promise<MatchedDump> {
  let matched = await match()
  const untilMs = performance.now() + values.waitMs
  let hasPrinted = false

  for (;;) {
    const { header } = matched
    const { hash, settled } = withView(store, (storeView) => ({
      hash: storeView.hashAt(header.number),
      settled: settledNumber(storeView),
    }))
    // Search again if a reorg has removed the block.
    if (hash !== header.hash) matched = await match()
    else if (header.number <= settled) return matched

    const status = `the dump is the state of block ${header.number}, but the chain is finalized only up to block ${settled}`
    const isRunning = hasWriter(join(values.dataPath, 'store'))
    if (!isRunning || performance.now() >= untilMs)
      throw new Fault(
        'state-import/not-finalized',
        `${status}: ${isRunning ? 'wait' : 'start the replica'}, and run the command again. It will not read the dump a second time`,
      )

    if (!hasPrinted) printLine(`${status}: waiting`)
    hasPrinted = true
    await sleep(POLL_INTERVAL_MS)
  }
}

/** Shows the progress until the replica has loaded the verified dump. Returns at once if no replica is syncing state. */
async function waitUntilLoaded(store: Store, values: Values): Promise<void> {
  const show = createPhaseDisplay()
  const synced = syncedStatePath(values)
  let lastProgress = { share: -1, atMs: 0 }

  for (;;) {
    // Check for the dump before reading the progress, because the replica removes the dump after loading it.
    const hasDump = existsSync(importPaths(values).verified)
    const share = loadedShare(store)
    if (share === 1) return printLine('the replica has the full state')
    if (!hasWriter(synced))
      return printLine(
        'the dump is verified. The replica is stopped or runs without state sync, and loads it at its next start',
      )

    // If the dump is gone but the state is incomplete, the replica has discarded the dump. Do not conclude
    // that while the applier is moving the store to another block in several transactions (`catchingUpTo`),
    // because the store reports none of the loaded state meanwhile.
    const wasDiscarded =
      !hasDump && withView(store, (view) => view.catchingUpTo === undefined && loadedShare(store) < 1)
    if (wasDiscarded)
      throw new Fault(
        'state-import/not-loaded',
        'the replica has discarded the dump: see its log, and import a new one',
      )

    if (share > lastProgress.share) lastProgress = { share, atMs: performance.now() }
    if (performance.now() - lastProgress.atMs > LOADING_STALL_MS)
      throw new Fault(
        'state-import/not-loaded',
        'the dump is verified, but the replica is not loading it: see its log for the reason. It keeps trying by itself',
      )

    show('loading into the replica', share)
    await sleep(POLL_INTERVAL_MS)
  }
}

/** Reports whether a running process has the database open for writing. */
function hasWriter(database: string): boolean {
  return lockHolderPid(join(database, 'writer.lock')) !== undefined
}

/** Returns a function that draws a progress bar. The time left is estimated anew for each phase, which `what` names. */
function createPhaseDisplay(): (what: string, share: number) => void {
  const progress = startProgress(process.stderr)
  let phase = { what: '', share: 0, atMs: 0 }
  return (what, share) => {
    if (what !== phase.what) phase = { what, share, atMs: performance.now() }
    const left = (): string => timeLeft(share - phase.share, 1 - phase.share, performance.now() - phase.atMs)
    progress.show(() => `${progressBar(share, 1)}  ${what}, ${left()} left`)
  }
}
