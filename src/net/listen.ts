/**
 * A door that listens: each caller greets first, and only a caller that has done so reaches the role behind
 * the door. A door that other machines can reach requires a secret. Callers that never greet cannot keep
 * others out: the oldest of them is evicted.
 */
import { Fault, messageOf } from '#lib/fault.ts'
import type { Logger } from '#io/logger.ts'
import { type Connection, isLocal, type Listener, type Transport } from '#io/net/transport.ts'
import { greetCaller, type GreetParts } from './handshake.ts'
import type { Caller, House } from './handshake-machine.ts'

/** Connections per listener that are still in their handshake; the oldest is closed on overflow. */
export const PENDING_HANDSHAKES_MAX = 256
/** Rejected connections logged individually per minute; the rest are reported as a count. */
export const REJECTIONS_LOGGED_MAX = 100

export interface DoorParts extends GreetParts {
  readonly transport: Transport
  readonly logger: Logger
  /** Sets the handlers of the connection before it returns. */
  readonly take: (connection: Connection, caller: Caller) => void
}

/** @throws Fault door/open, net/port-in-use, net/refused */
export async function listenAtDoor(address: string, house: House, parts: DoorParts): Promise<Listener> {
  for (const terms of Object.values(house.doors)) refuseOpen(address, terms?.secret)
  const strangers = new Set<Connection>()
  const logRefusal = createRefusalLog(parts)
  const greet = async (connection: Connection): Promise<void> => {
    strangers.add(connection)
    try {
      await greetCaller(connection, house, { ...parts, take: (caller) => parts.take(connection, caller) })
    } catch (thrown) {
      logRefusal(connection.peer, thrown)
    } finally {
      strangers.delete(connection)
    }
  }
  return parts.transport.listen(address, (connection) => {
    const [oldest] = strangers
    if (oldest !== undefined && strangers.size >= PENDING_HANDSHAKES_MAX) {
      strangers.delete(oldest)
      oldest.close()
    }
    void greet(connection)
  })
}

/** Callers need no secret to be refused, so the lines that they cause are limited. */
function createRefusalLog({ clock, logger }: DoorParts): (peer: string, cause: unknown) => void {
  let minuteEndsMs = 0
  let refused = 0
  return (peer, cause) => {
    let unlogged: number | undefined
    if (clock.nowMs() >= minuteEndsMs) {
      if (refused > REJECTIONS_LOGGED_MAX) unlogged = refused - REJECTIONS_LOGGED_MAX
      refused = 0
      minuteEndsMs = clock.nowMs() + 60_000
    }
    if (++refused > REJECTIONS_LOGGED_MAX) return
    logger.warn('a caller was refused', { peer, error: messageOf(cause), ...(unlogged && { unlogged }) })
  }
}

/**
 * Beyond this machine a process listens only with a secret.
 * @throws Fault door/open
 */
export function refuseOpen(address: string, secret: string | undefined): void {
  // The transport refuses an address of any other form, and says why.
  const hasPort = /:\d+$/.test(address)
  if (secret !== undefined || !hasPort || isLocal(address)) return
  throw new Fault(
    'door/open',
    `${address} would be open to every process that reaches it: give all processes of the cluster one secret (--secret-file, or DROVER_SECRET), or listen on 127.0.0.1`,
    { address },
  )
}
