/**
 * The gateway's health, as `/ready`, `eth_syncing` and `/status` report it (docs/reference/health.md).
 *
 * Two questions are kept apart. *Can this gateway serve?* decides `/ready`. *Is its head current?* decides
 * `eth_syncing` and the alerts, and affects `/ready` only through a maximum lag that the operator sets. Otherwise an
 * outage of the node would take all gateways out of service at once.
 */
import { publicBlockTimeMs } from '#ethereum/chain/fork/public-chains.ts'
import { type FreshnessChecker, type MaxLag, MAX_LAG_FORMS, parseMaxLag } from '#gateway/group/freshness.ts'
import type { StandIn } from '#gateway/forward/stand-in.ts'
import type { Head } from '#gateway/head/head.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import type { GatewayConditions } from '#gateway/metrics.ts'
import type { LinksView } from '#gateway/routing/links.ts'
import { hasFullState } from '#gateway/routing/members.ts'
import type { Clock } from '#base/io/clock.ts'
import { waitForTick } from '#base/io/ticks.ts'
import type { ConditionCode } from '#base/telemetry/condition-table.ts'
import type { Link } from '#cluster/link/client.ts'
import {
  type PublicCondition,
  readyResponse,
  type RpcHttpRequest,
  type RpcHttpResponse,
  text,
} from '#ethereum/rpc/server/http.ts'
import type { SyncStatus, WatchSyncStatus } from '#ethereum/rpc/methods/sync-status.ts'
import type { GatewayStatus } from './status.ts'
import type { StatusTimestamps } from './status-timestamps.ts'

const CHECK_INTERVAL_MS = 500
/** The head is behind once a node's block has been unserved for this long. */
const LAG_MS_MAX = gatewayLimits.headLagTimeoutMs.value
/** The head is also behind if this many blocks have all been waiting for this shorter time. */
const LAG_BLOCKS = { count: 4, waitMs: 3_000 }
/** Time without a replica that has the served head, after which that head counts as stopped. */
const UNHELD_MS_MAX = 15_000
/**
 * How far the nodes may be ahead of a head whose reads they serve. geth keeps the state of 128 blocks, and
 * the margin gives a load balancer time to notice before reads fail.
 */
const STAND_IN_LAG_BLOCKS_MAX = 96
/**
 * How long the served head may take to follow a reorg of the nodes before `/ready` fails. Reads wait for
 * longer than this.
 */
const REORG_MS_MAX = 3_000
/**
 * The number of unserved blocks that are remembered. They span about 128 × 250 ms (`SIGHTING_MERGE_MS`) =
 * 32 s, which is more than `LAG_MS_MAX`.
 */
const SIGHTINGS_MAX = 128
/** Blocks that are first seen within this time of each other share one entry. */
const SIGHTING_MERGE_MS = 250
/** How long `/ready` waits for the head's timestamp before it uses that of an earlier head. */
const TIMESTAMP_WAIT_MS = 500

export interface HealthDeps {
  readonly head: Pick<Head, 'served' | 'isReady'>
  readonly standIn: Pick<StandIn, 'isAvailable' | 'leftForMs'>
  readonly links: LinksView
  /** Provides the highest block of any node, and the timestamp of a head. */
  readonly pins: Pick<FreshnessChecker, 'highest' | 'timestampOf'>
  readonly times: Pick<StatusTimestamps, 'isResponsive'>
  readonly conditions: GatewayConditions
  readonly condition: PublicCondition
  readonly clock: Clock
}

export class Health {
  readonly #maxLag: MaxLag | undefined
  readonly #deps: HealthDeps
  readonly #watchers = new Set<Parameters<WatchSyncStatus>[0]>()

  /** The heads of the nodes that are not served yet, in ascending order, and when each was first seen. */
  #unserved: { readonly number: number; readonly atMs: number }[] = []
  /** The timestamp of the newest head for which it was read. */
  #timestamp: number | undefined
  #isReadingTimestamp = false

  /** The last result of `syncStatus`. */
  #status: SyncStatus | undefined
  #isDraining = false
  /** Since when no replica has had the served head, if none has. */
  #unheld: { readonly number: number; readonly sinceMs: number } | undefined
  /** The last served head that was also the head of a working node, and when that was last observed. */
  #quiet: { readonly number: number; readonly atMs: number } | undefined

