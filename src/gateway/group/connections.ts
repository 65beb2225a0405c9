/**
 * Connections within a gateway group. Each gateway listens for the others and dials the coordinator, and
 * sometimes a few peers (`coordinator-route.ts`). A message that cannot be sent immediately is dropped.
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

/** Send queue to another gateway; further messages are dropped. */
const PEER_QUEUE_BYTES_MAX = 64 * 1024
/** Messages about usage are dropped earlier, so that they leave room for those about leases. */
const USAGE_QUEUE_BYTES_MAX = 8 * 1024

export interface GroupConnectionsDeps extends DialDeps {
  readonly log: Logger
}

/** `via` is the gateway at the other end of the connection, which may be relaying the message. */
export interface ConnectionEvents {
  fromGateway(via: string, sent: FromGateway): void
  acceptedLost(id: string): void
  fromCoordinator(via: string, sent: FromCoordinator): void
  dialledUp(): void
  dialledLost(id: string): void
  failed(id: string, fault: Fault): void
}

interface Outbound {
  /** The incarnation that was dialled, or the one that has responded in its place. */
  id: string
  readonly address: string
  readonly end: AbortController
  connection?: PeerConnection | undefined
}

export class GroupConnections {
  readonly #settings: GroupSettings
  readonly #deps: GroupConnectionsDeps & ConnectionEvents
  readonly #scope: Scope
  readonly #inbound = new Map<string, PeerConnection>()
  /** By durable id, so that a connection is reopened to a gateway that has restarted. */
  readonly #outbound = new Map<string, Outbound>()
  #isClosed = false

  constructor(settings: GroupSettings, deps: GroupConnectionsDeps & ConnectionEvents, scope: Scope) {
    this.#settings = settings
    this.#deps = deps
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
      take: (connection, { name }) => {
        this.#inbound.get(name)?.close()
        if ([id, ...this.#inbound.keys()].some((other) => other !== name && nameOf(other) === nameOf(name)))
          deps.log.warn(
            'two gateways have the same id, unless one has just restarted: give each its own --id',
            {
              id: nameOf(name),
            },
          )
        this.#inbound.set(name, connection)
        connection.onMessage(
          (bytes) => deps.fromGateway(name, decodeFromGateway(bytes)),
          'borrowed',
          HEAD_SWITCH_MESSAGE_BYTES_MAX,
        )
        connection.onLost(() => {
          if (this.#inbound.get(name) !== connection) return
          this.#inbound.delete(name)
          deps.acceptedLost(name)
        })
      },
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
    if (id === this.#settings.id) soon(() => this.#deps.fromGateway(id, sent))
    else send(this.#outbound.get(durableIdOf(id))?.connection, sent)
  }

  /** Sends a message to a gateway that has dialled this one, or to itself. */
  toAccepted(id: string, sent: FromCoordinator): void {
    if (id === this.#settings.id) soon(() => this.#deps.fromCoordinator(id, sent))
    else send(this.#inbound.get(id), sent)
  }

  /** Returns the ids of the gateways that have dialled this one. */
  accepted(): Iterable<string> {
    return this.#inbound.keys()
  }

  /**
   * Closes all inbound connections at the end of a term, so that the other gateways look for the next
   * coordinator at once.
   */
  closeAccepted(): void {
    for (const connection of this.#inbound.values()) connection.close()
  }

  #keepConnected(outbound: Outbound, address: string): Promise<void> {
    const { id: name, secret } = this.#settings
    const call = { role: 'gateway', service: 'head-switch', versions: HEAD_SWITCH_VERSIONS } as const
    return keepConnected(
      () => ({ ...call, address, peerRole: 'gateway', name, secret }),
      {
        ...this.#deps,
        take: (connection, host) => this.#begin(outbound, connection, host),
        onFailure: (fault) => this.#deps.failed(outbound.id, fault),
      },
      outbound.end.signal,
    )
  }

  /** Starts to use a new outbound connection. The promise resolves when it is lost. */
  #begin(outbound: Outbound, connection: PeerConnection, host: ServerInfo): Promise<void> {
    const deps = this.#deps
    if (durableIdOf(host.name) !== durableIdOf(outbound.id))
      throw new Fault(
        'net/unreachable',
        `expected gateway ${outbound.id} at this address, but found ${host.name}`,
      )
    outbound.id = host.name
    const lost = Promise.withResolvers<void>()
    const receive = (bytes: Uint8Array): void =>
      deps.fromCoordinator(outbound.id, decodeFromCoordinator(bytes))
    connection.onMessage(receive, 'borrowed', HEAD_SWITCH_MESSAGE_BYTES_MAX)
    connection.onLost(() => {
      outbound.connection = undefined
      lost.resolve()
      if (!outbound.end.signal.aborted) deps.dialledLost(outbound.id)
    })
    outbound.connection = connection
    deps.dialledUp()
    return lost.promise
  }
}

function send(connection: Connection | undefined, message: FromGateway | FromCoordinator): void {
  const { kind } = message.message
  const bytesMax = kind === 'usage' || kind === 'usageReply' ? USAGE_QUEUE_BYTES_MAX : PEER_QUEUE_BYTES_MAX
  if (connection !== undefined && connection.queuedBytes() < bytesMax)
    connection.send(encodeHeadSwitch(message))
}

/** Defers a message to this process itself until the step that sent it has finished. */
function soon(deliver: () => void): void {
  void Promise.resolve().then(deliver)
}
