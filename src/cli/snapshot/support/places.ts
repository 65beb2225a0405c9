/**
 * Opens the storage locations that `--snapshots` names (a directory, S3 or a peer), and a replica's local
 * chunk directory (`snapshot` in its data directory).
 */
import { existsSync, mkdirSync, readdirSync, realpathSync, symlinkSync, writeFileSync } from 'node:fs'
import { hostname } from 'node:os'
import { join, resolve } from 'node:path'
import { BroadcastChannel } from 'node:worker_threads'
import { checkLinkAddress } from '#cli/shared/members.ts'
import { secretIn, type SecretSettings } from '#cli/shared/secret.ts'
import { type TlsSettings, transportFor } from '#cli/shared/tls.ts'
import { openExchange } from '#net/exchange.ts'
import { Fault, messageOf } from '#lib/fault.ts'
import { checksum } from '#io/node/checksum/crc32c.ts'
import { sha256 } from '#io/node/checksum/sha256.ts'
import { createClock } from '#io/node/clock/clock.ts'
import { lockDirectory } from '#io/node/disk/directory-lock.ts'
import { openDirectoryStorage, openDirectoryFiles } from '#snapshot/storage/directory.ts'
import { createRandom } from '#io/node/random/random.ts'
import type { Scope } from '#lib/scope.ts'
import type { ObjectStore } from '#io/storage/object-store.ts'
import { type BaseOptions, GOSSIP_LOCATION, type RepositoryOptions } from '#snapshot/options.ts'
import { peerObjects } from '#snapshot/repository/peer.ts'
import { Repository } from '#snapshot/repository/repository.ts'
import { openLookups, type ReadKey } from '#store/chunks/lookup.ts'
import { createStateRequester } from '#link/codec/state-sync.ts'

/** Marks a directory as owned by a replica, which deletes all other snapshots from it. */
const OWN_MARK = 'owned-by-replica'
const WANTED_CHANNEL = 'missing chunks'
const WANTED_AGAIN_MS = 1_000
/** Free space to leave, because a snapshot directory may share its disk with a store. */
export const FREE_BYTES_MIN = 64 << 20

export type LocationSettings = RepositoryOptions & SecretSettings & TlsSettings
type Owner = { readonly dataPath: string }

/**
 * Validates and classifies a `--snapshots` location. `gossip` is rejected, so callers that support it must
 * check for it first.
 *
 * @throws Fault options/*
 */
export function kindOfPlace(place: string): 'folder' | 's3' | 'peer' {
  if (place === GOSSIP_LOCATION)
    throw new Fault(
      'options/invalid',
      '--snapshots gossip is only valid for a replica with --join; for a directory of that name, use ./gossip',
    )
  if (/^s3:\/\/[^/]/.test(place)) return 's3'
  if (/^\w+:\/\/|^unix:|^[^/:]+:\d+$/.test(place))
    throw new Fault(
      'options/invalid',
      `--snapshots: ${place} is not a directory, s3://BUCKET/PREFIX or peer:ADDRESS`,
    )
  if (!place.startsWith('peer:')) return 'folder'
  checkLinkAddress(place.slice('peer:'.length), '--snapshots')
  return 'peer'
}

/**
 * Opens a repository over all `--snapshots` locations. The signal closes its connections. @throws Fault
 * options/*
 */
export async function openRepository(settings: LocationSettings, signal: AbortSignal): Promise<Repository> {
  const places = await Promise.all(settings.snapshots.map((place) => openPlace(place, settings, signal)))
  return new Repository(places, { sha256, checksum })
}

type Opening = LocationSettings & { readonly taker?: string }

/** Opens one location as an object store. @throws Fault options/* */
export async function openPlace(place: string, settings: Opening, signal: AbortSignal): Promise<ObjectStore> {
  const kind = kindOfPlace(place)
  if (kind === 'folder') return openDirectoryStorage(place, FREE_BYTES_MIN)
  if (kind === 'peer') return openPeer(place, settings, signal)
  return (await import('#snapshot/storage/s3.ts')).openS3(place, settings.s3Endpoint, signal)
}

/** Opens a `peer:ADDRESS` location, which reads objects from another replica over its link. */
export function openPeer(place: string, settings: Opening, signal: AbortSignal): ObjectStore {
  const call = { address: place.slice('peer:'.length), name: processName(), secret: secretIn(settings) }
  const deps = { transport: transportFor(settings), clock: createClock(), random: createRandom() }
  const dial = (until: AbortSignal) =>
    openExchange({ ...call, role: 'replica' }, deps, until).then(createStateRequester)
  return peerObjects(place, { dial, clock: deps.clock, callerName: settings.taker }, signal)
}

