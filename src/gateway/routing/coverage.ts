/**
 * Detects what the gateway's members cannot serve however long a caller waits. Either there is no master, or
 * no replica stores a *part* of the chain: the `state`, or the `index` of transactions, receipts and logs.
 * The calls that need it get a final error that names the option to set, and the gateway reports a condition.
 *
 * Members that are discovered by gossip can join at any time, so with gossip the errors stay retryable.
 *
 * It also detects when the replicas' state is *suspect*, because the masters of their feed disagree about a
 * block (decision 103). Replicas must not serve state then. Every member that has read the feed that far
 * reports the disagreement, and the last status of a member still counts while it is down.
 */
import { covers } from '#ethereum/chain/part.ts'
import type { Clock } from '#base/io/clock.ts'
import { CODE, type RpcError } from '#ethereum/rpc/server/errors.ts'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
import type { GatewayConditions } from '#gateway/metrics.ts'
import { feedOf, type Links } from './links.ts'
import { type FeedHead, fetchesState, hasFullState } from './members.ts'
import { partToCheck } from './requirements.ts'

const CHECK_INTERVAL_MS = 1_000
/** The time that gossip gets to discover the members after a start. */
const DISCOVERY_MS = 10_000
const MASTER_DOWN = retryError('no_master')
const NO_MASTERS: RpcError = {
  code: CODE.server,
  message: 'this request needs a node, and the gateway has no masters: start it with --masters',
}

export class Coverage {
  readonly #deps: CoverageDeps
  #missingPart: 'state' | 'index' | undefined
  #hadFullState = false
  #nextCheckMs: number
  #suspectFeeds: readonly string[] = []

  constructor(deps: CoverageDeps) {
    this.#deps = deps
    this.#nextCheckMs = deps.clock.nowMs() + (deps.usesGossip ? DISCOVERY_MS : 0)
  }

  /** Updates the conditions. Call it whenever a member sends its status. */
  check(): void {
    const { links, clock, conditions } = this.#deps
    this.#suspectFeeds = (['replica', 'master'] as const)
      .flatMap((role) => [...links.all(role), ...links.lost(role)])
      .filter((link) => link.lastStatus()?.status.conditions?.includes('feed/masters-differ'))
      .map(({ member }) => feedOf(member))

    const nowMs = clock.nowMs()
    if (nowMs < this.#nextCheckMs) return
    this.#nextCheckMs = nowMs + CHECK_INTERVAL_MS

    this.#checkParts()
    this.#checkFullState()
    conditions.set('gateway/no-masters', links.members('master').length === 0)
  }

  /** Looks for a part of the chain that no replica stores. A replica that has never connected counts as storing all. */
  #checkParts(): void {
    const { links, conditions, usesGossip } = this.#deps
    const stored = links.members('replica').map((address) => links.memberAt(address)?.holds ?? 'all')
    const part = (['state', 'index'] as const).find(
      (needed) => stored.length > 0 && !stored.some((own) => covers(own, needed)),
    )

    this.#missingPart = usesGossip ? undefined : part
    conditions.set('gateway/part-missing', part !== undefined, { part })
  }

  /**
   * Reports a condition if no complete replica is ready, and a ready one has to fetch state on demand. It
   * does so only once a complete replica has been seen, because a cluster's first state sync may take days.
   */
  #checkFullState(): void {
    const { links, conditions } = this.#deps
    const ready = links.all('replica').filter((link) => link.lastStatus()?.status.phase === 'ready')
    const hasComplete = ready.some(hasFullState)

    this.#hadFullState ||= hasComplete
    conditions.set('gateway/no-full-state', this.#hadFullState && !hasComplete && ready.some(fetchesState))
  }

  /**
   * Returns true if the replicas' state at this head may be wrong. If the head names no feed, any suspect
   * feed counts.
   */
  isSuspect({ feed }: FeedHead): boolean {
    return feed === undefined ? this.#suspectFeeds.length > 0 : this.#suspectFeeds.includes(feed)
  }

  /** True if no replica stores some part of the chain, so that `partError` rejects some methods. */
  get lacksPart(): boolean {
    return this.#missingPart !== undefined
  }

  /** Returns the error for a method that reads a part of the chain which no replica stores. */
  partError(method: string): RpcError | undefined {
    const part = this.#missingPart
    if (part === undefined || part !== partToCheck({ method })) return undefined
    const message = `${method} needs a replica with --serve ${part} or --serve all, and the gateway has none`
    return { code: CODE.server, message }
  }

  /** Returns false if no master can connect without a change of the configuration. */
  expectsMaster(): boolean {
    return this.#deps.usesGossip || this.#deps.links.members('master').length > 0
  }

  /** Returns the error for a call that needs a node and has reached none. */
  masterError(): RpcError {
    return this.expectsMaster() ? MASTER_DOWN : NO_MASTERS
  }
}

interface CoverageDeps {
  readonly links: Pick<Links, 'all' | 'lost' | 'members' | 'memberAt'>
  readonly clock: Clock
  readonly conditions: GatewayConditions
  readonly usesGossip: boolean
}
