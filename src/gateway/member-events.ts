/**
 * Passes whatever the members report to the parts of the gateway that need it. Above all, that is the
 * *status* with its head that each member sends on every change and as a heartbeat.
 */
import type { Clock } from '#base/io/clock.ts'
import type { Link, Status } from '#cluster/link/client.ts'
import type { Responses } from './cache/responses.ts'
import type { DevNodeOverride } from './forward/dev-node-override.ts'
import type { FeedInput } from './head/feed-view.ts'
import type { Head } from './head/head.ts'
import type { Members } from './members.ts'
import { feedOf } from './routing/links.ts'
import { hasFullState, statusDueMs } from './routing/members.ts'
import type { StatusPace } from './routing/status-pace.ts'
import type { Findings } from './self-check/findings.ts'
import type { Pending } from './subscriptions/pending.ts'

interface Deps {
  readonly head: Head
  readonly statuses: StatusPace
  readonly responses: Responses
  readonly devNodeOverride: DevNodeOverride
  readonly findings: Findings | undefined
  readonly pending: Pending
  readonly clock: Clock
}

/**
 * Connects to the members, and passes their events to the parts of the gateway. Call it once, when all parts
 * exist.
 */
export function followMembers(members: Members, deps: Deps): void {
  const { links, masters, standIn, coverage, endpointSettings, times, publicCondition } = members
  const { head, statuses, responses, devNodeOverride, findings, pending } = deps

  links.connect({
    onWaiting: (waitedMs) => statuses.speedUp(waitedMs),

    onStatus(link, status) {
      statuses.onStatus(link)
      coverage.check()
      masters.refresh()
      standIn.onStatus(link, status)
      devNodeOverride.onStatus(link, status)
      endpointSettings.onStatus(link, status)

      const isFromReplica = status.kind === 'status'
      times.recordMemberState(link.group, isFromReplica ? status.phase : status.client.state)
      if (isFromReplica) {
        if (status.phase === 'ready')
          times.recordApplied(link.member.name, status.head.head.hash, status.headAgeMs ?? 0)
        publicCondition.update(link.address, status.conditions)
      } else {
        pending.linked(link)
      }

      const input = headInputOf(link, status, deps)
      if (input === undefined) head.refresh()
      else head.take(input, feedOf(link.member))
      findings?.onMember(link)
    },

    onMove: (move, { member }) => head.takeMove(move, feedOf(member)),
    onPending: pending.receive,
    onFeedEnd: (nonce, next, { member }) => head.take({ kind: 'feedEnd', nonce, next }, feedOf(member)),

    onLost(link) {
      const { address, group, member } = link
      statuses.speedUp()
      masters.refresh()
      devNodeOverride.lost(link)
      endpointSettings.lost(link)
      pending.lost(link)

      // Clear the response cache, because the replica may return at the same head with other settings.
      if (member.role === 'replica') responses.clear()
      publicCondition.update(address, [])

      head.take({ kind: 'lost', id: address }, feedOf(member))
      findings?.onMember(link)
      const hasOtherStream = links.all(member.role).some((other) => other.group === group)
      if (!hasOtherStream) times.memberLeft(group)
    },
  })
}

/**
 * Converts a member's status into an input of the state machine that chooses the served head. Returns
 * undefined for a master that has just started and has not decided any head yet.
 */
function headInputOf(link: Link, status: Status, { findings, clock }: Deps): FeedInput | undefined {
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
    routable: status.phase === 'ready' && !findings?.excludes(link),
    isStale: status.conditions?.includes('feed/stale'),
    isAheadOfFeed: status.conditions?.includes('feed/truncated'),
    rollbacks: status.kind === 'status' ? status.rollbacks : undefined,
    timeoutMs: statusDueMs(link) - clock.nowMs(),
  }
}
