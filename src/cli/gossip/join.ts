/** Joins this process to the gossip network if `--join` or `--gossip-listen` is set. */
import { resolve } from 'node:path'
import type { Runtime } from '#cli/shared/runtime.ts'
import { requireSecretUnlessLocal } from '#net/listen.ts'
import { Fault, messageOf } from '#lib/fault.ts'
import { parseSocketAddress } from '#io/node/net/transport.ts'
import { isLocal } from '#io/net/transport.ts'
import { hostOf } from '#gossip/membership/discovery.ts'
import { type Member, type MemberSettings, startMember } from '#gossip/member.ts'
import type { GossipOptions } from '#gossip/options.ts'
import type { MemberRecord } from '#gossip/codec/facts.ts'
import { type MemberCache, openMemberCache } from './member-cache.ts'

const CACHED_PEERS_MAX = 8
const ANY_HOST = /^(0\.0\.0\.0|\[::\]|::)(?=:\d+$)/

export interface Join {
  /** Starts the gossip member with the given member record. @throws the same Faults as `startMember` */
  (record: MemberRecord, healthReport?: MemberSettings['healthReport']): Promise<Member>
  readonly cache: MemberCache
}

/**
 * Validates the gossip options and returns a function that joins the network.
 *
 * @returns undefined if neither `--join` nor `--gossip-listen` is set
 * @throws Fault options/gossip, handshake/secret-required
 */
export function prepareJoin(
  { join: contacts, gossipListen, dataPath }: GossipOptions & { readonly dataPath?: string },
  runtime: Runtime,
): Join | undefined {
  if (gossipListen === undefined && contacts.length === 0) return undefined
  const listen = absolute(gossipListen ?? '127.0.0.1:0')
  checkGossipAddress(listen, '--gossip-listen')
  for (const contact of contacts) checkGossipAddress(contact, '--join')
  const remote = contacts.find((contact) => !isLocal(contact))
  if (remote !== undefined && isLocal(listen))
    throw new Fault(
      'options/gossip',
      `the member at ${remote} would be unable to reach this process: add --gossip-listen HOST:PORT with an address of this machine`,
    )
  requireSecretUnlessLocal(listen, runtime.secret, 'gossip')
  const cache = openMemberCache(dataPath, runtime)
  const join = async (
    ownRecord: MemberRecord,
    healthReport?: MemberSettings['healthReport'],
  ): Promise<Member> => {
    const link = ownRecord.link && advertisedAddress(ownRecord.link, listen)
    if (link !== undefined && isLocal(link) && !isLocal(listen))
      runtime.log.warn(
        'advertised address is unreachable from other machines: set --link or --listen to an address of this machine',
        { link },
      )
    const { cluster, peers } = cache.previous
    const record = { cluster, ...ownRecord, link }
    const member = await startMember(
      { listen, contacts, secret: runtime.secret, record, healthReport },
      runtime,
      runtime.scope,
    )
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
 * Converts a listen address of this process into one that other processes can dial. A socket path becomes
 * absolute, and a wildcard host is replaced by the host of `gossipAddress`.
 */
export function advertisedAddress(address: string, gossipAddress: string): string {
  return absolute(address).replace(ANY_HOST, hostOf(gossipAddress))
}

function absolute(address: string): string {
  return address.replace(/(?<=^unix:).+/, (path) => resolve(path))
}

/**
 * Verifies that `address`, the value of `flag`, is one that other members can dial.
 *
 * @throws Fault options/gossip for a URL, a wildcard host or a malformed address
 */
export function checkGossipAddress(address: string, flag: string): void {
  if (/^\w+:\/\//.test(address) || ANY_HOST.test(address))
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
