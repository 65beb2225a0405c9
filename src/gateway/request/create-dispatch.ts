/**
 * Assembles the dispatcher, which serves the calls of a JSON-RPC request (`dispatcher.ts`), with the response
 * cache. In a gateway group, it adds a second dispatcher for times without a read lease. That one reads only
 * finalized blocks, at the head of the gateway's own replicas (`finalized-reads.ts`). The gateway behind a replica's
 * own port uses it while that replica is not ready.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { ResponseCache } from '#gateway/cache/cache.ts'
import type { Environment, GatewaySettings } from '#gateway/deps.ts'
import { NodeHead } from '#gateway/forward/node-head.ts'
import type { GroupView, Head } from '#gateway/head/head.ts'
import type { Members } from '#gateway/members.ts'
import type { Reads } from '#gateway/reads.ts'
import { dispatchToSole } from './sole-dispatcher.ts'
import type { BatchDeps } from './batch-execution.ts'
import { createDispatcher, type Dispatcher } from './dispatcher.ts'
import { withFinalizedReads } from './finalized-reads.ts'

const NO_METHODS: readonly string[] = []

interface Deps
  extends Environment,
    Pick<BatchDeps, 'filters' | 'transactions' | 'devNodeOverride' | 'findings' | 'syncStatus'> {
  readonly members: Members
  readonly head: Head
  readonly group: GroupView | undefined
  readonly reads: Reads
}

export function createDispatch(options: GatewaySettings, deps: Deps): Dispatcher {
  const { head, group, filters, transactions, devNodeOverride, findings, syncStatus, methodLists, clock } =
    deps
  const { links, masters, settings } = deps.members
  const { served, local, responses } = deps.reads

  const preferNode = () => methodLists?.().preferNode ?? NO_METHODS
  const common = {
    options,
    links,
    filters,
    transactions,
    devNodeOverride,
    findings,
    syncStatus,
    preferNode,
    clock,
  }

  const leased = createDispatcher({
    ...common,
    sources: served.sources,
    openHold: served.openHold,
    cache: new ResponseCache(responses, { router: served.router, head }),
    nodeHead: new NodeHead({ masters, head, clock }),
  })
  const withoutLease = createDispatcher({
    ...common,
    sources: local.sources,
    openHold: local.openHold,
    cache: undefined,
    nodeHead: undefined,
  })
  const dispatchers = {
    head,
    leased,
    local: withoutLease,
    batchCallsMax: () => settings().batchRequestLimit,
    clock,
  }

  if (deps.sole !== undefined) return dispatchToSole(deps.sole, dispatchers)
  if (group === undefined) return leased

  /** Returns the newest block that may be read without a lease, if there is one. */
  const finalized = (): BlockRef | undefined => {
    // A dev node such as anvil can change or revert any block, so none is final.
    if (devNodeOverride.isActive()) return undefined

    // Use the older of the group's finalized block and that of this gateway's replicas. The group's head may
    // have come from a node, and the replicas may not have reached its finalized block yet.
    const ofGroup = group.lastKnown()?.finalized
    const ofReplicas = head.local.served()?.finalized
    if (ofReplicas && ofGroup && ofReplicas.number < ofGroup.number) return ofReplicas
    return ofGroup
  }

  return withFinalizedReads({ ...dispatchers, finalized })
}
