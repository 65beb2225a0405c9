/**
 * Connections within a gateway group. Each gateway listens for the others and dials the coordinator. A
 * message that cannot be sent immediately is dropped.
 */
import { initiateHandshake, type HandshakeDeps } from '#net/handshake.ts'
import type { ServerInfo } from '#net/handshake-machine.ts'
import { listenForServices } from '#net/listen.ts'
import { Fault } from '#lib/fault.ts'
import type { Logger } from '#io/logger.ts'
import type { Connection, Transport } from '#io/net/transport.ts'
import type { Scope } from '#lib/scope.ts'
import type { ToHolder } from '#gateway/head/leases/messages.ts'
import {
  decodeFromGateway,
  decodeToHolder,
  encodeHeadSwitch,
  HEAD_SWITCH_MESSAGE_BYTES_MAX,
  type FromGateway,
  type HeadRecord,
} from './codec.ts'
import { HEAD_SWITCH_VERSIONS } from '#net/versions.ts'
import type { GroupSettings } from './options.ts'

/** Send queue to another gateway; further messages are dropped. */
const PEER_QUEUE_BYTES_MAX = 64 * 1024

export interface GroupConnectionsDeps extends HandshakeDeps {
  readonly transport: Transport
  readonly log: Logger
}

export interface ConnectionEvents {
  fromGateway(id: string, sent: FromGateway): void
  gatewayLost(id: string): void
  fromCoordinator(message: ToHolder): void
  coordinatorLinked(): void
  coordinatorLost(): void
  failed(fault: Fault): void
}

interface Outbound {
  readonly id: string
  connection?: Connection
  isHandshakeDone?: true
  lastMessageMs: number
}

export class GroupConnections {
  readonly #settings: GroupSettings
  readonly #deps: GroupConnectionsDeps & ConnectionEvents
  readonly #scope: Scope
  readonly #inbound = new Map<string, Connection>()
  #outbound: Outbound | undefined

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
    const { id, groupListen, secret } = this.#settings
    const deps = this.#deps
    const identity = {
      name: id,
      services: { 'head-switch': { versions: HEAD_SWITCH_VERSIONS, secret } },
      about: () => new Uint8Array(),
    }
    return listenForServices(groupListen, identity, {
      ...deps,
      logger: deps.log,
      take: (connection, { name }) => {
        this.#inbound.get(name)?.close()
        // A name is the id and a suffix for this run.
        const idOf = (full: string): string => full.slice(0, full.lastIndexOf('/'))
        if ([id, ...this.#inbound.keys()].some((other) => other !== name && idOf(other) === idOf(name)))
          deps.log.warn(
            'two gateways have the same id, unless one has just restarted: give each its own --id',
            {
              id: idOf(name),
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
          deps.gatewayLost(name)
        })
      },
    })
  }

  /**
   * Dials the given coordinator unless a working connection to it exists. A silent connection is replaced,
   * because it may be dead without a reset.
   */
  follow(holder: HeadRecord['holder']): void {
    const { id, leaseDurationMs } = this.#settings
    const nowMs = this.#deps.clock.nowMs()
    const old = this.#outbound
    if (
      old !== undefined &&
      old.id === holder?.id &&
      (old.id === id || nowMs < old.lastMessageMs + leaseDurationMs)
    )
      return
    const outbound = holder && { id: holder.id, lastMessageMs: nowMs }
    this.#outbound = outbound
    old?.connection?.close()
    if (outbound === undefined || holder === undefined) return
    if (outbound.id === id) this.#deps.coordinatorLinked()
    else this.#scope.spawn('dial the coordinator', () => this.#dial(outbound, holder.address))
  }

  toCoordinator(sent: FromGateway): void {
    const outbound = this.#outbound
    if (outbound?.id === this.#settings.id) soon(() => this.#deps.fromGateway(outbound.id, sent))
    else if (outbound?.isHandshakeDone) send(outbound.connection, sent)
  }

  toGateway(id: string, message: ToHolder): void {
    if (id === this.#settings.id) soon(() => this.#deps.fromCoordinator(message))
    else send(this.#inbound.get(id), message)
  }

  /**
   * Closes all inbound connections at the end of a term, so that the other gateways look for the next
   * coordinator at once.
   */
  closeInbound(): void {
    for (const connection of this.#inbound.values()) connection.close()
  }

  async #dial(outbound: Outbound, address: string): Promise<void> {
    const { id, secret, leaseDurationMs } = this.#settings
    const deps = this.#deps
    try {
      const connection = await deps.transport.connect(address, { timeoutMs: leaseDurationMs })
      if (this.#outbound !== outbound) return connection.close()
      outbound.connection = connection
      const call = {
        role: 'gateway',
        service: 'head-switch',
        versions: HEAD_SWITCH_VERSIONS,
        name: id,
        secret,
      } as const
      await initiateHandshake(connection, call, {
        ...deps,
        take: (host) => this.#begin(outbound, connection, host),
      })
    } catch (error) {
      if (!(error instanceof Fault)) throw error
      if (this.#outbound !== outbound) return
      this.#outbound = undefined
      deps.failed(error)
    }
  }

  #begin(outbound: Outbound, connection: Connection, host: ServerInfo): void {
    const deps = this.#deps
    if (host.name !== outbound.id)
      throw new Fault(
        'net/unreachable',
        `expected coordinator ${outbound.id} at this address, but found ${host.name}`,
      )
    const receive = (bytes: Uint8Array): void => {
      outbound.lastMessageMs = deps.clock.nowMs()
      deps.fromCoordinator(decodeToHolder(bytes))
    }
    connection.onMessage(receive, 'borrowed', HEAD_SWITCH_MESSAGE_BYTES_MAX)
    connection.onLost(() => {
      if (this.#outbound !== outbound) return
      this.#outbound = undefined
      deps.coordinatorLost()
    })
    outbound.isHandshakeDone = true
    deps.coordinatorLinked()
  }
}

function send(connection: Connection | undefined, message: FromGateway | ToHolder): void {
  if (connection !== undefined && connection.queuedBytes() < PEER_QUEUE_BYTES_MAX)
    connection.send(encodeHeadSwitch(message))
}

/** Defers a message to this process itself until the step that sent it has finished. */
function soon(deliver: () => void): void {
  void Promise.resolve().then(deliver)
}
