/**
 * Link server: the responding end of the link, run by a replica or master.
 *
 * It accepts connections, passes their requests to the role's handlers, and sends the member's status to
 * every caller on each change and heartbeat. `caller.ts` handles a single connection.
 */
import { serveExchange } from '#net/exchange.ts'
import type { Caller, House } from '#net/handshake-machine.ts'
import { listenAtDoor } from '#net/listen.ts'
import type { Timer } from '#io/clock.ts'
import type { Connection } from '#io/net/transport.ts'
import { encodeMember } from '#link/codec/hello.ts'
import { encodeToCaller, HEARTBEATS_FOR_OPERATORS, STATUS_EVERY_MS } from '#link/codec/link.ts'
import { LINK_VERSIONS, RECORD_VERSIONS_READ, STATE_VERSIONS } from '#net/versions.ts'
import { type LinkCaller, createLinkCaller } from './caller.ts'
import { linkServerLimits } from './limits.ts'
import type { LinkPortOptions, LinkPortParts } from './server-deps.ts'

/** Concurrent state sync connections; further ones are closed, and their members retry. */
const STATE_CONNECTIONS_MAX = 32
const LINKS_MAX = linkServerLimits.linksMax.value

export interface LinkPort {
  /** The address that callers connect to. */
  readonly address: string
  /**
   * Stops accepting connections and requests, and reports the phase `draining`. Running requests continue.
   */
  drain(): Draining
  /** Returns the number of running requests of all callers. */
  inFlight(): number
  close(): Promise<void>
}

export interface Draining {
  /** Resolves when the listener has closed, so that another thread can bind the address. */
  readonly closed: Promise<void>
  /** Resolves when every request has been served or its caller has disconnected. */
  readonly done: Promise<void>
}

/**
 * Starts a link server on `options.address`. It offers the `link` service, and the `state` service if
 * `deps.state` is set.
 *
 * @throws Fault handshake/secret-required, net/port-in-use, net/listen-failed
 */
export async function openLinkPort(options: LinkPortOptions, parts: LinkPortParts): Promise<LinkPort> {
  const callers = new Set<LinkCaller>()
  const operators = new WeakSet<LinkCaller>()
  let heartbeats = 0
  let draining: Draining | undefined
  const done = Promise.withResolvers<void>()
  let timer: Timer | undefined

  const inFlight = (): number => [...callers].reduce((sum, caller) => sum + caller.inFlight(), 0)
  const pushStatus = (toOperators = true): void => {
    if (callers.size === 0) return
    const facts = parts.status()
    if (facts === undefined) return
    const phase = draining === undefined ? {} : { phase: 'draining' as const }
    const status = { ...facts, ...phase, inFlight: inFlight() }
    const message = encodeToCaller(status)
    for (const caller of callers) {
      if (!toOperators && operators.has(caller)) continue
      caller.status(message)
    }
  }
  const heartbeat = (): void => {
    pushStatus(++heartbeats % HEARTBEATS_FOR_OPERATORS === 0)
    if (draining !== undefined && [...callers].every((caller) => caller.isIdle())) done.resolve()
    timer = parts.clock.after(STATUS_EVERY_MS, heartbeat)
  }

  const exchanges = new Set<Connection>()
  const giveState = (connection: Connection): void => {
    if (parts.state === undefined || exchanges.size >= STATE_CONNECTIONS_MAX) return connection.close()
    exchanges.add(connection)
    connection.onLost(() => exchanges.delete(connection))
    serveExchange(connection, parts.state)
  }
  const take = (connection: Connection, { name, role, door }: Caller): void => {
    if (door === 'state') return giveState(connection)
    if (callers.size >= LINKS_MAX) {
      parts.log.warn('rejected link connection: too many connections', { caller: name, max: LINKS_MAX })
      connection.close()
      return
    }
    const caller = createLinkCaller(connection, name, {
      ...parts,
      isDraining: () => draining !== undefined,
      ended: () => callers.delete(caller),
    })
    callers.add(caller)
    if (role === 'operator') operators.add(caller)
    pushStatus()
  }
  const listener = await listenAtDoor(options.address, houseOf(options, parts), {
    ...parts,
    logger: parts.log,
    take,
  })
  const stopWatching = parts.onChange(() => pushStatus())
  heartbeat()

  return {
    address: listener.address,
    inFlight,
    drain() {
      if (draining === undefined) {
        draining = { closed: listener.stopListening(), done: done.promise }
        pushStatus()
      }
      return draining
    },
    async close() {
      timer?.cancel()
      done.resolve()
      stopWatching()
      for (const caller of [...callers, ...exchanges]) caller.close()
      await listener.close()
    },
  }
}

function houseOf({ member, secret }: LinkPortOptions, { state }: LinkPortParts): House {
  const words = encodeMember({ ...member, recordVersion: RECORD_VERSIONS_READ.to })
  return {
    name: member.name,
    cluster: member.cluster,
    doors: {
      link: { versions: LINK_VERSIONS, secret },
      ...(state && { state: { versions: STATE_VERSIONS, secret } }),
    },
    about: () => words,
  }
}
