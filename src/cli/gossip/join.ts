/** Makes this process a member of the overlay, if its options ask for that. */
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
import { type Notes, openNotes } from './notes.ts'

const PEERS_NOTED_MAX = 8
const ANY_HOST = /^(0\.0\.0\.0|\[::\]|::)(?=:\d+$)/

export interface Join {
  /** @throws as startMember */
  (card: MemberRecord, pulse?: MemberSettings['healthReport']): Promise<Member>
  readonly notes: Notes
}

/** Checks the options now. Undefined without them. @throws Fault options/gossip, handshake/secret-required */
export function joinerFor(
  { join: contacts, gossipListen, dataPath }: GossipOptions & { readonly dataPath?: string },
  runtime: Runtime,
): Join | undefined {
  if (gossipListen === undefined && contacts.length === 0) return undefined
  const listen = absolute(gossipListen ?? '127.0.0.1:0')
  checkOverlayAddress(listen, '--gossip-listen')
  for (const contact of contacts) checkOverlayAddress(contact, '--join')
  const far = contacts.find((contact) => !isLocal(contact))
  if (far !== undefined && isLocal(listen))
    throw new Fault(
      'options/gossip',
      `the member at ${far} could not reach this process: add --gossip-listen HOST:PORT with an address of this machine`,
    )
  requireSecretUnlessLocal(listen, runtime.secret, 'gossip')
  const notes = openNotes(dataPath, runtime)
  const join = async (own: MemberRecord, healthReport?: MemberSettings['healthReport']): Promise<Member> => {
    const link = own.link && advertised(own.link, listen)
    if (link !== undefined && isLocal(link) && !isLocal(listen))
      runtime.log.warn(
        'members on other machines cannot use this process: give --link or --listen the address of this machine',
        { link },
      )
    const { cluster, peers } = notes.before
    const record = { cluster, ...own, link }
    const member = await startMember(
      { listen, contacts, secret: runtime.secret, record, healthReport },
      runtime,
      runtime.scope,
    )
    const { membership } = member
    for (const peer of peers ?? []) membership.noteLost(peer)
    member.watch(() => {
      const alive = membership.others('alive').slice(0, PEERS_NOTED_MAX)
      if (alive.length > 0)
        notes.keep({ cluster: membership.cluster, peers: alive.map(({ owner }) => owner) })
    })
    return member
  }
  return Object.assign(join, { notes })
}

/** An address of this process, as another process must write it. */
export function advertised(address: string, overlay: string): string {
  return absolute(address).replace(ANY_HOST, hostOf(overlay))
}

function absolute(address: string): string {
  return address.replace(/(?<=^unix:).+/, (path) => resolve(path))
}

/** @throws Fault options/gossip */
export function checkOverlayAddress(address: string, flag: string): void {
  if (/^\w+:\/\//.test(address) || ANY_HOST.test(address))
    throw new Fault(
      'options/gossip',
      `${flag}: members cannot dial ${address}. Write HOST:PORT with the address of one machine, or unix:PATH`,
    )
  try {
    parseSocketAddress(address)
  } catch (cause) {
    throw new Fault('options/gossip', `${flag}: ${messageOf(cause)}`, {}, { cause })
  }
}
