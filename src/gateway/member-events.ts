/**
 * Passes whatever the members report to the parts of a worker that need it. Above all, that is the
 * *status* with its head that each member sends on every change and as a heartbeat.
 */
import type { Responses } from './cache/responses.ts'
import type { DevNodeOverride } from './forward/dev-node-override.ts'
import type { Head } from './head/head.ts'
import type { Members } from './members.ts'
import { feedOf } from './routing/links.ts'
import type { Findings } from './self-check/findings.ts'
import type { Subscriptions } from './subscriptions/subscriptions.ts'
import type { HeadTracking } from './track-head.ts'

interface Deps {
  readonly head: Head
  readonly headEvents: HeadTracking['events']
  readonly responses: Responses
  readonly devNodeOverride: DevNodeOverride
  readonly findings: Findings | undefined
  readonly subscriptions: Pick<Subscriptions, 'pending' | 'onMasterStatus'>
}

/**
 * Connects to the members, and passes their events to the parts of the gateway. Call it once, when all parts
 * exist.
 */
export function followMembers(members: Members, deps: Deps): void {
  const { links, masters, standIn, coverage, endpointSettings, times, publicCondition } = members
  const { head, headEvents, responses, devNodeOverride, findings } = deps
  const { pending, onMasterStatus } = deps.subscriptions

  links.connect({
    ...headEvents,

    onStatus(link, status) {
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
        onMasterStatus(link)
      }

      headEvents.onStatus(link, status)
      findings?.onMember(link)
    },

    onMove: (move, { member }) => head.takeMove(move, feedOf(member)),
    onPending: pending.receive,

    onLost(link) {
      const { address, group, member } = link
      masters.refresh()
      devNodeOverride.lost(link)
      endpointSettings.lost(link)
      pending.lost(link)

      // Clear the response cache, because the replica may return at the same head with other settings.
      if (member.role === 'replica') responses.clear()
      publicCondition.update(address, [])

      headEvents.onLost(link)
      findings?.onMember(link)
      const hasOtherStream = links.all(member.role).some((other) => other.group === group)
      if (!hasOtherStream) times.memberLeft(group)
    },
  })
}
