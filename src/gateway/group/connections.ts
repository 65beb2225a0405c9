/**
 * Connections within a gateway group. Each gateway listens for the others and dials the coordinator. While it
 * cannot reach the coordinator, it also dials a few other gateways (`coordinator-route.ts`). A message that
 * cannot be sent immediately is dropped.
 *
 * Each start of a gateway is a new *incarnation* with its own id. The *durable id* is the part of that id
 * which stays the same if the gateway restarts with its state on disk.
 */
import { type DialDeps, keepConnected } from '#cluster/net/dial.ts'
import type { PeerConnection } from '#cluster/net/heartbeat.ts'
import type { ServerInfo } from '#cluster/net/handshake-machine.ts'
import { listenForServices } from '#cluster/net/listen.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Connection } from '#base/io/net/transport.ts'
import type { Scope } from '#base/lib/scope.ts'
import { nameOf } from '#gateway/head/leases/authority.ts'
import { durableIdOf, type Peer } from '#gateway/head/leases/messages.ts'
import {
  decodeFromCoordinator,
  decodeFromGateway,
  encodeHeadSwitch,
  HEAD_SWITCH_MESSAGE_BYTES_MAX,
  type FromCoordinator,
  type FromGateway,
} from './codec.ts'
import { HEAD_SWITCH_VERSIONS } from '#cluster/net/versions.ts'
import type { GroupSettings } from './options.ts'

/** The limit of the send queue to another gateway. While the queue is full, messages are dropped. */
const PEER_QUEUE_BYTES_MAX = 64 * 1024
/**
 * The lower limit for reports on the usage of API keys, which reserves the rest of the queue for lease
 * messages.
 */
const USAGE_QUEUE_BYTES_MAX = 8 * 1024

export interface GroupConnectionsDeps extends DialDeps {
  readonly log: Logger
}

/**
 * The handlers of a group's connections. `via` is the gateway at the other end of the connection, which may
 * only be relaying the message.
 */
export interface ConnectionEvents {
  fromGateway(via: string, sent: FromGateway): void
  /** Called when an inbound connection is lost. */
  acceptedLost(id: string): void
  fromCoordinator(via: string, sent: FromCoordinator): void
  /** Called when an outbound connection is established. */
  dialledUp(): void
  /** Called when an outbound connection is lost, unless this gateway has closed it. */
  dialledLost(id: string): void
  /** Called when an attempt to connect to a gateway fails. */
  failed(id: string, fault: Fault): void
}

/** A gateway to which this one keeps a connection. */
interface Outbound {
  /** The incarnation that was dialled, or the one that has responded in its place. */
  id: string
  readonly address: string
  readonly end: AbortController
  connection?: PeerConnection | undefined
}

export class GroupConnections {
  readonly #settings: GroupSettings
  readonly #deps: GroupConnectionsDeps
  readonly #events: ConnectionEvents
  readonly #scope: Scope

  readonly #inbound = new Map<string, PeerConnection>()
  /**
   * The outbound connections. They are keyed by durable id, so that an entry still matches its gateway after
   * that has restarted.
   */
  readonly #outbound = new Map<string, Outbound>()
  #isClosed = false

  constructor(settings: GroupSettings, deps: GroupConnectionsDeps, events: ConnectionEvents, scope: Scope) {
    this.#settings = settings
    this.#deps = deps
    this.#events = events
    this.#scope = scope
  }

  /**
   * Starts listening for other gateways.
   *
   * @throws Fault handshake/secret-required, net/port-in-use, net/listen-failed
   */
  listen(): ReturnType<typeof listenForServices> {
    const { id, listen, secret } = this.#settings
    const deps = this.#deps
    const identity = {
      name: id,
      services: { 'head-switch': { versions: HEAD_SWITCH_VERSIONS, secret } },
      about: () => new Uint8Array(),
    }

    return listenForServices(listen, identity, {
      ...deps,
      logger: deps.log,
      take: (connection, { name }) => this.#accept(connection, name),
    })
  }

