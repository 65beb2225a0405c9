/**
 * Chooses the replica from which this one copies the whole state, and holds one of its slots meanwhile. So
 * twenty new replicas do not overload one giver. They queue, and each that is done gives to the next.
 */
import { linksOf, stateGivers } from '#gossip/membership/services.ts'
import { noAnswer } from '#gossip/net/asks.ts'
import type { WorkParts } from './parts.ts'

const RENEW_EVERY_MS = 1_000
/** After this long without progress, the slot goes back and another giver has its turn. */
const STALL_MS = 60_000

export interface StateTaker {
  /** The share of the state that is copied; undefined while this replica wants none. */
  progress(): number | undefined
  /** The link address of the giver, or none. */
  takeFrom(links: readonly string[]): void
}

/** Runs until the signal is aborted, and then throws its reason. */
export async function holdStateSlot(
  taker: StateTaker,
  { knowledge, admitted, ask, clock }: WorkParts,
  signal: AbortSignal,
): Promise<never> {
  const hold = async (peer: string, link: string): Promise<string> => {
    try {
      let [progress, movedMs] = [taker.progress(), clock.nowMs()]
      while (progress !== undefined && clock.nowMs() - movedMs < STALL_MS) {
        await ask(peer, { kind: 'stateSlot', wish: 'hold' })
        taker.takeFrom([link])
        await clock.sleep(RENEW_EVERY_MS, signal)
        if (taker.progress() !== progress) [progress, movedMs] = [taker.progress(), clock.nowMs()]
      }
    } finally {
      taker.takeFrom([])
    }
    await ask(peer, { kind: 'stateSlot', wish: 'release' }).catch(noAnswer)
    return peer
  }
  let last: string | undefined
  for (; ; await clock.sleep(RENEW_EVERY_MS, signal)) {
    if (taker.progress() === undefined) continue
    // A replica that stands on a snapshot gives that, and no copy.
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
