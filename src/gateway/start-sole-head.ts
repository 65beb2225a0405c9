/**
 * The served head of the gateway behind a replica's own port: the head of that replica's store.
 *
 * Each request reads it from the store, and not from a status. So all threads behind the port agree, and a replica
 * serves without the end of the feed, which a gateway with other members must first learn.
 */
import { type DecidedHead, sameHead } from '#ethereum/chain/block/decided-head.ts'
import type { Burst } from '#ethereum/chain/block/head-context.ts'
import type { HeadMove } from '#ethereum/chain/block/head-move.ts'
import type { Clock } from '#base/io/clock.ts'
import { Listeners } from '#base/lib/listeners.ts'
import type { Link } from '#cluster/link/client.ts'
import type { SoleReplica } from '#cluster/link/sole-replica.ts'
import { bindTo, type HeadView } from './head/head.ts'
import { createWaitQueue } from './head/waits.ts'
import { NodeLoad } from './status/node-load.ts'

const NO_OUTAGES: HeadView['outages'] = { sinceMs: () => Infinity, lastHeldMs: () => Infinity }

const ignore = (): void => {}

/**
 * Creates the head, and returns it as `startHead` does. While the replica refuses reads at the head, no request is bound
 * to it, as in a gateway without a read lease. The `local` head is the finalized one.
 */
export function startSoleHead(replica: SoleReplica, clock: Clock) {
  const waits = createWaitQueue(clock)
  const newHeads = new Listeners<DecidedHead>()
  const feedMoves = new Listeners<HeadMove>()
  let holders: readonly string[] = []
  let reported: DecidedHead | undefined

  const bindable = (): DecidedHead | undefined => (replica.refusal() ? undefined : replica.head())
  const common = { holders: () => holders, outages: NO_OUTAGES, wait: waits.wait, watch: waits.watch }

  const head = {
    ...common,
    bind: (_arrivedMs: number, minBlock: number, burst?: Burst) => bindTo(bindable(), minBlock, burst),
    served: replica.head,
    // Report a lease that is long overdue, so that no request waits for one.
    withoutLeaseMs: () => Infinity,
    local: { ...common, bind: replica.finalizedHead, served: replica.finalizedHead },
    isReady: () => bindable() !== undefined,
    takeMove: feedMoves.notify,
    group: undefined,
    conditions: () => [],
    lagMs: () => 0,
    refresh: ignore,
    take: ignore,
    close: ignore,
  }

  const onStatus = ({ address }: Link): void => {
    if (holders.length === 0) holders = [address]

    const current = bindable()
    if (current !== undefined && (reported === undefined || !sameHead(current, reported))) {
      reported = current
      newHeads.notify(current)
    }
    waits.wake()
  }

  const events = { onStatus, onFeedEnd: ignore, onLost: ignore, onWaiting: ignore }
  return { head, newHeads, feedMoves, events, load: new NodeLoad(), follow: ignore, shareLimits: ignore }
}
