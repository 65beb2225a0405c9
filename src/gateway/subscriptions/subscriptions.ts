/**
 * Assembles the sources of a gateway's events, which subscriptions and filters share: the chain and the
 * nodes' pools.
 */
import type { MemoryBudget } from '#base/io/memory-budget.ts'
import { type DecidedHead, isNodeHead } from '#ethereum/chain/block/decided-head.ts'
import type { Forwarder } from '#gateway/forward/forward.ts'
import type { InternalReader } from '#gateway/forward/internal-reads.ts'
import type { MasterSelector } from '#gateway/forward/master-selector.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import type { Coverage } from '#gateway/routing/coverage.ts'
import type { Links } from '#gateway/routing/links.ts'
import { clientOf } from '#gateway/routing/members.ts'
import type { StatusTimestamps } from '#gateway/status/status-timestamps.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Meter } from '#base/io/meter.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { Link } from '#cluster/link/client.ts'
import type { ForwardLists } from '#ethereum/rpc/pass-through/table.ts'
import { createChainEvents } from '#ethereum/rpc/subscriptions/chain-events.ts'
import { createEventMetrics } from '#ethereum/rpc/subscriptions/metrics.ts'
import { createClientSubscriptions } from './client-subscriptions.ts'
import { createPendingTransactionFetcher } from './full-transactions.ts'
import { createPendingEvents } from './pending-events.ts'
import { createPending } from './pending.ts'

/** A worker may read a head from shared memory before its own links have delivered the blocks that lead to it. */
const MOVE_DELAY_MS = 20

interface Deps {
  readonly options: ForwardLists & { readonly requestTimeMaxMs: number }
  readonly links: Links
  readonly masters: MasterSelector
  readonly coverage: Coverage
  readonly times: StatusTimestamps
  readonly reader: InternalReader
  readonly forward: Forwarder
  readonly budget?: MemoryBudget
  readonly clock: Clock
  readonly log: Logger
  readonly meter: Meter
  readonly metrics: GatewayMetrics
}

export type Subscriptions = ReturnType<typeof startSubscriptions>

/** Starts the event sources. Call the result's `headMoved` with each new served head. */
export function startSubscriptions(deps: Deps, scope: Scope) {
  const { options, links, masters, coverage, forward, times, budget, clock, log, metrics } = deps

  // Blocks are read once on behalf of all subscribers. During an *outage*, a block that cannot be read may still
  // exist: no member is serving, or one has stopped serving within the time after which an unused filter expires.
  const request = deps.reader.requester({ timeMaxMs: options.requestTimeMaxMs, isShared: true }, clock)
  const hasOutage = (): boolean =>
    times.hasOutage(
      [...links.members('replica'), ...links.members('master')],
      gatewayLimits.filterTimeoutMs.value,
    )
  const eventMetrics = createEventMetrics(deps.meter)
  let served: DecidedHead | undefined
  const isStateSuspect = (): boolean => served !== undefined && coverage.isSuspect(served)
  const events = createChainEvents(
    {
      request,
      hasOutage,
      isStateSuspect,
      moveDelayMs: MOVE_DELAY_MS,
      budget,
      clock,
      log,
      metrics: eventMetrics,
    },
    scope,
  )

  const pending = createPending({ budget, clock, metrics })
  const pendingObjects = createPendingTransactionFetcher({ masters, clock })

  // The feed does not list the blocks that lead to a node head, so take them from the masters' reports.
  const onMasterStatus = (master: Link): void => {
    if (isNodeHead(served)) events.addChain(clientOf(master)?.chain?.blocks ?? [])
  }

  return {
    events,
    hasOutage,
    pending,
    pendingObjects,
    /** The event sources that a WebSocket session subscribes to. */
    sockets: {
      events,
      pending: createPendingEvents({ pending, objects: pendingObjects, budget, clock, metrics }),
      /** Subscriptions that Drover does not serve itself, and relays from a node. */
      clientSubscriptions: createClientSubscriptions({
        masters,
        forward,
        coverage,
        forwardLists: options,
        budget,
        clock,
      }),
      metrics: eventMetrics,
    },
    headMoved(decided: DecidedHead): void {
      served = decided
      masters.alive().forEach(onMasterStatus)
      events.served(decided)
    },
    onMasterStatus,
  }
}