  constructor(maxLag: MaxLag | undefined, deps: HealthDeps) {
    this.#maxLag = maxLag
    this.#deps = deps
  }

  /** Keeps the conditions and the subscribers up to date until the signal is aborted. */
  async run(signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      if (Number.isFinite(this.#maxLag?.lagSeconds) && !this.#isReadingTimestamp) void this.#readTimestamp()
      this.syncStatus()
      this.#reportDuplicateIds()
      await waitForTick(this.#deps.clock, CHECK_INTERVAL_MS, signal).catch(() => {}) // aborted: the loop ends
    }
  }

  /** Makes `/ready` fail from now on. Requests are still served. */
  drain(): void {
    this.#isDraining = true
  }

  /** Handles `GET /ready`. A maximum lag in the query, or else in `X-Max-Lag`, replaces `--max-lag`. */
  async ready({ target, headers }: RpcHttpRequest): Promise<RpcHttpResponse> {
    const query = /[?&]max-lag(?:=([^&]*))?(?:&|$)/.exec(target)
    const lagText = query === null ? headers['x-max-lag'] : (query[1] ?? '')
    const maxLag = lagText === undefined ? this.#maxLag : parseMaxLag(lagText)
    if (lagText !== undefined && maxLag === undefined) return text(400, `max-lag must be ${MAX_LAG_FORMS}`)

    if (Number.isFinite(maxLag?.lagSeconds))
      await Promise.race([this.#readTimestamp(), this.#deps.clock.sleep(TIMESTAMP_WAIT_MS)])

    const replica = /[?&]replica=([^&]*)/.exec(target)?.[1]
    if (replica !== undefined && replica !== 'full') return text(400, 'replica must be full')

    const reason = this.#whyDraining() ?? this.#whyUnableToServe() ?? this.#whyTooOld(maxLag)
    return readyResponse(reason ?? (replica && this.#whyReplicaLags()), this.#deps.condition())
  }

  /** Returns how reads at the head are served, and why `/ready` fails if it does. */
  describe(): Pick<GatewayStatus, 'service' | 'notReadyReason' | 'isDraining'> {
    const { head, conditions } = this.#deps
    const unable = this.#whyUnableToServe()
    const served = head.served()
    const notReadyReason = this.#whyDraining() ?? unable ?? this.#whyTooOld(this.#maxLag)
    const readiness = { notReadyReason, isDraining: this.#isDraining }

    if (unable !== undefined) {
      // Without a read lease, replicas can still serve finalized blocks. A head with `isOwn` needs no lease.
      const lacksLease = served !== undefined && !('isOwn' in served) && conditions.has('gateway/no-lease')
      const hasFinalized = lacksLease && this.#responsive('replica').length > 0
      return { service: hasFinalized ? 'finalized blocks only' : 'refusing', ...readiness }
    }

    if (!head.isReady() || conditions.has('gateway/following-node'))
      return { service: 'through the node', ...readiness }
    return { service: this.syncStatus() === undefined ? 'serving' : 'stale head', ...readiness }
  }

  /** Returns the status for `eth_syncing`, or undefined if the served head is current. It never waits. */
  syncStatus(): SyncStatus | undefined {
    const { head, pins, conditions } = this.#deps
    const served = head.served()?.head.number
    const currentBlock = served ?? 0
    const highestBlock = Math.max(currentBlock, pins.highest())

    const isOverLimit = this.#whyTooOld(this.#maxLag) !== undefined
    const isBehind = served !== undefined && this.#isLagging(currentBlock, highestBlock)
    conditions.set('gateway/head-behind', isBehind, { served, highest: highestBlock })

    const isCurrent = served !== undefined && !this.#hasStopped(served) && !isBehind && !isOverLimit
    const before = this.#status
    const startingBlock = Math.min(before?.startingBlock ?? currentBlock, currentBlock)
    this.#status = isCurrent ? undefined : { startingBlock, currentBlock, highestBlock }

    const hasChanged =
      before?.currentBlock !== this.#status?.currentBlock ||
      before?.highestBlock !== this.#status?.highestBlock
    if (hasChanged) {
      for (const changed of this.#watchers) changed(this.#status)
    }
    return this.#status
  }

  /**
   * Subscribes to changes of the sync status. If the head is not current, the subscriber is called at once.
   */
  readonly watch: WatchSyncStatus = (changed) => {
    const status = this.syncStatus()
    if (status !== undefined) changed(status)

    this.#watchers.add(changed)
    return () => {
      this.#watchers.delete(changed)
    }
  }

  #whyDraining(): string | undefined {
    return this.#isDraining
      ? 'this gateway is draining: it will exit after serving its pending requests'
      : undefined
  }

  /** Returns why neither a replica nor a node can serve reads at the head, or undefined if one can. */
  #whyUnableToServe(): string | undefined {
    const { head, links, standIn, pins, conditions } = this.#deps
    const isOnReplica = head.isReady() // also reads the newest head
    const served = head.served()
    const identity = links.identity()

    if (served === undefined)
      return 'there is no head to serve yet: the cluster is starting, or its masters are waiting for the node to sync'
    if (served.head.number === 0 && identity !== undefined && publicBlockTimeMs(identity) !== undefined)
      return 'the head is the genesis block of a public chain: the node has not synced yet'

    // Check whether a replica can serve the head. That takes a read lease, unless the gateway has taken the
    // head from its own replicas (`isOwn`), as `--consistency session` allows.
    if (isOnReplica) return undefined
    if (conditions.has('gateway/no-lease') && !('isOwn' in served))
      return `this gateway has no read lease from the coordinator of its group: it serves only blocks up to finalized block ${served.finalized.number}, by number or hash`

    // Without a replica, the gateway is ready only while a node can serve reads at the served head.
    const noReplica = `no replica that this gateway can reach has the served head, block ${served.head.number}`
    if (!standIn.isAvailable()) return `${noReplica}, and no node can serve reads instead`
    if ((standIn.leftForMs(served) ?? 0) >= REORG_MS_MAX)
      return `${noReplica}, and the nodes have left that block`

    const blocks = pins.highest() - served.head.number
    return blocks > STAND_IN_LAG_BLOCKS_MAX
      ? `${noReplica}, and the nodes are ${blocks} blocks ahead, so they will not keep its state`
      : undefined
  }

  /**
   * Returns a reason if another replica is ready with the full state and its history, but the one in this process is
   * not. A rollout must then wait. Without such a replica, failing would only leave callers without any gateway.
   */
  #whyReplicaLags(): string | undefined {
    const complete = this.#responsive('replica').filter((link) => {
      const status = link.lastStatus()?.status
      const isCopying =
        status?.kind === 'status' && status.syncProgress?.some(({ what }) => what === 'history')
      return status?.phase === 'ready' && hasFullState(link) && !isCopying
    })
    if (complete.length === 0 || complete.some(({ isLocal }) => isLocal)) return undefined
    return 'the replica in this process is not ready with the full state and its history, but another is'
  }

  /** Returns how the served head exceeds a maximum lag, or undefined if it does not. */
  #whyTooOld(maxLag: MaxLag | undefined): string | undefined {
    const { head, pins, clock } = this.#deps
    const served = head.served()?.head.number
    if (maxLag === undefined || served === undefined) return undefined
    const { lagBlocks, lagSeconds } = maxLag

    const blocks = pins.highest() - served
    if (blocks > lagBlocks)
      return `the served head is ${blocks} behind the node's block ${served + blocks}, and max-lag is ${lagBlocks}`

    if (lagSeconds === Infinity) return undefined
    if (this.#timestamp === undefined) return "the served head's timestamp is not known yet"
    const seconds = Math.floor(clock.wallMs() / 1_000) - this.#timestamp
    return seconds > lagSeconds
      ? `the served head is ${seconds}s old, and max-lag is ${lagSeconds}s`
      : undefined
  }

  /**
   * Returns true if the served head is behind the nodes. Every block takes a moment to reach the replicas, so lag is
   * judged by how long blocks have been waiting.
   */
  #isLagging(served: number, highest: number): boolean {
    const nowMs = this.#deps.clock.nowMs()
    this.#updateUnserved(served, highest, nowMs)
    if (highest - served > (this.#maxLag?.lagBlocks ?? Infinity)) return true

    return this.#unserved.some(({ number, atMs }) => {
      const waitMsMax = number - served >= LAG_BLOCKS.count ? LAG_BLOCKS.waitMs : LAG_MS_MAX
      return nowMs - atMs >= waitMsMax
    })
  }

  /** Drops the blocks that were served or reorged out from `#unserved`, and adds the highest block if it is new. */
  #updateUnserved(served: number, highest: number, nowMs: number): void {
    const unserved = this.#unserved.filter(({ number }) => number > served && number <= highest)
    this.#unserved = unserved

    const last = unserved.at(-1)
    if (highest <= (last?.number ?? served)) return

    if (last !== undefined && (unserved.length === SIGHTINGS_MAX || nowMs - last.atMs < SIGHTING_MERGE_MS)) {
      unserved[unserved.length - 1] = { number: highest, atMs: last.atMs }
    } else {
      unserved.push({ number: highest, atMs: nowMs })
    }
  }

  /**
   * Returns true if the served head has stopped: all replicas that have it report it as stale, none has had
   * it for `UNHELD_MS_MAX`, or all nodes are syncing. If a working node has the same head, it returns false
   * however old that head is, because the chain is merely idle.
   */
  #hasStopped(served: number): boolean {
    const statusesOf = (role: 'replica' | 'master') =>
      this.#responsive(role).flatMap((link) => link.lastStatus()?.status ?? [])
    const areAllIn = (code: ConditionCode, statuses: ReturnType<typeof statusesOf>): boolean =>
      statuses.length > 0 && statuses.every(({ conditions }) => conditions?.includes(code))
    const holders = statusesOf('replica').filter(
      ({ head }) => head !== undefined && head.head.number >= served,
    )

    // Track for how long no replica has had this head. Only replicas report a head as too old (`head/stale`),
    // so without them this time decides instead.
    const nowMs = this.#deps.clock.nowMs()
    if (holders.length > 0) this.#unheld = undefined
    else if (this.#unheld?.number !== served) this.#unheld = { number: served, sinceMs: nowMs }

    const isQuiet = statusesOf('master').some(
      (status) =>
        status.kind === 'masterStatus' &&
        status.client.state === 'connected' &&
        status.client.number === served &&
        !status.conditions?.includes('master/client-syncing'),
    )
    if (isQuiet) this.#quiet = { number: served, atMs: nowMs }

    // After an idle period, allow the next block the usual time to be served, although the served head is
    // old.
    const isResuming =
      this.#unserved.length > 0 && this.#quiet?.number === served && nowMs - this.#quiet.atMs < LAG_MS_MAX
    if (isQuiet || isResuming) return false

    return (
      nowMs - (this.#unheld?.sinceMs ?? nowMs) >= UNHELD_MS_MAX ||
      areAllIn('head/stale', holders) ||
      areAllIn('master/client-syncing', statusesOf('master'))
    )
  }

  /**
   * Updates the condition for members that share an id. A replica has a link for each RPC thread, and only
   * the one to its main address (`group`) counts.
   */
  #reportDuplicateIds(): void {
    const members = [...this.#responsive('replica'), ...this.#responsive('master')]
    const byName = Map.groupBy(
      members.filter(({ address, group }) => address === group),
      ({ member }) => `${member.role} ${member.cluster}/${member.generation} ${member.name}`,
    )
    const same = [...byName.values()].find((links) => links.length > 1)

    this.#deps.conditions.set(
      'gateway/duplicate-id',
      same !== undefined,
      same && { id: same[0]?.member.name, addresses: same.map(({ address }) => address).join(', ') },
    )
  }

  #responsive(role: 'replica' | 'master'): Link[] {
    return this.#deps.links.all(role).filter(({ group }) => this.#deps.times.isResponsive(group))
  }

  async #readTimestamp(): Promise<void> {
    const served = this.#deps.head.served()
    if (served === undefined) return

    this.#isReadingTimestamp = true
    this.#timestamp = (await this.#deps.pins.timestampOf(served)) ?? this.#timestamp
    this.#isReadingTimestamp = false
  }
}