  /** Keeps a connection to each of these gateways, and closes those to all others. */
  keep(peers: readonly Peer[]): void {
    if (this.#isClosed) return

    for (const [key, { address, end }] of this.#outbound) {
      if (peers.find(({ id }) => durableIdOf(id) === key)?.address === address) continue
      this.#outbound.delete(key)
      end.abort()
    }

    for (const { id, address } of peers) {
      const key = durableIdOf(id)
      if (key === durableIdOf(this.#settings.id) || this.#outbound.has(key)) continue

      const outbound = { id, address, end: new AbortController() }
      this.#outbound.set(key, outbound)
      this.#scope.spawn('dial another gateway', () => this.#keepConnected(outbound, address))
    }
  }

  /** Closes the connections that this gateway has dialled, and dials no more. */
  close(): void {
    this.keep([])
    this.#isClosed = true
  }

  /** Sends a message to a gateway that this one has dialled, or to itself. */
  toDialled(id: string, sent: FromGateway): void {
    if (id === this.#settings.id) soon(() => this.#events.fromGateway(id, sent))
    else send(this.#outbound.get(durableIdOf(id))?.connection, sent)
  }

  /** Sends a message to a gateway that has dialled this one, or to itself. */
  toAccepted(id: string, sent: FromCoordinator): void {
    if (id === this.#settings.id) soon(() => this.#events.fromCoordinator(id, sent))
    else send(this.#inbound.get(id), sent)
  }

  /** Returns the ids of the gateways that have dialled this one. */
  accepted(): Iterable<string> {
    return this.#inbound.keys()
  }

  /**
   * Closes all inbound connections when this gateway ceases to be the coordinator, so that the other gateways
   * look for the next one at once.
   */
  closeAccepted(): void {
    for (const connection of this.#inbound.values()) connection.close()
  }

  /** Starts to use an inbound connection, which replaces any earlier one from the same gateway. */
  #accept(connection: PeerConnection, name: string): void {
    this.#inbound.get(name)?.close()

    const known = [this.#settings.id, ...this.#inbound.keys()]
    const isDuplicate = known.some((other) => other !== name && nameOf(other) === nameOf(name))
    if (isDuplicate) {
      this.#deps.log.warn(
        'two gateways have the same id, unless one has just restarted: give each its own --id',
        { id: nameOf(name) },
      )
    }

    this.#inbound.set(name, connection)
    connection.onMessage(
      (bytes) => this.#events.fromGateway(name, decodeFromGateway(bytes)),
      'borrowed',
      HEAD_SWITCH_MESSAGE_BYTES_MAX,
    )
    connection.onLost(() => {
      if (this.#inbound.get(name) !== connection) return

      this.#inbound.delete(name)
      this.#events.acceptedLost(name)
    })
  }

  /** Dials a gateway, and dials it again after each failure, until `outbound.end` is aborted. */
  #keepConnected(outbound: Outbound, address: string): Promise<void> {
    const { id: name, secret } = this.#settings
    const call = { role: 'gateway', service: 'head-switch', versions: HEAD_SWITCH_VERSIONS } as const

    return keepConnected(
      () => ({ ...call, address, peerRole: 'gateway', name, secret }),
      {
        ...this.#deps,
        take: (connection, host) => this.#begin(outbound, connection, host),
        onFailure: (fault) => this.#events.failed(outbound.id, fault),
      },
      outbound.end.signal,
    )
  }

  /** Starts to use a new outbound connection. The promise resolves when it is lost. */
  #begin(outbound: Outbound, connection: PeerConnection, host: ServerInfo): Promise<void> {
    const events = this.#events
    if (durableIdOf(host.name) !== durableIdOf(outbound.id))
      throw new Fault(
        'net/unreachable',
        `expected gateway ${outbound.id} at this address, but found ${host.name}`,
      )

    outbound.id = host.name

    const lost = Promise.withResolvers<void>()
    const receive = (bytes: Uint8Array): void =>
      events.fromCoordinator(outbound.id, decodeFromCoordinator(bytes))
    connection.onMessage(receive, 'borrowed', HEAD_SWITCH_MESSAGE_BYTES_MAX)
    connection.onLost(() => {
      outbound.connection = undefined
      lost.resolve()
      if (!outbound.end.signal.aborted) events.dialledLost(outbound.id)
    })

    outbound.connection = connection
    events.dialledUp()
    return lost.promise
  }
}

/** Sends a message, or drops it if there is no connection or its queue is full. */
function send(connection: Connection | undefined, message: FromGateway | FromCoordinator): void {
  const { kind } = message.message
  const bytesMax = kind === 'usage' || kind === 'usageReply' ? USAGE_QUEUE_BYTES_MAX : PEER_QUEUE_BYTES_MAX

  if (connection !== undefined && connection.queuedBytes() < bytesMax)
    connection.send(encodeHeadSwitch(message))
}

/**
 * Delivers a message that this gateway sends to itself in a microtask, so that the sending step finishes
 * first.
 */
function soon(deliver: () => void): void {
  void Promise.resolve().then(deliver)
}
