/** The places of `--snapshots`, and a replica's own folder of chunks (`snapshot` in its data folder). */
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

/** A replica removes all other snapshots from a folder with this file. */
const OWN_MARK = 'owned-by-replica'
const WANTED_CHANNEL = 'wanted chunks'
const WANTED_AGAIN_MS = 1_000
/** A folder of snapshots may share its disk with a store. */
export const FREE_BYTES_MIN = 64 << 20

export type LocationSettings = RepositoryOptions & SecretSettings & TlsSettings
type Owner = { readonly dataPath: string }

/** Not for the place `gossip`. @throws Fault options/* */
export function kindOfPlace(place: string): 'folder' | 's3' | 'peer' {
  if (place === GOSSIP_LOCATION)
    throw new Fault(
      'options/invalid',
      '--snapshots gossip is for a replica with --join. For a folder of that name, write ./gossip',
    )
  if (/^s3:\/\/[^/]/.test(place)) return 's3'
  if (/^\w+:\/\/|^unix:|^[^/:]+:\d+$/.test(place))
    throw new Fault(
      'options/invalid',
      `--snapshots: ${place} is no folder, s3://BUCKET/PREFIX or peer:ADDRESS`,
    )
  if (!place.startsWith('peer:')) return 'folder'
  checkLinkAddress(place.slice('peer:'.length), '--snapshots')
  return 'peer'
}

/** Its connections end with the signal. @throws Fault options/* */
export async function openRepository(settings: LocationSettings, signal: AbortSignal): Promise<Repository> {
  const places = await Promise.all(settings.snapshots.map((place) => openPlace(place, settings, signal)))
  return new Repository(places, { sha256, checksum })
}

type Opening = LocationSettings & { readonly taker?: string }

export async function openPlace(place: string, settings: Opening, signal: AbortSignal): Promise<ObjectStore> {
  const kind = kindOfPlace(place)
  if (kind === 'folder') return openDirectoryStorage(place, FREE_BYTES_MIN)
  if (kind === 'peer') return openPeer(place, settings, signal)
  return (await import('#snapshot/storage/s3.ts')).openS3(place, settings.s3Endpoint, signal)
}

export function openPeer(place: string, settings: Opening, signal: AbortSignal): ObjectStore {
  const call = { address: place.slice('peer:'.length), name: processName(), secret: secretIn(settings) }
  const deps = { transport: transportFor(settings), clock: createClock(), random: createRandom() }
  const dial = (until: AbortSignal) =>
    openExchange({ ...call, role: 'replica' }, deps, until).then(createStateRequester)
  return peerObjects(place, { dial, clock: deps.clock, callerName: settings.taker }, signal)
}

export const processName = (): string => `${hostname()}/${process.pid}`

/** For a command that changes or judges a repository. @throws Fault options/* */
export function openOnePlace(settings: LocationSettings, signal: AbortSignal): Promise<Repository> {
  const [place, other] = settings.snapshots
  if (place === undefined || other !== undefined)
    throw new Fault(
      'options/missing',
      '--snapshots must name one place: a folder, s3://BUCKET/PREFIX or peer:ADDRESS',
    )
  if (existsSync(join(place, OWN_MARK)))
    throw new Fault(
      'options/invalid',
      `--snapshots: ${place} belongs to a replica, which removes other snapshots there`,
    )
  return openRepository(settings, signal)
}

export const ownChunksPath = ({ dataPath }: Owner): string => join(dataPath, 'snapshot')

/** Also true if the option has since been removed. */
export const usesSnapshots = (owner: Owner): boolean => existsSync(ownChunksPath(owner))

export function openOwnChunks(owner: Owner, freeBytesMin = 0): Repository {
  return new Repository([openDirectoryStorage(ownChunksPath(owner), freeBytesMin)], { sha256, checksum })
}

/**
 * Makes and locks the folder. `--base-datadir` becomes a link, so that other commands need only `--datadir`.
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
      throw new Error('it is a repository. Give each replica an empty folder')
    if (!existsSync(link)) symlinkSync(path, link)
    if (realpathSync(link) !== realpathSync(path))
      throw new Error(`move the files of ${link} there, and remove that folder or link`)
    writeFileSync(join(path, OWN_MARK), '')
  } catch (cause) {
    throw new Fault(
      'options/invalid',
      `${path} cannot hold the replica's snapshot: ${messageOf(cause)}`,
      {},
      { cause },
    )
  }
  scope.defer(lockDirectory(path, { code: 'store/locked', what: 'snapshot' }))
}

/** For a thread that reads state. A chunk that has not come yet is read in place, where `--snapshots` is a folder. */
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

export function hearWanted(scope: Scope): Set<string> {
  const [wanted, channel] = [new Set<string>(), new BroadcastChannel(WANTED_CHANNEL)]
  channel.onmessage = ({ data }) => wanted.add(data as string)
  scope.defer(() => channel.close())
  return wanted
}
