/**
 * Detects what the gateway's members cannot serve however long a caller waits: there is no master, or no replica
 * stores a part of the chain. The calls that need it get a final error that names the option, and the gateway
 * reports a condition.
 *
 * Members that are discovered by gossip can join at any time, so with gossip the errors stay retryable.
 *
 * Replicas do not serve state either once the masters of their feed differ about a block (decision 103). Every member
 * that has read as far reports that, and the last status of a member counts while it is down.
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
    const { links, clock, conditions, usesGossip } = this.#deps
    this.#suspectFeeds = (['replica', 'master'] as const)
      .flatMap((role) => [...links.all(role), ...links.lost(role)])
      .filter((link) => link.lastStatus()?.status.conditions?.includes('feed/masters-differ'))
      .map(({ member }) => feedOf(member))
    const nowMs = clock.nowMs()
    if (nowMs < this.#nextCheckMs) return
    this.#nextCheckMs = nowMs + CHECK_INTERVAL_MS
    // A replica that has never connected may store anything.
    const held = links.members('replica').map((address) => links.memberAt(address)?.holds ?? 'all')
    const part = (['state', 'index'] as const).find(
      (needed) => held.length > 0 && !held.some((own) => covers(own, needed)),
    )
    this.#missingPart = usesGossip ? undefined : part
    conditions.set('gateway/part-missing', part !== undefined, { part })
    const ready = links.all('replica').filter((link) => link.lastStatus()?.status.phase === 'ready')
    const isHeld = ready.some(hasFullState)
    // A cluster's first state sync may take days, and is no fault.
    this.#hadFullState ||= isHeld
    conditions.set('gateway/no-full-state', this.#hadFullState && !isHeld && ready.some(fetchesState))
    conditions.set('gateway/no-masters', links.members('master').length === 0)
  }

  /** Returns true if the replicas' state at this head may be wrong. */
  isSuspect({ feed }: FeedHead): boolean {
    return feed === undefined ? this.#suspectFeeds.length > 0 : this.#suspectFeeds.includes(feed)
  }

  /** True if some methods have a `partError`. */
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

  /** Returns false if no master can come without a change of the configuration. */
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
