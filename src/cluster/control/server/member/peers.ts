/**
 * Outbound connections from a control store member to its peers. Every member dials every other one, and
 * sends only on the connections that it has dialled.
 *
 * A member also records the random identity of each peer's *journal*, Raft's write-ahead log. A peer that
 * later presents another identity has lost its votes and entries.
 */
import { ConnectionPool } from '#cluster/control/client/connections.ts'
import type { ServerInfo } from '#cluster/net/handshake-machine.ts'
import { distanceMs } from '#cluster/net/distance.ts'
import { fromUtf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { DialDeps } from '#cluster/net/dial.ts'
import { membersOf } from '#cluster/control/raft/membership.ts'
import type { Message } from '#cluster/control/raft/messages.ts'
import { encodePeerMessage, type PeerMessage } from '#cluster/control/codec/raft-messages.ts'
import type { Member } from './member.ts'
import { withoutSuperseded } from './superseded.ts'

/**
 * Limit on the peers whose journal identity this member records in its lifetime. It sends no messages to any
 * further peer.
 */
const KNOWN_MEMBERS_MAX = 1_024

export class Peers {
  readonly pool: ConnectionPool
  /**
   * Addresses that peers advertised for themselves in their messages. They are needed because a lagging
   * member does not find a new leader's address in its store.
   */
  readonly advertised = new Map<number, string>()
  readonly #member: Member
  readonly #outbox: Message[] = []
  /** The addresses whose last probe failed. */
  readonly #down = new Set<string>()
  /**
   * What each open connection's server reported in the handshake, by address. A connection may be older than
   * the member's entry in the store, so the result is kept until the member's id is known.
   */
  readonly #hosts = new Map<string, ServerInfo>()

  constructor(member: Member, { transport, peers }: Pick<DialDeps, 'transport' | 'peers'>) {
    const { settings, dataDir, clock, random } = member
    const { id, secret } = settings
    const { identity } = dataDir

    this.#member = member
    this.pool = new ConnectionPool(
      () => ({ role: 'control', name: `${id} ${identity.journals[id]}`, cluster: identity.store, secret }),
      {
        transport,
        peers,
        clock,
        random,
        onHandshake: (address, host) => {
          this.#hosts.set(address, host)
          this.#recordJournal(Number(/^control (\d+)$/.exec(host.name)?.[1]))
        },
        onLost: (address, fault) => this.#onLost(address, fault),
      },
    )
  }

  /** Returns the address at which to reach a member, or undefined if it is unknown. */
  addressOf(id: number): string | undefined {
    const stored = this.#member.store.addresses.get(id)
    const advertised = this.advertised.get(id)
    // Prefer the leader's advertised address. The leader may have moved, and this member can receive the
    // entry that records the move only after responding to it at the new address.
    return id === this.#member.raft.leader ? (advertised ?? stored) : (stored ?? advertised)
  }

  /** Returns the round trip to the farthest connected voter. */
  farthestVoterMs(): number {
    const { voters } = this.#member.raft.membership
    return Math.max(0, ...voters.map((id) => distanceMs(this.pool.roundTripTo(this.addressOf(id) ?? ''))))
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
      if (address !== undefined && this.#recordJournal(message.to))
        this.pool.send(address, encodePeerMessage(this.#toPeerMessage(message)))
    }
    this.pool.flush()
  }

  /** Probes all peers, which keeps the connections between followers ready for an election. */
  probe(timeoutMs: number): void {
    const { log, scope } = this.#member
    const addresses = new Set(Array.from(this.#others(), ([, address]) => address))
    for (const address of this.#down) if (!addresses.has(address)) this.#down.delete(address)

    for (const [id, address] of this.#others()) {
      this.#recordJournal(id)
      scope.spawn('probe a member', async () => {
        try {
          await this.pool.request(address, { kind: 'members' }, timeoutMs)
          if (this.#down.delete(address)) log.info('control store member is reachable again', { id, address })
        } catch (error) {
          if (!(error instanceof Fault) || scope.signal.aborted) throw error
          if (!this.#down.has(address))
            log.warn('control store member is unreachable', { id, error: error.message })
          this.#down.add(address)
        }
      })
    }
  }

  /**
   * Adds the sender's address to a message. If the message offers a snapshot, adds the list of the newest
   * snapshot's files, and protects them from deletion for a while so that the receiver can fetch them.
   */
  #toPeerMessage(message: Message): PeerMessage {
    const { store, dataDir } = this.#member
    const address = store.addresses.get(message.from)
    if (message.body.kind !== 'snapshot') return { message, address }

    const manifest = dataDir.snapshots.pin()
    return { message: { ...message, body: { kind: 'snapshot', mark: manifest.mark } }, address, manifest }
  }

  /** Returns the other current members. */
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
  #recordJournal(id: number): boolean {
    const { dataDir, scope } = this.#member
    const { journals } = dataDir.identity
    if (journals[id] !== undefined) return true
    if (Object.keys(journals).length >= KNOWN_MEMBERS_MAX) return false

    // If the member has not completed a handshake yet, `onHandshake` records its journal later.
    const host = this.#hosts.get(this.addressOf(id) ?? '')
    if (host?.name !== `control ${id}` || host.about.length === 0) return true

    journals[id] = fromUtf8(host.about)
    scope.spawn("save a member's journal identity", () => dataDir.saveIdentity())
    return true
  }

  /**
   * Tells Raft that the member at a lost connection's address is unreachable. If the peer has disconnected because this
   * member has lost its data, it also fails the scope, which stops this member.
   */
  #onLost(address: string, fault: Fault): void {
    const { scope, step } = this.#member
    this.#hosts.delete(address)
    if (fault.code === 'control/data-lost') scope.spawn('connect to a member', () => Promise.reject(fault))
    for (const [member, memberAddress] of this.#others())
      if (memberAddress === address) step({ kind: 'unreachable', member })
  }
}
