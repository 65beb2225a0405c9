/**
 * Chooses the replica from which this one syncs the full state, and holds one of that server's slots during
 * the sync.
 *
 * The slots keep twenty new replicas from overloading one server. They queue instead, and each replica that
 * finishes can serve the next.
 */
import { linksOf, stateGivers } from '#gossip/membership/services.ts'
import { noAnswer } from '#gossip/net/asks.ts'
import type { WorkParts } from './parts.ts'

const RENEW_EVERY_MS = 1_000
/** After this long without progress, the slot is released and another server is tried. */
const STALL_MS = 60_000

export interface StateTaker {
  /** Returns the synced fraction of the state, or undefined while this replica needs none. */
  progress(): number | undefined
  /** Sets the link address of the server to sync from. An empty list means that there is none. */
  takeFrom(links: readonly string[]): void
}

/**
 * Acquires and renews a slot on a state server whenever `client` needs state. It runs until `signal` is
 * aborted, and then throws the abort reason.
 */
export async function holdStateSlot(
  taker: StateTaker,
  { knowledge, admitted, ask, clock }: WorkParts,
  signal: AbortSignal,
): Promise<never> {
  const hold = async (peer: string, link: string): Promise<string> => {
    try {
      let [progress, movedMs] = [taker.progress(), clock.nowMs()]
      while (progress !== undefined && clock.nowMs() - movedMs < STALL_MS) {
        await ask(peer, { kind: 'stateSlot', action: 'hold' })
        taker.takeFrom([link])
        await clock.sleep(RENEW_EVERY_MS, signal)
        if (taker.progress() !== progress) [progress, movedMs] = [taker.progress(), clock.nowMs()]
      }
    } finally {
      taker.takeFrom([])
    }
    await ask(peer, { kind: 'stateSlot', action: 'release' }).catch(noAnswer)
    return peer
  }
  let last: string | undefined
  for (; ; await clock.sleep(RENEW_EVERY_MS, signal)) {
    if (taker.progress() === undefined) continue
    // A replica that is based on a snapshot serves that snapshot instead of state sync.
    const givers = stateGivers(knowledge).filter(({ health, card }) => health === 'alive' && !card.snapshots)
    const links = linksOf(givers, knowledge)
    const linkOf = new Map(
      givers.flatMap(({ owner, card: { link = '' } }) =>
        links.includes(link) ? [[owner, link] as const] : [],
      ),
    )
    const peers = [...linkOf.keys()].filter((peer) => peer !== last || linkOf.size === 1)
    last = await admitted.seek('state', peers, (peer) => hold(peer, linkOf.get(peer) as string))
  }
}
