/**
 * Opens the *locations* from which a replica reads snapshots: directories, S3 buckets and other replicas
 * (peers). A *repository* reads from several locations as if they were one.
 *
 * A peer serves only a few replicas at once, each in a *download slot*. Unlike a command, a replica waits for
 * a slot at busy peers, and falls back to the peers that gossip finds.
 */
import { Fault } from '#base/lib/fault.ts'
import { checksum } from '#base/io/node/checksum/crc32c.ts'
import { sha256 } from '#base/io/node/checksum/sha256.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { ObjectStore } from '#base/io/storage/object-store.ts'
import type { DiscoveredPeers } from '#replica/state-sync/sources.ts'
import { GOSSIP_LOCATION } from '#cluster/snapshot/options.ts'
import { Repository } from '#cluster/snapshot/repository/repository.ts'
import { openPeer, openLocation, type LocationSettings, processName } from './locations.ts'

/** The shortest pause before busy peers are asked for a download slot again. Jitter makes it up to twice as long. */
const SLOT_PAUSE_MS = 1_000
const WAIT_LOG_INTERVAL_MS = 60_000

export interface LocationDeps {
  readonly found: (() => DiscoveredPeers) | undefined
  readonly clock: Clock
  readonly log: Logger
}

/**
 * Opens a repository over the replica's locations. The signal closes its connections and cancels its waits.
 *
 * @param settings.pausesMax how often one read waits for a slot before it throws Fault snapshot/no-slot
 * @throws Fault options/*
 */
export async function openReplicaRepository(
  settings: LocationSettings & { readonly id: string; readonly pausesMax: number },
  { found, clock, log }: LocationDeps,
  signal: AbortSignal,
): Promise<Repository> {
  const random = createRandom()
  const openSettings = { ...settings, callerName: `${processName()} ${settings.id}`, failsFast: true }

  // Open the configured locations. The gossip location stays undefined, because its members change over time.
  const fallback = found?.().snapshots === undefined ? [] : [GOSSIP_LOCATION]
  const configured = await Promise.all(
    [...new Set([...settings.snapshots, ...fallback])].map(async (location) =>
      location === GOSSIP_LOCATION ? undefined : openLocation(location, openSettings, signal),
    ),
  )

  const openMember = (link: string): ObjectStore =>
    asMember(openPeer(`peer:${link}`, openSettings, signal), log)
  let members = new Map<string, ObjectStore>()
  /** Returns the members that serve snapshots now, or a placeholder if the repository would have no location at all. */
  const currentMembers = (): ObjectStore[] => {
    members = new Map(found?.().snapshots?.map((link) => [link, members.get(link) ?? openMember(link)]))
    const hasLocation = members.size > 0 || configured.length > 1
    return hasLocation ? [...members.values()] : [NO_MEMBER]
  }

  let loggedMs = Number.NEGATIVE_INFINITY
  /** Waits before the next request to busy peers. Returns false instead if the read has waited too often. */
  const pause = async (pauses: number): Promise<boolean> => {
    if (pauses >= settings.pausesMax) return false

    if (clock.nowMs() - loggedMs > WAIT_LOG_INTERVAL_MS) {
      loggedMs = clock.nowMs()
      log.info('all peers with this snapshot are busy serving other replicas: waiting for a slot')
    }
    await clock.sleep(SLOT_PAUSE_MS * (1 + random.unit()), signal)
    return true
  }

  const now = (): ObjectStore[] => configured.flatMap((location) => location ?? currentMembers())
  return new Repository({ now, pause }, { sha256, checksum })
}

/** Checks whether the replica falls back to gossip discovery because `--snapshots` is not set. */
export function defaultsToGossip({ snapshots }: LocationSettings, found: LocationDeps['found']): boolean {
  return snapshots.length === 0 && found?.().snapshots !== undefined
}

/**
 * Wraps a member so that it lists no snapshots while it is unreachable. One such member then does not keep
 * the replica from using the other locations.
 */
function asMember(peer: ObjectStore, log: Logger): ObjectStore {
  const none = (error: unknown): [] => {
    if (!(error instanceof Fault)) throw error
    log.warn('cannot list snapshots of a member', { reason: error.message })
    return []
  }
  return { ...peer, list: (folder) => peer.list(folder).catch(none) }
}

const rejectNoMember = (): Promise<never> =>
  Promise.reject(new Fault('snapshot/storage', 'no gossip member currently serves a snapshot'))
/** The placeholder location while gossip knows no member with a snapshot. It lists nothing, and rejects all other requests. */
const NO_MEMBER: ObjectStore = {
  address: GOSSIP_LOCATION,
  list: async () => [],
  get: rejectNoMember,
  put: rejectNoMember,
  remove: rejectNoMember,
}
