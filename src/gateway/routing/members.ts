/** Reads the statuses of replicas and masters: whether a member is responsive, and which blocks exist. */
import { hasBlock } from '#ethereum/chain/block/client-chain.ts'
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import { feedPositionOf } from '#gateway/head/leases/messages.ts'
import { STATUS_TIMEOUT_MS } from '#gateway/head/machine/liveness.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Link } from '#cluster/link/client.ts'
import { STATUS_INTERVAL_MS } from '#cluster/link/codec/link.ts'
import type { ClientStatus } from '#cluster/link/codec/master-status.ts'
import { lacksState } from '#cluster/link/partial-state.ts'
import { feedOf } from './links.ts'

/** Returns the last status of a master's node, or undefined for a replica. */
export function clientOf(link: Link | undefined): ClientStatus | undefined {
  const status = link?.lastStatus()?.status
  return status?.kind === 'masterStatus' ? status.client : undefined
}

/**
 * Returns true if a master's node is on a branch that the served head can never follow: one that forks below
 * the finalized block, or an invalid one beside which the feed has continued. A dev node such as anvil is
 * exempt, because its users may revert any block, and it then serves reads at its own head.
 */
export function hasForked(link: Link): boolean {
  const status = link.lastStatus()?.status
  if (status?.kind !== 'masterStatus' || link.member.isDevNode) return false
  if (status.conditions?.includes('master/reorg-too-deep')) return true

  // `decided` is the feed's head. A disproved chain is one on which the master has found an invalid block.
  const { chain, number } = status.client
  const decided = status.head?.head
  if (!chain?.isDisproved || decided === undefined) return false

  // The node's chain is invalid above `provenNumber`. Check whether the feed has another block at one of
  // those heights.
  return decided.number > chain.provenNumber && decided.number <= number && hasBlock(chain, decided) !== true
}

/**
 * Returns the highest block number of the nodes, or undefined without a master.
 *
 * A stalled master or node may have missed a reorg to a shorter branch, and a forked node is on another
 * chain. Their blocks therefore count only while no healthy node has reached the `served` block number.
 */
export function highestAtClients(members: readonly Link[], served: number, clock: Clock): number | undefined {
  const numbersOf = (links: readonly Link[]): number[] =>
    links.flatMap((link) => clientOf(link)?.number ?? [])
  const healthy = members.filter(
    (link) => clientOf(link)?.state === 'connected' && isResponsive(link, clock) && !hasForked(link),
  )

  const hasHealthyAtHead = numbersOf(healthy).some((number) => number >= served)
  const numbers = numbersOf(hasHealthyAtHead ? healthy : members)
  return numbers.length === 0 ? undefined : Math.max(...numbers)
}

/**
 * Returns the highest block number that some member has, and that can therefore be expected to be served.
 *
 * That is the highest head of the nodes and replicas, with two exceptions for numbers that may be left over
 * from before a reorg to a shorter branch. A replica's head is ignored if the feed decided it before the
 * served head. A block that masters have announced to a replica, but that it has not applied, counts only
 * while no master is connected.
 */
export function highestKnown(members: readonly Link[], served: FeedHead, clock: Clock): number {
  const atClients = highestAtClients(members, served.head.number, clock)
  const atReplicas = members.flatMap(({ lastStatus, member }) => {
    const status = lastStatus()?.status
    if (status?.kind !== 'status') return []

    // Compare positions only within one feed, because those of two feeds are unrelated.
    const isSameFeed = served.feed === undefined || served.feed === feedOf(member)
    const isOlder = isSameFeed && status.head.position < feedPositionOf(served)
    return [isOlder ? 0 : status.head.head.number, atClients ?? status.announcedNumber ?? 0]
  })
  return Math.max(atClients ?? 0, ...atReplicas)
}

/** A head with the name of its feed, which is set only in a gateway group. */
export type FeedHead = HeadContext & { readonly feed?: string }

/**
 * Returns true for an on-demand replica, and for one that is still copying the state. A replica that holds
 * only the `index` (transactions, receipts and logs) has no state to fetch.
 */
export function fetchesState({ member, lastStatus }: Link): boolean {
  const status = lastStatus()?.status
  return status?.kind === 'status' && member.holds !== 'index' && lacksState(status)
}

/** Returns true for a replica that has reported the full state. */
export function hasFullState(link: Link): boolean {
  return link.lastStatus()?.status.kind === 'status' && link.member.holds !== 'index' && !fetchesState(link)
}

/** Returns true for a replica that is connected and was ready, but whose status is overdue. */
export function isStalled(link: Link, clock: Clock): boolean {
  return link.lastStatus()?.status.phase === 'ready' && !isResponsive(link, clock)
}

/** Returns true for a member that has sent a status, and whose next one is not overdue. */
export function isResponsive(link: Link, clock: Clock): boolean {
  return clock.nowMs() <= statusDueMs(link)
}

/**
 * Returns the time from which a member's silence counts. That is its last status, or later if the gateway has
 * asked it to send statuses less often, as it does while idle.
 */
export function silentSinceMs(link: Link): number {
  return (link.lastStatus()?.atMs ?? -Infinity) + (link.extensionMs?.() ?? 0)
}

/**
 * Returns when a member stops receiving requests, unless it sends another status. It is allowed two status
 * intervals plus the network's timeout, up to a fixed maximum. The network's timeout is included because a
 * status that TCP has to retransmit is late by a round trip and 200 ms.
 *
 * The replica in this thread is never overdue. Its status is late only after a pause that the gateway has shared.
 */
export function statusDueMs(link: Link): number {
  if (link.isLocal) return Number.POSITIVE_INFINITY

  const timeoutMs = 2 * STATUS_INTERVAL_MS.fast + link.roundTrip.timeoutMs()
  return silentSinceMs(link) + Math.min(timeoutMs, STATUS_TIMEOUT_MS.max)
}

/** Returns true for a responsive, ready replica that is at most this many blocks behind a head. */
export function isWithin(blocks: number, link: Link, { head }: HeadContext, clock: Clock): boolean {
  const status = link.lastStatus()?.status
  const number = status?.phase === 'ready' ? status.head?.head.number : undefined
  return number !== undefined && number + blocks >= head.number && isResponsive(link, clock)
}
