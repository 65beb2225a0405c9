/** Makes this process a member of the overlay, if its options ask for that. */
import { resolve } from 'node:path'
import type { Home } from '#cli/shared/runtime.ts'
import { refuseOpen } from '#net/listen.ts'
import { Fault, messageOf } from '#lib/fault.ts'
import { endpoint } from '#io/node/net/transport.ts'
import { isLocal } from '#io/net/transport.ts'
import { hostOf } from '#gossip/membership/services.ts'
import { type Member, type MemberSettings, startMember } from '#gossip/member.ts'
import type { OverlayOptions } from '#gossip/options.ts'
import type { Card } from '#gossip/codec/facts.ts'
import { type Notes, openNotes } from './notes.ts'

const PEERS_NOTED_MAX = 8
const ANY_HOST = /^(0\.0\.0\.0|\[::\]|::)(?=:\d+$)/

export interface Join {
  /** @throws as startMember */
  (card: Card, pulse?: MemberSettings['pulse']): Promise<Member>
  readonly notes: Notes
}

/** Checks the options now. Undefined without them. @throws Fault options/gossip, handshake/secret-required */
export function joinerFor(
  { join: contacts, gossipListen, dataPath }: OverlayOptions & { readonly dataPath?: string },
  home: Home,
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
  refuseOpen(listen, home.secret)
  const notes = openNotes(dataPath, home)
  const join = async (own: Card, pulse?: MemberSettings['pulse']): Promise<Member> => {
    const link = own.link && advertised(own.link, listen)
    if (link !== undefined && isLocal(link) && !isLocal(listen))
      home.log.warn(
        'members on other machines cannot use this process: give --link or --listen the address of this machine',
        { link },
      )
    const { cluster, peers } = notes.before
    const card = { cluster, ...own, link }
    const member = await startMember({ listen, contacts, secret: home.secret, card, pulse }, home, home.scope)
    const { knowledge } = member
    for (const peer of peers ?? []) knowledge.noteLost(peer)
    member.watch(() => {
      const alive = knowledge.others('alive').slice(0, PEERS_NOTED_MAX)
      if (alive.length > 0) notes.keep({ cluster: knowledge.cluster, peers: alive.map(({ owner }) => owner) })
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
    endpoint(address)
  } catch (cause) {
    throw new Fault('options/gossip', `${flag}: ${messageOf(cause)}`, {}, { cause })
  }
}
