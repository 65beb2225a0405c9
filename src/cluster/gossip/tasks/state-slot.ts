/**
 * Chooses the *server*, the replica from which this one syncs the full state. A server admits only a few
 * syncing replicas at once, by leasing each of them a *slot*. This replica renews its slot throughout the
 * sync.
 *
 * The slots keep a burst of new replicas from overloading one server. The replicas queue instead, and each
 * one that finishes can serve the next.
 */
import { linksOf, stateServers } from '#cluster/gossip/membership/discovery.ts'
import { waitForTick } from '#base/io/ticks.ts'
import { ignoreFault } from '#cluster/gossip/net/requests.ts'
import type { TaskDeps } from './deps.ts'

const RENEW_EVERY_MS = 1_000
/** After this long without progress, the slot is released and another server is tried. */
const STALL_MS = 60_000

export interface StateSyncClient {
  /** Returns the synced fraction of the state, or undefined while this replica needs none. */
  progress(): number | undefined
  /** Sets the address at which the chosen server serves the state. An empty list means that there is none. */
  setServers(links: readonly string[]): void
}

/**
 * Acquires and renews a slot on a state server whenever `client` needs state. It runs until `signal` is
 * aborted, and then throws the abort reason.
 */
export async function holdStateSlot(
  client: StateSyncClient,
  { membership, admission, sendRequest, clock }: TaskDeps,
  signal: AbortSignal,
): Promise<never> {
  /** Holds a slot on `peer` until the sync is complete or stalls, and resolves to `peer`. */
  const hold = async (peer: string, link: string): Promise<string> => {
    try {
      let progress = client.progress()
      let movedMs = clock.nowMs()
      while (progress !== undefined && clock.nowMs() - movedMs < STALL_MS) {
        await sendRequest(peer, { kind: 'stateSlot', action: 'hold' })
        client.setServers([link])
        await waitForTick(clock, RENEW_EVERY_MS, signal)
        if (client.progress() !== progress) {
          progress = client.progress()
          movedMs = clock.nowMs()
        }
      }
    } finally {
      client.setServers([])
    }

    await sendRequest(peer, { kind: 'stateSlot', action: 'release' }).catch(ignoreFault)
    return peer
  }

  let last: string | undefined
  for (; ; await waitForTick(clock, RENEW_EVERY_MS, signal)) {
    if (client.progress() === undefined) continue

    // Skip the server that was used last, because it may have stalled, unless it is the only one.
    const linkOf = usableServers(membership)
    const peers = [...linkOf.keys()].filter((peer) => peer !== last || linkOf.size === 1)
    last = await admission.syncFromAny('state', peers, (peer) => hold(peer, linkOf.get(peer) as string))
  }
}

/** Maps the gossip address of each server that this replica can sync from to its link address, best first. */
function usableServers(membership: TaskDeps['membership']): Map<string, string> {
  // Leave out replicas that are based on a snapshot, because they serve that snapshot instead of state sync.
  const servers = stateServers(membership).filter(
    ({ health, record }) => health === 'alive' && !record.snapshots,
  )
  const usableLinks = linksOf(servers, membership)

  const linkOf = new Map<string, string>()
  for (const { owner, record } of servers) {
    const { link = '' } = record
    if (usableLinks.includes(link)) linkOf.set(owner, link)
  }
  return linkOf
}
