/**
 * Measures head latency, which is how long users wait for a new block: the time from the first execution
 * client that has the block until the gateway serves it.
 */
import type { HeadWatch } from './head-watch.ts'
import type { Hex } from '#test/e2e/geth/devnet.ts'
import type { DrivenClient } from '#test/e2e/geth/driven-client.ts'
import type { Network } from '#test/e2e/geth/network.ts'
import type { FeedTimes } from './feed-times.ts'

/** Delays of one block, measured from the first execution client that had it. */
interface Delay {
  readonly ms: number
  /** Time until the client of a live master had the block. It could not be published earlier. */
  readonly toSurvivorMs: number
  /** Time until its frame was complete on the feed. The rest of `ms` is spent in replicas and the gateway. */
  readonly toFeedMs: number
}

export interface Delays {
  /** Returns the median and maximum delay of the blocks since `fromMs`, as counts under `name`. */
  since(name: string, fromMs: number, watch: HeadWatch | undefined): Record<string, number>
  /**
   * Returns the delays of the slowest block around a master's death. It considers the blocks that clients had
   * from one block time before the death onwards. A block that is not served yet counts with its delay so
   * far.
   *
   * @param dead the execution client of the master that died at `fromMs`
   */
  afterDeath(fromMs: number, dead: DrivenClient, watch: HeadWatch | undefined): Delay
  ofDeaths(): Record<string, number>
}

const NONE: Delay = { ms: 0, toSurvivorMs: 0, toFeedMs: 0 }

export function createDelays(network: Network, feed: FeedTimes, blockTimeMs: number): Delays {
  const deaths: Delay[] = []
  const earliest = (hash: Hex, clients: readonly DrivenClient[]): number =>
    Math.min(...clients.map((client) => client.headAtMs.get(hash) ?? Infinity))
  const since = (
    fromMs: number,
    survivors: readonly DrivenClient[],
    watch: HeadWatch | undefined,
  ): Delay[] => {
    const nowMs = performance.now()
    return network.chain.flatMap(({ number, hash }) => {
      const hadAtMs = earliest(hash, network.clients)
      if (hadAtMs < fromMs || hadAtMs > nowMs) return []
      const after = (atMs: number | undefined): number =>
        Math.max(0, Math.min(atMs ?? Infinity, nowMs) - hadAtMs)
      const ms = after(watch?.seenAtMs[number])
      const toSurvivorMs = Math.min(ms, after(earliest(hash, survivors)))
      return [{ ms, toSurvivorMs, toFeedMs: after(feed.completeAtMs.get(hash)) }]
    })
  }
  return {
    since(name, fromMs, watch) {
      const all = since(fromMs, network.clients, watch).map(({ ms }) => ms)
      return { [`${name}_delay_p50_ms`]: quantile(all, 0.5), [`${name}_delay_max_ms`]: quantile(all, 1) }
    },
    afterDeath(fromMs, dead, watch) {
      const survivors = network.clients.filter((client) => client !== dead)
      const [first = NONE, ...others] = since(fromMs - blockTimeMs, survivors, watch)
      const slowest = others.reduce((a, b) => (b.ms > a.ms ? b : a), first)
      deaths.push(slowest)
      return slowest
    },
    ofDeaths() {
      const all = deaths.map(({ ms }) => ms)
      const ofSurvivors = deaths.map(({ ms, toSurvivorMs }) => ms - toSurvivorMs)
      return {
        leader_deaths: deaths.length,
        death_delay_p50_ms: quantile(all, 0.5),
        death_delay_p90_ms: quantile(all, 0.9),
        death_delay_max_ms: quantile(all, 1),
        survivor_delay_p50_ms: quantile(ofSurvivors, 0.5),
        survivor_delay_max_ms: quantile(ofSurvivors, 1),
      }
    },
  }
}

/** Returns a quantile of the delays, from 0 (the minimum) to 1 (the maximum). */
function quantile(delays: readonly number[], part: number): number {
  const sorted = delays.toSorted((a, b) => a - b)
  return Math.round(sorted[Math.floor((sorted.length - 1) * part)] ?? 0)
}
