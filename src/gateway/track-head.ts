/**
 * Connects a thread's view of the head to that thread's links. The main thread and each worker have one such view,
 * and each controls how often the members send it the statuses from which the view is derived.
 */
import type { Clock } from '#base/io/clock.ts'
import type { Link, Status } from '#cluster/link/client.ts'
import { isNodeHead } from '#ethereum/chain/block/decided-head.ts'
import type { MasterSelector } from './forward/master-selector.ts'
import { nodeReports } from './forward/node-reports.ts'
import type { HeadDeps } from './head/chosen-head.ts'
import type { FeedInput } from './head/feed-view.ts'
import type { HeadTracker } from './head/head.ts'
import { feedOf, type Links, type LinksEvents } from './routing/links.ts'
import { hasFullState, isResponsive, statusDueMs } from './routing/members.ts'
import { StatusPace } from './routing/status-pace.ts'

/** A block that a node has is normally served within this time. */
const HEALTHY_LAG_MS_MAX = 500

interface Deps {
  /** Returns the view, which is created from the result of `trackHead`. */
  readonly head: () => HeadTracker
  readonly links: Links
  readonly masters: MasterSelector
  /** Returns true if a replica must get no requests from callers. */
  readonly excludes: (link: Link) => boolean
  readonly usesGossip: boolean
  readonly clock: Clock
}

export interface HeadTracking extends Pick<HeadDeps, 'nodes' | 'requestFeedEnd'> {
  readonly statuses: StatusPace
  /** The handlers that pass the links' events to the view. */
  readonly events: Required<Pick<LinksEvents, 'onStatus' | 'onFeedEnd' | 'onLost' | 'onWaiting'>>
}

export function trackHead(deps: Deps): HeadTracking {
  const { head, links, masters, clock } = deps

  const isReplicaHealthy = (link: Link): boolean =>
    link.lastStatus()?.status.phase === 'ready' && isResponsive(link, clock)
  const statuses = new StatusPace({
    clock,
    links: () => [...links.all('replica'), ...links.all('master')],
    isHealthy: () =>
      head().isReady() &&
      !isNodeHead(head().served()) &&
      head().lagMs() < HEALTHY_LAG_MS_MAX &&
      masters.refresh().every(({ state }) => state === 'ready') &&
      links.all('replica').every(isReplicaHealthy),
    // Once a replica has been asked for faster statuses, tell the head that its next one is due earlier.
    onFast(link) {
      if (link.member.role === 'replica' && link.lastStatus())
        head().take({ kind: 'due', id: link.address, dueMs: statusDueMs(link) }, feedOf(link.member))
    },
  })

  return {
    statuses,
    nodes: (feed) => nodeReports(deps, feed),
    requestFeedEnd(address, nonce) {
      links.get(address)?.requestFeedEnd(nonce)
      // The head has asked the replica where the feed ends, and waits for its status, so speed up the
      // statuses. Do so in a microtask, because `onFast` would otherwise re-enter the head's state machine in
      // the middle of a step.
      void Promise.resolve().then(() => statuses.speedUp())
    },
    events: {
      onWaiting: (waitedMs) => statuses.speedUp(waitedMs),
      onStatus(link, status) {
        statuses.onStatus(link)
        const input = headInputOf(link, status, deps)
        if (input === undefined) head().refresh()
        else head().take(input, feedOf(link.member))
      },
      onFeedEnd: (nonce, next, { member }) => head().take({ kind: 'feedEnd', nonce, next }, feedOf(member)),
      onLost({ address, member }) {
        statuses.speedUp()
        head().take({ kind: 'lost', id: address }, feedOf(member))
      },
    },
  }
}

/**
 * Converts a member's status into an input of the state machine that chooses the served head. Returns
 * undefined for a master that has just started and has not decided any head yet.
 */
function headInputOf(link: Link, status: Status, { excludes, clock }: Deps): FeedInput | undefined {
  const { address, group, member } = link
  if (status.head === undefined) return undefined

  return {
    kind: 'status',
    id: address,
    group,
    role: member.role,
    holds: member.holds,
    hasFullState: member.role === 'replica' && hasFullState(link),
    applied: status.applied,
    passed: status.passed,
    head: status.head,
    routable: status.phase === 'ready' && !excludes(link),
    isStale: status.conditions?.includes('feed/stale'),
    isAheadOfFeed: status.conditions?.includes('feed/truncated'),
    rollbacks: status.kind === 'status' ? status.rollbacks : undefined,
    timeoutMs: statusDueMs(link) - clock.nowMs(),
  }
}