export const processName = (): string => `${hostname()}/${process.pid}`

/**
 * Opens a repository with exactly one location, for commands that modify or verify it. @throws Fault
 * options/*
 */
export function openOnePlace(settings: LocationSettings, signal: AbortSignal): Promise<Repository> {
  const [place, other] = settings.snapshots
  if (place === undefined || other !== undefined)
    throw new Fault(
      'options/missing',
      '--snapshots must name exactly one location: a directory, s3://BUCKET/PREFIX or peer:ADDRESS',
    )
  if (existsSync(join(place, OWN_MARK)))
    throw new Fault(
      'options/invalid',
      `--snapshots: ${place} belongs to a replica, which would delete other snapshots in it; choose another directory`,
    )
  return openRepository(settings, signal)
}

export const ownChunksPath = ({ dataPath }: Owner): string => join(dataPath, 'snapshot')

/**
 * Checks whether the replica has a local chunk directory, which stays in use even if `--snapshots` is
 * removed.
 */
export const usesSnapshots = (owner: Owner): boolean => existsSync(ownChunksPath(owner))

/** Opens the replica's local chunk directory as a repository. */
export function openOwnChunks(owner: Owner, freeBytesMin = 0): Repository {
  return new Repository([openDirectoryStorage(ownChunksPath(owner), freeBytesMin)], { sha256, checksum })
}

/**
 * Creates and locks the replica's local chunk directory. With `--base-datadir`, the data directory gets a
 * symbolic link to it, so that other commands need only `--datadir`.
 *
 * @throws Fault options/invalid, store/locked
 */
export function claimOwnChunks(
  owner: Owner & Pick<BaseOptions, 'basePath' | 'snapshots'>,
  scope: Scope,
): void {
  const link = ownChunksPath(owner)
  const path = resolve(owner.basePath ?? link)
  try {
    for (const folder of [owner.dataPath, path]) mkdirSync(folder, { recursive: true })
    const isShared = owner.snapshots.some((place) => resolve(place) === path)
    if (isShared || (readdirSync(path).includes('chunks') && !existsSync(join(path, OWN_MARK))))
      throw new Error('it is a snapshot repository; each replica needs its own empty directory')
    if (!existsSync(link)) symlinkSync(path, link)
    if (realpathSync(link) !== realpathSync(path))
      throw new Error(`move the files of ${link} there, and delete that directory or link`)
    writeFileSync(join(path, OWN_MARK), '')
  } catch (cause) {
    throw new Fault(
      'options/invalid',
      `cannot use ${path} for the replica's snapshot: ${messageOf(cause)}`,
      {},
      { cause },
    )
  }
  scope.defer(lockDirectory(path, { code: 'store/locked', what: 'snapshot' }))
}

/**
 * Opens snapshot lookups for a thread that reads state. A chunk that has not been downloaded yet is read
 * directly from any `--snapshots` location that is a directory.
 */
export function openChunkReads(
  owner: Owner & Pick<RepositoryOptions, 'snapshots'>,
  scope: Pick<Scope, 'defer'>,
): (id: string) => ReadKey {
  const folders = [
    ownChunksPath(owner),
    ...owner.snapshots.filter((place) => place !== GOSSIP_LOCATION && kindOfPlace(place) === 'folder'),
  ]
  const locations = folders.map((folder) => openDirectoryFiles(folder, 'for a while'))
  for (const place of locations) scope.defer(place.close)
  return openLookups({ locations, checksum, onMissing: tellWanted(scope) })
}

/**
 * Returns a function that reports a missing chunk to the chunk fetcher's thread, at most about once a second
 * per chunk.
 */
export function tellWanted(scope: Pick<Scope, 'defer'>): (name: string) => void {
  let channel: BroadcastChannel | undefined = new BroadcastChannel(WANTED_CHANNEL)
  scope.defer(() => {
    channel?.close()
    channel = undefined
  })
  let told = { names: new Set<string>(), untilMs: 0 }
  return (name) => {
    if (performance.now() > told.untilMs)
      told = { names: new Set(), untilMs: performance.now() + WANTED_AGAIN_MS }
    if (!told.names.has(name)) channel?.postMessage(name)
    told.names.add(name)
  }
}

/** Returns a live set of the chunks that other threads have reported missing. */
export function hearWanted(scope: Scope): Set<string> {
  const [wanted, channel] = [new Set<string>(), new BroadcastChannel(WANTED_CHANNEL)]
  channel.onmessage = ({ data }) => wanted.add(data as string)
  scope.defer(() => channel.close())
  return wanted
}
