/**
 * Connections within a gateway group. Each gateway listens for the others and dials the coordinator. A
 * message that cannot be sent immediately is dropped.
 */
import { greetHost, type GreetParts } from '#net/handshake.ts'
import type { Host } from '#net/handshake-machine.ts'
import { listenAtDoor } from '#net/listen.ts'
import { Fault } from '#lib/fault.ts'
import type { Logger } from '#io/logger.ts'
import type { Connection, Transport } from '#io/net/transport.ts'
import type { Scope } from '#lib/scope.ts'
import type { ToHolder } from '#gateway/head/leases/messages.ts'
import {
  decodeFromGateway,
  decodeToHolder,
  encodeFlip,
  FLIP_MESSAGE_BYTES_MAX,
  type FromGateway,
  type HeadRecord,
} from './codec.ts'
import { FLIP_VERSIONS } from '#net/versions.ts'
import type { FrontSettings } from './options.ts'

/** Send queue to another gateway; further messages are dropped. */
const PEER_QUEUE_BYTES_MAX = 64 * 1024

export interface LinesParts extends GreetParts {
  readonly transport: Transport
  readonly log: Logger
}

export interface LineEvents {
  fromGateway(id: string, sent: FromGateway): void
  gatewayLost(id: string): void
  fromCoordinator(message: ToHolder): void
  coordinatorLinked(): void
  coordinatorLost(): void
  failed(fault: Fault): void
}

interface Line {
  readonly id: string
  connection?: Connection
  isGreeted?: true
  heardMs: number
}

export class Lines {
  readonly #settings: FrontSettings
  readonly #parts: LinesParts & LineEvents
  readonly #scope: Scope
  readonly #callers = new Map<string, Connection>()
  #line: Line | undefined

  constructor(settings: FrontSettings, parts: LinesParts & LineEvents, scope: Scope) {
    this.#settings = settings
    this.#parts = parts
    this.#scope = scope
  }

  /**
   * Starts listening for other gateways.
   *
   * @throws Fault handshake/secret-required, net/port-in-use, net/listen-failed
   */
  listen(): ReturnType<typeof listenAtDoor> {
    const { id, groupListen, secret } = this.#settings
    const parts = this.#parts
    const house = {
      name: id,
      doors: { flip: { versions: FLIP_VERSIONS, secret } },
      about: () => new Uint8Array(),
    }
    return listenAtDoor(groupListen, house, {
      ...parts,
      logger: parts.log,
      take: (connection, { name }) => {
        this.#callers.get(name)?.close()
        this.#callers.set(name, connection)
        connection.onMessage(
          (bytes) => parts.fromGateway(name, decodeFromGateway(bytes)),
          'lent',
          FLIP_MESSAGE_BYTES_MAX,
        )
        connection.onLost(() => {
          if (this.#callers.get(name) !== connection) return
          this.#callers.delete(name)
          parts.gatewayLost(name)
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
    const nowMs = this.#parts.clock.nowMs()
    const old = this.#line
    if (
      old !== undefined &&
      old.id === holder?.id &&
      (old.id === id || nowMs < old.heardMs + leaseDurationMs)
    )
      return
    const line = holder && { id: holder.id, heardMs: nowMs }
    this.#line = line
    old?.connection?.close()
    if (line === undefined || holder === undefined) return
    if (line.id === id) this.#parts.coordinatorLinked()
    else this.#scope.spawn('dial the coordinator', () => this.#dial(line, holder.address))
  }

  toCoordinator(sent: FromGateway): void {
    const line = this.#line
    if (line?.id === this.#settings.id) soon(() => this.#parts.fromGateway(line.id, sent))
    else if (line?.isGreeted) send(line.connection, sent)
  }

  toGateway(id: string, message: ToHolder): void {
    if (id === this.#settings.id) soon(() => this.#parts.fromCoordinator(message))
    else send(this.#callers.get(id), message)
  }

  /**
   * Closes all inbound connections at the end of a term, so that the other gateways look for the next
   * coordinator at once.
   */
  dropCallers(): void {
    for (const connection of this.#callers.values()) connection.close()
  }

  async #dial(line: Line, address: string): Promise<void> {
    const { id, secret, leaseDurationMs } = this.#settings
    const parts = this.#parts
    try {
      const connection = await parts.transport.connect(address, { timeoutMs: leaseDurationMs })
      if (this.#line !== line) return connection.close()
      line.connection = connection
      const call = { role: 'gateway', door: 'flip', versions: FLIP_VERSIONS, name: id, secret } as const
      await greetHost(connection, call, { ...parts, take: (host) => this.#begin(line, connection, host) })
    } catch (thrown) {
      if (!(thrown instanceof Fault)) throw thrown
      if (this.#line !== line) return
      this.#line = undefined
      parts.failed(thrown)
    }
  }

  #begin(line: Line, connection: Connection, host: Host): void {
    const parts = this.#parts
    if (host.name !== line.id)
      throw new Fault(
        'net/unreachable',
        `expected coordinator ${line.id} at this address, but found ${host.name}`,
      )
    const hear = (bytes: Uint8Array): void => {
      line.heardMs = parts.clock.nowMs()
      parts.fromCoordinator(decodeToHolder(bytes))
    }
    connection.onMessage(hear, 'lent', FLIP_MESSAGE_BYTES_MAX)
    connection.onLost(() => {
      if (this.#line !== line) return
      this.#line = undefined
      parts.coordinatorLost()
    })
    line.isGreeted = true
    parts.coordinatorLinked()
  }
}

function send(connection: Connection | undefined, message: FromGateway | ToHolder): void {
  if (connection !== undefined && connection.queuedBytes() < PEER_QUEUE_BYTES_MAX)
    connection.send(encodeFlip(message))
}

/** Defers a message to this process itself until the step that sent it has finished. */
function soon(deliver: () => void): void {
  void Promise.resolve().then(deliver)
}
