/** Assembles the dispatcher (`dispatcher.ts`) with the response cache and, in a gateway group, the reads without a lease. */
import { ResponseCache } from '#gateway/cache/cache.ts'
import type { Environment, GatewaySettings } from '#gateway/deps.ts'
import { NodeHead } from '#gateway/forward/node-head.ts'
import type { GatewayGroup } from '#gateway/group/gateway-group.ts'
import type { Head } from '#gateway/head/head.ts'
import type { Members } from '#gateway/members.ts'
import type { Reads } from '#gateway/reads.ts'
import type { BatchDeps } from './batch-execution.ts'
import { createDispatcher, type Dispatcher } from './dispatcher.ts'
import { withFinalizedReads } from './finalized-reads.ts'

const NO_METHODS: readonly string[] = []

interface Deps
  extends Environment,
    Pick<BatchDeps, 'filters' | 'transactions' | 'devNodeOverride' | 'syncStatus'> {
  readonly members: Members
  readonly head: Head
  readonly group: GatewayGroup | undefined
  readonly reads: Reads
}

export function createDispatch(options: GatewaySettings, deps: Deps): Dispatcher {
  const { head, group, devNodeOverride, methodLists, clock } = deps
  const { links, masters, settings } = deps.members
  const { served, local, responses } = deps.reads
  const preferNode = () => methodLists?.().preferNode ?? NO_METHODS
  const dispatcherOf = ({ sources, openHold }: typeof served, cache?: ResponseCache, nodeHead?: NodeHead) =>
    createDispatcher({ ...deps, sources, openHold, cache, nodeHead, links, preferNode, options })
  const leased = dispatcherOf(
    served,
    new ResponseCache(responses, { router: served.router, head }),
    new NodeHead({ masters, head, clock }),
  )
  if (group === undefined) return leased
  return withFinalizedReads({
    head,
    finalized() {
      const leased = group.lastKnown()?.finalized
      const own = head.local.served()?.finalized
      // A dev node can change or revert any block, and replicas may be behind a node head.
      return devNodeOverride.isActive()
        ? undefined
        : own && leased && own.number < leased.number
          ? own
          : leased
    },
    batchCallsMax: () => settings().batchRequestLimit,
    leased,
    local: dispatcherOf(local),
    clock,
  })
}
