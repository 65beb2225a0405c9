/**
 * Outbound connections from a control store member to its peers. Every member dials every other one, and
 * sends only on the connections that it has dialled.
 */
import { Lines } from '#control/client/connections.ts'
import type { Host } from '#net/handshake-machine.ts'
import { fromUtf8 } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import type { Transport } from '#io/net/transport.ts'
import { membersOf } from '#control/raft/membership.ts'
import type { Message } from '#control/raft/messages.ts'
import { frameOf, type Letter } from '#control/codec/raft-messages.ts'
import type { Member } from './member.ts'
import { withoutSuperseded } from './superseded.ts'

/** Distinct members that this member will ever dial. */
const KNOWN_MEMBERS_MAX = 1_024

export class Peers {
  readonly lines: Lines
  /**
   * Addresses that peers advertised for themselves. A lagging member does not find a new leader's address in
   * its store.
   */
  readonly introduced = new Map<number, string>()
  readonly #member: Member
  readonly #outbox: Message[] = []
  readonly #down = new Set<string>()
  /**
   * Handshake results by the address of each open connection. A connection may predate its member, because a
   * new member can take over an old one's address.
   */
  readonly #hosts = new Map<string, Host>()

  constructor(member: Member, transport: Transport) {
    const {
      settings: { id, secret },
      folder: { identity },
      clock,
      random,
    } = member
    this.#member = member
    this.lines = new Lines(
      () => ({ role: 'control', name: `${id} ${identity.journals[id]}`, cluster: identity.store, secret }),
      {
        ...{ transport, clock, random },
        greeted: (address, host) => {
          this.#hosts.set(address, host)
          this.#remember(Number(/^control (\d+)$/.exec(host.name)?.[1]))
        },
        lost: (address, fault) => this.#lost(address, fault),
      },
    )
  }

  addressOf(id: number): string | undefined {
    return this.#member.store.addresses.get(id) ?? this.introduced.get(id)
  }

  /** Queues messages to other members until `flush`. Messages to this member are delivered immediately. */
  send(messages: readonly Message[]): void {
    const { settings, step } = this.#member
    for (const message of messages)
      if (message.to === settings.id) step({ kind: 'received', message })
      else this.#outbox.push(message)
  }

  /**
   * Sends the queued messages now, so that followers work while the leader responds to its clients, which
   * takes milliseconds.
   */
  flush(): void {
    if (this.#outbox.length === 0) return
    for (const message of withoutSuperseded(this.#outbox.splice(0))) {
      const address = this.addressOf(message.to)
      if (address !== undefined && this.#remember(message.to))
        this.lines.tell(address, frameOf(this.#letterOf(message)))
    }
    this.lines.flush()
  }

  /**
   * Probes all peers. This closes connections that have died silently, and keeps those between followers
   * ready for an election.
   */
  probe(timeoutMs: number): void {
    const { log, scope } = this.#member
    for (const [id, address] of this.#others()) {
      this.#remember(id)
      scope.spawn('probe a member', async () => {
        try {
          await this.lines.ask(address, { kind: 'members' }, timeoutMs)
          if (this.#down.delete(address)) log.info('control store member is reachable again', { id, address })
        } catch (thrown) {
          if (!(thrown instanceof Fault) || scope.signal.aborted) throw thrown
          if (!this.#down.has(address))
            log.warn('control store member is unreachable', { id, error: thrown.message })
          this.#down.add(address)
        }
      })
    }
  }

  #letterOf(message: Message): Letter {
    const { store, folder } = this.#member
    const address = store.addresses.get(message.from)
    if (message.body.kind !== 'snapshot') return { message, address }
    const manifest = folder.snapshots.lend()
    return { message: { ...message, body: { kind: 'snapshot', mark: manifest.mark } }, address, manifest }
  }

  #others(): [id: number, address: string][] {
    const { raft, store, settings } = this.#member
    const members = membersOf(raft.membership)
    return [...store.addresses].filter(([id]) => id !== settings.id && members.includes(id))
  }

  /**
   * Records the journal identity of the process at a member's address, before that process is sent a vote or
   * an entry. A second process with the same id listens elsewhere, so it receives neither and cannot replace
   * the first.
   *
   * @returns false if the limit of known members is reached, in which case the member is sent no messages.
   */
  #remember(id: number): boolean {
    const { folder, scope } = this.#member
    const { journals } = folder.identity
    if (journals[id] !== undefined) return true
    if (Object.keys(journals).length >= KNOWN_MEMBERS_MAX) return false
    const host = this.#hosts.get(this.addressOf(id) ?? '')
    if (host?.name !== `control ${id}` || host.about.length === 0) return true
    journals[id] = fromUtf8(host.about)
    scope.spawn("save a member's journal identity", () => folder.saveIdentity())
    return true
  }

  #lost(address: string, fault: Fault): void {
    const { scope, step } = this.#member
    this.#hosts.delete(address)
    if (fault.code === 'control/data-lost') scope.spawn('connect to a member', () => Promise.reject(fault))
    for (const [member, its] of this.#others()) if (its === address) step({ kind: 'unreachable', member })
  }
}
