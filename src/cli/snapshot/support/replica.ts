/** Snapshots in the threads of a replica. The applier restores and folds, and the copier keeps and gives the chunks. */
import { createZstd } from '#io/node/compress/zstd.ts'
import { openFolderFiles } from '#snapshot/storage/folder.ts'
import { firstOf } from '#lib/abort.ts'
import type { RecordLog } from '#io/record-log/record-log.ts'
import type { Scope } from '#lib/scope.ts'
import type { KeyValue } from '#io/storage/key-value.ts'
import { type ReplicaOptions, servingOf } from '#replica/rpc/options.ts'
import type { CopyOptions } from '#replica/state-sync/options.ts'
import type { BaseOptions } from '#snapshot/options.ts'
import { giveObjects } from '#snapshot/repository/peer.ts'
import { type FoldParts, keepFolding } from '#snapshot/restore/fold.ts'
import { type BaseParts, keepBase } from '#snapshot/restore/keep-base.ts'
import { restoreIfNeeded, restoreStore } from '#snapshot/restore/restore.ts'
import type { Manifest } from '#store/chunks/manifest.ts'
import type { Board } from '#store/progress/shared-status.ts'
import { inSnapshot, type Store } from '#store/store.ts'
import type { StateHandlers } from '#link/codec/state-sync.ts'
import { obeyHolds } from './hold.ts'
import {
  hearWanted,
  openChunkReads,
  openOwnChunks,
  ownChunksPath,
  type PlaceSettings,
  tellWanted,
  usesSnapshots,
} from './places.ts'
import { openReplicaRepository, type PlaceParts, usesOverlayUnasked } from './replica-places.ts'
import { createSteps } from './steps.ts'

/** Requests for one chunk while all peers are busy (about a minute), before `state-sync/stalled` is reported. */
const BUSY_RETRIES_MAX = 40
const LOOK_EVERY_MS = 50

type Settings = ReplicaOptions & CopyOptions & BaseOptions & PlaceSettings

interface Parts extends PlaceParts {
  readonly board: Board
}

/** Returns what the applier does with its feed before it opens the store to readers. */
export function startApplierPart(
  options: Settings,
  parts: Parts & Pick<FoldParts, 'commit'> & { readonly kv: KeyValue; readonly store: Store },
  scope: Scope,
): ((feed: RecordLog) => Promise<void>) | undefined {
  const { store, board, clock, log } = parts
  const held = obeyHolds(options.dataPath, parts, scope)
  if (!usesSnapshots(options)) return undefined
  const all = { ...parts, held, base: openOwnChunks(options), compress: createZstd() }
  const reads = { chunks: openChunkReads(options, scope), wanted: tellWanted(scope) }
  scope.spawn('fold the top', async (signal) => {
    while (!board.isReady()) await clock.sleep(LOOK_EVERY_MS, signal)
    if (store.hasHoles()) await keepFolding({ ...all, ...reads }, signal)
  })
  return async (feed) => {
    if (board.sequence() > 0) return
    if (options.horizon.kind === 'all')
      return log.info(
        'an archive restores no snapshot by itself, because that has no history: see drover snapshot restore',
      )
    const done = new AbortController()
    // A restore that gave up its wait would begin again.
    const patient = { ...options, pausesMax: Number.POSITIVE_INFINITY }
    const places = await openReplicaRepository(patient, parts, firstOf(scope.signal, done.signal))
    const repository = all.base.before(places)
    const identity = store.identity()
    const place = identity && { feed: identity.feed, position: inSnapshot(store, ({ position }) => position) }
    const step = createSteps(scope.signal, { log })
    const restore = (snapshot: Manifest) =>
      restoreStore(snapshot, { ...options, ...servingOf(options) }, { ...all, repository, step })
    const isOptional = usesOverlayUnasked(options, parts.found)
    await restoreIfNeeded({ place, restore, isOptional, takes: 'state' }, { feed, repository, log }).finally(
      () => done.abort(),
    )
  }
}

/** Returns the answers to peers. */
export function startCopierPart(
  options: Settings,
  parts: Parts & Pick<BaseParts, 'onStalled'> & { readonly openStore: () => Store },
  scope: Scope,
): StateHandlers {
  const [base, files] = [
    openOwnChunks(options, options.freeDiskBytesMin),
    openFolderFiles(ownChunksPath(options), 'briefly'),
  ]
  scope.defer(files.close)
  if (usesSnapshots(options))
    scope.spawn('keep the snapshot', async (signal) => {
      const wanted = hearWanted(scope)
      const pausesMax = BUSY_RETRIES_MAX
      const repository = await openReplicaRepository({ ...options, pausesMax }, parts, signal)
      do await parts.clock.sleep(LOOK_EVERY_MS, signal)
      while (parts.board.sequence() === 0)
      const store = parts.openStore()
      if (store.hasHoles())
        await keepBase(
          { ...options, keepsCopy: options.snapshots.length === 0 },
          { ...parts, store, base, repository, wanted },
          signal,
        )
    })
  return giveObjects(base.first, files, parts)
}
