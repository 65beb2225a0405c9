/**
 * Opens the storage locations that `--snapshots` names (a directory, S3 or a peer), and a replica's local
 * chunk directory (`snapshot` in its data directory).
 *
 * A location holds *objects*: chunks, and manifests that each list the chunks of one snapshot. A *repository*
 * reads and verifies the objects of one or more locations. The *chunk fetcher* is the task in a replica's
 * state sync thread that downloads chunks into the local directory.
 */
import { existsSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { hostname } from 'node:os'
import { join, resolve, sep } from 'node:path'
import { BroadcastChannel } from 'node:worker_threads'
import { locationKind } from '#service/options/roles/snapshot.ts'
import { resolveSecret, type SecretSettings } from '#service/runtime/credentials/secret.ts'
import { type TlsSettings, transportFor } from '#service/runtime/credentials/tls.ts'
import { openExchange } from '#cluster/net/exchange.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import { type DiskWriter, floorOf, type FloorOptions } from '#base/io/storage/disk-floor.ts'
import { checksum } from '#base/io/node/checksum/crc32c.ts'
import { sha256 } from '#base/io/node/checksum/sha256.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { lockDirectory } from '#base/io/node/disk/directory-lock.ts'
import { openDirectoryStorage, openDirectoryFiles } from '#cluster/snapshot/storage/directory.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { ObjectStore } from '#base/io/storage/object-store.ts'
import { type BaseOptions, GOSSIP_LOCATION, type RepositoryOptions } from '#cluster/snapshot/options.ts'
import { failingFast } from '#cluster/snapshot/repository/fail-fast.ts'
import { peerObjects } from '#cluster/snapshot/repository/peer.ts'
import { Repository } from '#cluster/snapshot/repository/repository.ts'
import { type Retry, withChunkRetries } from '#cluster/snapshot/repository/retry.ts'
import { openLookups, type ChunkReader } from '#store/chunks/lookup.ts'
import { createStateRequester } from '#cluster/link/codec/state-sync.ts'
import { makeDirectory } from '#base/io/node/disk/make-directory.ts'
import { ifPossible } from '#base/io/node/disk/if-possible.ts'
import { replaceFile } from '#base/io/node/disk/small-file.ts'
import { isReadOnly, linkDirectory, linkObjects, unlinkDirectory } from './base-volume.ts'

/** Marks a directory as owned by a replica, which deletes all other snapshots from it. */
const OWNER_MARKER = 'owned-by-replica'
/** The folder in which any thread or process leaves an empty file for each damaged object that it has found. */
const DAMAGE_REPORTS = 'damaged'
/** The broadcast channel on which threads report missing or damaged objects to the chunk fetcher. */
const MISSING_CHUNKS_CHANNEL = 'missing chunks'
const REPORT_INTERVAL_MS = 1_000

export type LocationSettings = RepositoryOptions &
  Partial<FloorOptions> &
  SecretSettings &
  TlsSettings & {
    /**
     * Retries failed S3 requests, so that a long job outlasts an outage. Used only if S3 is the only
     * location.
     */
    readonly retry?: Retry
    /**
     * Makes requests to an unavailable S3 fail at once. Set by members of the cluster, which have other
     * sources to try.
     */
    readonly failsFast?: boolean
  }
/** A replica, or a master's local store, that owns a local chunk directory. */
type Owner = { readonly dataPath: string }

/**
 * Opens a repository over all `--snapshots` locations. The signal closes its connections.
 *
 * @throws Fault options/*
 */
export async function openRepository(settings: LocationSettings, signal: AbortSignal): Promise<Repository> {
  const locations = await Promise.all(
    settings.snapshots.map((location) => openLocation(location, settings, signal)),
  )
  return new Repository(locations, { sha256, checksum })
}

type OpenSettings = LocationSettings & { readonly callerName?: string }

/** Opens one location as an object store. @throws Fault options/* */
export async function openLocation(
  location: string,
  settings: OpenSettings,
  signal: AbortSignal,
): Promise<ObjectStore> {
  const kind = locationKind(location)
  if (kind === 'folder') return openDirectoryStorage(location, floorOf('snapshot', settings))
  if (kind === 'peer') return openPeer(location, settings, signal)

  const { retry, snapshots, s3Endpoint } = settings
  const { openS3 } = await import('#cluster/snapshot/storage/s3.ts')
  const bucket = openS3(location, s3Endpoint, signal)
  if (retry && snapshots.length === 1) return withChunkRetries(bucket, retry)
  return settings.failsFast ? failingFast(bucket, createClock()) : bucket
}

/** Opens a `peer:ADDRESS` location, which reads objects from another replica over its link. */
export function openPeer(location: string, settings: OpenSettings, signal: AbortSignal): ObjectStore {
  const call = {
    address: location.slice('peer:'.length),
    name: processName(),
    secret: resolveSecret(settings),
  }
  const deps = { transport: transportFor(settings), clock: createClock(), random: createRandom() }
  const dial = (until: AbortSignal) =>
    openExchange({ ...call, role: 'replica' }, deps, until).then(createStateRequester)

  return peerObjects(location, { dial, clock: deps.clock, callerName: settings.callerName }, signal)
}

/** Returns the name by which this process introduces itself to a peer. */
export const processName = (): string => `${hostname()}/${process.pid}`

/**
 * Opens a repository with exactly one location, for commands that modify or verify it.
 *
 * @throws Fault options/*
 */
export function openSingleLocation(settings: LocationSettings, signal: AbortSignal): Promise<Repository> {
  const [location, other] = settings.snapshots
  if (location === undefined || other !== undefined)
    throw new Fault(
      'options/missing',
      '--snapshots must name exactly one location: a directory, s3://BUCKET/PREFIX or peer:ADDRESS',
    )

  if (existsSync(join(location, OWNER_MARKER)))
    throw new Fault(
      'options/invalid',
      `--snapshots: ${location} belongs to a replica, which would delete other snapshots in it; choose another directory`,
    )

  return openRepository(settings, signal)
}

/** Returns the path of the replica's local chunk directory. */
export const localChunksPath = ({ dataPath }: Owner): string => join(dataPath, 'snapshot')

/**
 * Checks whether the replica has a local chunk directory, which stays in use even if `--snapshots` is
 * removed.
 */
export const usesSnapshots = (owner: Owner): boolean => existsSync(localChunksPath(owner))

/** Opens the replica's local chunk directory as a repository. */
export function openLocalChunks(
  owner: Owner & Partial<FloorOptions>,
  writer: DiskWriter = 'snapshot',
): Repository {
  const storage = openDirectoryStorage(localChunksPath(owner), floorOf(writer, owner))
  const reports = join(localChunksPath(owner), DAMAGE_REPORTS)
  const reportDamage = (name: string): void =>
    ifPossible(() => writeFileSync(join(reports, name.replace('/', '-')), ''))
  return new Repository([{ ...storage, reportDamage }], { sha256, checksum })
}

/**
 * Creates a function that consumes the reports of damaged objects: it asks the chunk fetcher to download each
 * object again, and returns a message for each.
 */
export function forwardDamagedChunks(owner: Owner, scope: Pick<Scope, 'defer'>): () => string[] {
  const reports = join(localChunksPath(owner), DAMAGE_REPORTS)
  const request = createMissingChunkReporter(scope)

  return () => {
    if (!existsSync(reports)) return []

    return readdirSync(reports).map((file) => {
      const name = file.replace('-', '/')
      rmSync(join(reports, file))
      request(name)
      return `${join(localChunksPath(owner), name)} is damaged`
    })
  }
}

/**
 * Creates and locks the replica's local chunk directory, which is on the volume of `--base-datadir` if that is writable.
 *
 * @throws Fault options/invalid, store/locked
 */
export function lockLocalChunks(
  owner: Owner & Pick<BaseOptions, 'snapshots' | 'basePath'>,
  scope: Scope,
): void {
  const local = resolve(localChunksPath(owner))
  const volume = resolve(owner.basePath ?? local)
  /** The directory that the replica writes to. */
  const path = isReadOnly(volume) ? local : volume

  try {
    if (volume.startsWith(local + sep)) throw new Error(`it is inside ${local}`)
    if (path !== volume) unlinkDirectory(local)
    for (const dir of [owner.dataPath, path]) makeDirectory(dir)

    // Refuse a directory that is a snapshot repository, because the replica would delete the other snapshots
    // in it.
    const isShared = owner.snapshots.some((location) => resolve(location) === path)
    const hasObjects = readdirSync(path).some((name) => name === 'chunks' || name === 'manifests')
    if (isShared || (hasObjects && !existsSync(join(path, OWNER_MARKER))))
      throw new Error('it is a snapshot repository; each replica needs its own empty directory')

    ifPossible(() => makeDirectory(join(path, DAMAGE_REPORTS)))
    if (!existsSync(join(path, OWNER_MARKER))) replaceFile(join(path, OWNER_MARKER), '')
    scope.defer(lockDirectory(path, { code: 'store/locked', what: 'snapshot' }))

    // Make the volume's snapshot appear in the local directory. A writable volume replaces that directory
    // through one link. For a read-only one, each object gets its own link, which the replica can replace or
    // delete.
    if (path === volume) linkDirectory(volume, local)
    else linkObjects(volume, local)
  } catch (cause) {
    if (cause instanceof Fault) throw cause
    throw new Fault(
      'options/invalid',
      `cannot use ${volume} for the replica's snapshot: ${messageOf(cause)}`,
      {},
      { cause },
    )
  }
}

/**
 * Opens snapshot lookups for a thread that reads state. A chunk that has not been downloaded yet is read
 * directly from any `--snapshots` location that is a directory.
 */
export function openChunkReader(
  owner: Owner & Pick<RepositoryOptions, 'snapshots'>,
  scope: Pick<Scope, 'defer'>,
): (id: string) => ChunkReader {
  const dirs = [
    localChunksPath(owner),
    ...owner.snapshots.filter(
      (location) => location !== GOSSIP_LOCATION && locationKind(location) === 'folder',
    ),
  ]

  const locations = dirs.map((dir) => openDirectoryFiles(dir, 'for a while'))
  for (const location of locations) scope.defer(location.close)
  return openLookups({ locations, checksum, onMissing: createMissingChunkReporter(scope) })
}

/**
 * Returns a function that reports a missing chunk to the chunk fetcher's thread, at most about once a second
 * per chunk.
 */
export function createMissingChunkReporter(
  scope: Pick<Scope, 'defer'>,
  channelName = MISSING_CHUNKS_CHANNEL,
): (name: string) => void {
  let channel: BroadcastChannel | undefined = new BroadcastChannel(channelName)
  scope.defer(() => {
    channel?.close()
    channel = undefined
  })

  let reported = { names: new Set<string>(), untilMs: 0 }
  return (name) => {
    if (performance.now() > reported.untilMs)
      reported = { names: new Set(), untilMs: performance.now() + REPORT_INTERVAL_MS }
    if (!reported.names.has(name)) channel?.postMessage(name)
    reported.names.add(name)
  }
}

/** Returns a live set of the chunks that other threads have reported missing. */
export function collectMissingChunks(scope: Scope, channelName = MISSING_CHUNKS_CHANNEL): Set<string> {
  const missing = new Set<string>()
  const channel = new BroadcastChannel(channelName)
  channel.onmessage = ({ data }) => missing.add(data as string)
  scope.defer(() => channel.close())
  return missing
}
