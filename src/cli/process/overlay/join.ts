/** Makes this process a member of the overlay, if its options ask for that. */
import type { Home } from '#cli/process/life/home.ts'
import { refuseOpen } from '#door/listen.ts'
import { Fault, messageOf } from '#kernel/fault.ts'
import { endpoint } from '#platform/net/transport.ts'
import { isLocal } from '#ports/net/transport.ts'
import { hostOf } from '#roles/member/facts/services.ts'
import { type Member, type MemberSettings, startMember } from '#roles/member/member.ts'
import type { OverlayOptions } from '#roles/member/options.ts'
import type { Card } from '#wire/overlay/facts.ts'

const ANY_HOST = /^(0\.0\.0\.0|\[::\]|::)(?=:\d+$)/

/** @throws as startMember */
export type Join = (card: Card, pulse?: MemberSettings['pulse']) => Promise<Member>

/** Checks the options now. Undefined without them. @throws Fault options/overlay, door/open */
export function joinerFor({ join: contacts, overlay }: OverlayOptions, home: Home): Join | undefined {
  if (overlay === undefined && contacts.length === 0) return undefined
  const listen = overlay ?? '127.0.0.1:0'
  checkOverlayAddress(listen, '--overlay')
  for (const contact of contacts) checkOverlayAddress(contact, '--join')
  const far = contacts.find((contact) => !isLocal(contact))
  if (far !== undefined && isLocal(listen))
    throw new Fault(
      'options/overlay',
      `the member at ${far} could not reach this process: add --overlay HOST:PORT with an address of this machine`,
    )
  refuseOpen(listen, home.secret)
  return (card, pulse) => {
    const link = card.link?.replace(ANY_HOST, hostOf(listen))
    return startMember(
      { listen, contacts, secret: home.secret, card: { ...card, link }, pulse },
      home,
      home.scope,
    )
  }
}

/** @throws Fault options/overlay */
export function checkOverlayAddress(address: string, flag: string): void {
  if (/^\w+:\/\//.test(address) || ANY_HOST.test(address))
    throw new Fault(
      'options/overlay',
      `${flag}: members cannot dial ${address}. Write HOST:PORT with the address of one machine, or unix:PATH`,
    )
  try {
    endpoint(address)
  } catch (cause) {
    throw new Fault('options/overlay', `${flag}: ${messageOf(cause)}`, {}, { cause })
  }
}
