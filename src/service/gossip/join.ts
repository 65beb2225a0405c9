/**
 * Joins this process to the gossip network, through its *contacts*: the addresses of known members in
 * `--join`. Every process of the cluster takes part in gossip, so any of them can be a contact.
 */
import { lookup } from 'node:dns/promises'
import { isIP } from 'node:net'
import { type AddressOptions, isWildcard, withHost } from '#service/runtime/ports/addresses.ts'
import type { ProcessPort } from '#service/runtime/ports/port.ts'
import type { Runtime } from '#service/runtime/runtime.ts'
import { REPORTING_ROLES, type ReportPart } from '#cluster/status/reports/member-report.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import type { Resolve } from '#base/io/node/net/resolver.ts'
import { parseSocketAddress } from '#base/io/node/net/transport.ts'
import { isLocal } from '#base/io/net/transport.ts'
import { type Member, type MemberSettings, startMember } from '#cluster/gossip/member.ts'
import { isGone } from '#cluster/gossip/membership/health.ts'
import type { GossipOptions } from '#cluster/gossip/options.ts'
import type { MemberRecord } from '#cluster/gossip/codec/facts.ts'
import { type MemberCache, openMemberCache } from './member-cache.ts'

/** The number of live members whose addresses are cached, to rejoin through them after a restart. */
const CACHED_PEERS_MAX = 8
/** The most contacts that one DNS name in `--join` can expand to. */
const ADDRESSES_PER_NAME_MAX = 64

/** The function with which a process joins gossip, together with what it cached in its previous run. */
export interface Join {
  /** Starts the gossip member at the process's port. @throws the same Faults as `startMember` */
  (port: ProcessPort, record: MemberRecord, healthReport?: MemberSettings['healthReport']): Promise<Member>
  readonly cache: MemberCache
}

interface JoinOptions extends GossipOptions, AddressOptions {
  readonly dataPath?: string
}

/**
 * Validates the gossip options and returns a function that joins the network.
 *
 * @throws Fault options/gossip
 */
export function prepareJoin(
  { join: contacts, listen, advertise, dataPath }: JoinOptions,
  runtime: Runtime,
): Join {
  for (const contact of contacts) checkGossipAddress(contact, '--join')
  const remote = contacts.find((contact) => !isLocal(contact))
  if (remote !== undefined && isLocal(listen) && advertise === undefined)
    throw new Fault(
      'options/gossip',
      `the member at ${remote} would be unable to reach this process at ${listen}: set --listen to 0.0.0.0:PORT, or to an address of this machine`,
    )

  const cache = openMemberCache(dataPath, runtime)

  const join = async (
    port: ProcessPort,
    ownRecord: MemberRecord,
    healthReport?: MemberSettings['healthReport'],
  ): Promise<Member> => {
    const { cluster, peers } = cache.previous
    const record = { cluster, ...ownRecord }
    const member = await startMember(
      { listen: port, contacts, expandContact, secret: runtime.secret, record, healthReport },
      runtime,
      runtime.scope,
    )
    port.reportParts.push(() => describeGossip(member))

    // Record the members that the previous run knew as lost, so that gossip dials them too. Keep the cached
    // addresses current for the next run.
    const { membership } = member
    for (const peer of peers ?? []) membership.noteLost(peer)
    member.watch(() => {
      const alive = membership.others('alive').slice(0, CACHED_PEERS_MAX)
      if (alive.length > 0)
        cache.update({ cluster: membership.cluster, peers: alive.map(({ owner }) => owner) })
    })

    return member
  }

  return Object.assign(join, { cache })
}

/**
 * Returns gossip's part of the process's status report: its conditions, and the members that can be asked for
 * their own reports.
 */
function describeGossip(member: Member): ReturnType<ReportPart> {
  return {
    conditions: member.conditions(),
    members: member.membership.members().flatMap((known, _, all) => {
      const { name, role: gossipRole } = known.record
      const reportedRole = gossipRole === 'feed host' ? 'feed' : gossipRole
      const role = REPORTING_ROLES.find((each) => each === reportedRole)
      if (role === undefined) return []
      return { name, role, address: known.owner, hasLeft: isGone(known, all) }
    }),
  }
}

/**
 * Expands a contact whose DNS name has several addresses to one contact for each, preferring IPv4. Any other contact is
 * returned unchanged, and is resolved when it is dialled.
 */
export async function expandContact(
  contact: string,
  resolve: Resolve = (host) => lookup(host, { all: true }),
): Promise<readonly string[]> {
  const { host } = parseSocketAddress(contact)
  if (host === undefined || isIP(host) !== 0) return [contact]

  // Ignore a failed lookup, because dialling the name reports the same error.
  const found = await resolve(host).catch(() => [])
  const ipv4 = found.filter(({ family }) => family === 4)
  const addresses = new Set((ipv4.length > 0 ? ipv4 : found).map(({ address }) => withHost(contact, address)))
  return addresses.size > 1 ? [...addresses].slice(0, ADDRESSES_PER_NAME_MAX) : [contact]
}

/**
 * Verifies that `address`, the value of `flag`, is one that other members can dial.
 *
 * @throws Fault options/gossip for a URL, a wildcard host or a malformed address
 */
export function checkGossipAddress(address: string, flag: string): void {
  if (/^\w+:\/\//.test(address) || isWildcard(address))
    throw new Fault(
      'options/gossip',
      `${flag}: members cannot dial ${address}. Use HOST:PORT with the address of a specific machine, or unix:PATH`,
    )

  try {
    parseSocketAddress(address)
  } catch (cause) {
    throw new Fault('options/gossip', `${flag}: ${messageOf(cause)}`, {}, { cause })
  }
}
