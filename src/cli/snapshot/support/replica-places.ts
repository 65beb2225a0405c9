/** The places of a replica. Unlike a command, it waits for a slot at its peers, and it can ask the overlay's members. */
import { Fault } from '#lib/fault.ts'
import { checksum } from '#io/node/checksum/crc32c.ts'
import { sha256 } from '#io/node/checksum/sha256.ts'
import { createRandom } from '#io/node/random/random.ts'
import type { Clock } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import type { ObjectStore } from '#io/storage/object-store.ts'
import type { DiscoveredPeers } from '#replica/state-sync/sources.ts'
import { GOSSIP_LOCATION } from '#snapshot/options.ts'
import { Repository } from '#snapshot/repository/repository.ts'
import { openPeer, openPlace, type LocationSettings, processName } from './places.ts'

const SLOT_PAUSE_MS = 1_000
const TELL_WAIT_EVERY_MS = 60_000

export interface PlaceDeps {
  readonly found: (() => DiscoveredPeers) | undefined
  readonly clock: Clock
  readonly log: Logger
}

/**
 * Its connections and waits end with the signal.
 * @param settings with `pausesMax`, the pauses of one read after which it throws Fault snapshot/no-slot
 * @throws Fault options/*
 */
export async function openReplicaRepository(
  settings: LocationSettings & { readonly id: string; readonly pausesMax: number },
  { found, clock, log }: PlaceDeps,
  signal: AbortSignal,
): Promise<Repository> {
  const [random, own] = [createRandom(), { ...settings, taker: `${processName()} ${settings.id}` }]
  const given = await Promise.all(
    (usesOverlayUnasked(settings, found) ? [GOSSIP_LOCATION] : settings.snapshots).map(async (place) =>
      place === GOSSIP_LOCATION ? undefined : openPlace(place, own, signal),
    ),
  )
  const open = (link: string): ObjectStore => asMember(openPeer(`peer:${link}`, own, signal), log)
  let members = new Map<string, ObjectStore>()
  const membersNow = (): ObjectStore[] => {
    members = new Map(found?.().snapshots?.map((link) => [link, members.get(link) ?? open(link)]))
    return members.size > 0 ? [...members.values()] : [NO_MEMBER]
  }
  let toldMs = Number.NEGATIVE_INFINITY
  const pause = async (pauses: number): Promise<boolean> => {
    if (pauses >= settings.pausesMax) return false
    if (clock.nowMs() - toldMs > TELL_WAIT_EVERY_MS) {
      toldMs = clock.nowMs()
      log.info('the peers with this snapshot give it to other replicas first: this one waits')
    }
    await clock.sleep(SLOT_PAUSE_MS * (1 + random.unit()), signal)
    return true
  }
  const now = (): ObjectStore[] => given.flatMap((place) => place ?? membersNow())
  return new Repository({ now, pause }, { sha256, checksum })
}

/** True if no option names a place, and the replica looks in the overlay by itself. */
export function usesOverlayUnasked({ snapshots }: LocationSettings, found: PlaceDeps['found']): boolean {
  return snapshots.length === 0 && found?.().snapshots !== undefined
}

/** Members come and go. So one that is away offers nothing, and does not keep a replica from the others. */
function asMember(peer: ObjectStore, log: Logger): ObjectStore {
  const none = (error: unknown): [] => {
    if (!(error instanceof Fault)) throw error
    log.warn('a member does not list its snapshots', { reason: error.message })
    return []
  }
  return { ...peer, list: (folder) => peer.list(folder).catch(none) }
}

const refuse = (): Promise<never> =>
  Promise.reject(new Fault('snapshot/storage', 'no member of the overlay gives a snapshot now'))
const NO_MEMBER: ObjectStore = {
  address: GOSSIP_LOCATION,
  list: async () => [],
  get: refuse,
  put: refuse,
  remove: refuse,
}
