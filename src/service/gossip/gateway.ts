/**
 * Gossip integration of a gateway: discovers replicas and masters, and publishes which methods and contracts
 * its callers use most.
 */
import type { Runtime } from '#service/runtime/runtime.ts'
import { createDirectory, type Directory, type MemberRole, type Members } from '#cluster/link/directory.ts'
import type { UsageCounts } from '#gateway/routing/usage-sampler.ts'
import type { GatewayStatus } from '#gateway/status/status.ts'
import { directoryOf } from '#cluster/gossip/membership/discovery.ts'
import { trendOf } from '#cluster/gossip/membership/trending.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Member } from '#cluster/gossip/member.ts'

const TREND_EVERY_MS = 10_000
/** How long a member that gossip has forgotten stays in the directory after its link goes down. */
const UNLINKED_SECONDS_MAX = 60

/**
 * Returns a directory, a live list of the addresses of replicas and masters, that tracks the gossip
 * membership.
 *
 * @param status returns the gateway's status, or undefined until the gateway has started
 */
export function followDirectory(member: Member, status: () => GatewayStatus | undefined): Directory {
  const { membership } = member
  let members: Members = { replica: [], master: [] }
  const directory = createDirectory(members)

  member.watch(() => {
    const found = directoryOf(membership)
    const current = new Set(membership.members().map(({ record }) => record.link))
    // The table also has the records that a newer member with the same name has superseded.
    const remembered = new Set([...membership.table.rows.values()].map(({ record }) => record.link))

    // Keep an address that gossip no longer lists while the gateway's link to it is up. A superseded member,
    // for example, may be a second live process with the same name. Once the link is down, drop a superseded
    // member's address at once, and that of a member that gossip has forgotten after `UNLINKED_SECONDS_MAX`.
    const shouldKeep = (link: string): boolean =>
      !current.has(link) && isLinked(link, status(), remembered.has(link) ? 0 : UNLINKED_SECONDS_MAX)
    const listed = (role: MemberRole): string[] => [...found[role], ...members[role].filter(shouldKeep)]

    const next = { replica: listed('replica'), master: listed('master') }
    if (JSON.stringify(next) === JSON.stringify(members)) return
    members = next
    directory.set(next)
  })

  return directory
}

/** Warns once if gossip finds another gateway. Call it in a gateway without a control store. */
export function warnOfOtherGateways(
  member: Pick<Member, 'membership' | 'watch'>,
  id: string,
  log: Logger,
): void {
  let hasWarned = false
  const check = (): void => {
    if (hasWarned) return
    const other = member.membership
      .members()
      .find(({ record, health }) => record.role === 'gateway' && record.name !== id && health === 'alive')
    if (other === undefined) return

    hasWarned = true
    log.warn(
      'gateways without a control store do not share their head, and each allows an API key its whole rate',
      {
        other: other.record.name,
        remedy:
          'give all gateways the same --control, or set control.etcd or control.members in the cluster file',
      },
    )
  }

  member.watch(check)
  check()
}

/** Returns true if the gateway's link to this address is up, or has been down for less than `secondsMax`. */
function isLinked(link: string, status: GatewayStatus | undefined, secondsMax: number): boolean {
  const isRecent = (seconds: number | null): boolean => seconds !== null && seconds < secondsMax
  const { replicas = [], masters = [] } = status ?? {}
  return [
    ...replicas.filter(({ phase, phaseSeconds }) => phase !== 'unreachable' || isRecent(phaseSeconds)),
    ...masters.filter(({ client, clientSeconds }) => client !== 'unlinked' || isRecent(clientSeconds)),
  ].some(({ address }) => address === link)
}

/**
 * Publishes the methods and contracts that the gateway's callers have requested most, through gossip every
 * ten seconds. `takeSamples` returns the sampled counts since its previous call.
 */
export function publishTrends(
  member: Member,
  takeSamples: () => UsageCounts | Promise<UsageCounts>,
  { clock, scope }: Runtime,
): void {
  scope.spawn('publish usage trends', async (signal) => {
    for (;;) {
      member.membership.setFact('trend', trendOf(await takeSamples()))
      await clock.sleep(TREND_EVERY_MS, signal)
    }
  })
}
