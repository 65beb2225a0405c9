/**
 * Makes a replica return incorrect data from some feed position on, as a different release or a corrupted
 * store would.
 *
 * It intercepts the link between the production replica and its gateways. For each later position it reports
 * the safe block as the head, and alters the first digit of quantities in responses at that head. Earlier
 * positions, and heads that are already safe, are unaffected.
 */
import { concatBytes } from '#base/lib/bytes.ts'
import { isHeartbeat } from '#cluster/net/heartbeat.ts'
import type { Connection, Transport } from '#base/io/net/transport.ts'
import { decodeToCaller, decodeToServer, encodeToCaller } from '#cluster/link/codec/link.ts'
import type { LinkHead } from '#cluster/link/codec/head.ts'

export interface Corruption {
  /** Once set, corruption starts with the next head. */
  isOn: boolean
  /** The first corrupted feed position, once it is known. */
  from: number | undefined
}

export function createCorruption(): Corruption {
  return { isOn: false, from: undefined }
}

/**
 * Wraps a transport so that a replica listening on it sends corrupted data to gateways while `corruption` is
 * on.
 */
export function corruptingTransport(transport: Transport, corruption: Corruption): Transport {
  return {
    connect: transport.connect,
    listen: (address, onConnection) =>
      transport.listen(address, (connection) => onConnection(corruptingConnection(connection, corruption))),
  }
}

function corruptingConnection(connection: Connection, corruption: Corruption): Connection {
  /** IDs of the requests whose responses will be corrupted. */
  const corruptedIds = new Set<number>()
  const isCorruptedAt = ({ position, head, safe }: LinkHead): boolean =>
    corruption.from !== undefined && position >= corruption.from && head.hash !== safe.hash
  const distort = (head: LinkHead): LinkHead => (isCorruptedAt(head) ? { ...head, head: head.safe } : head)
  /** Number of handshake messages still to pass through in each direction. */
  const handshakeLeft = { in: 2, out: 2 }
  return {
    ...connection,
    send(...parts) {
      if (handshakeLeft.out > 0) handshakeLeft.out--
      else if (corruption.isOn && !isHeartbeat(concatBytes(...parts))) return sendCorrupted(parts)
      connection.send(...parts)
    },
    onMessage: (handler, lent, bytesMax) =>
      connection.onMessage(
        (bytes) => {
          if (handshakeLeft.in > 0) handshakeLeft.in--
          else if (!isHeartbeat(bytes)) inspectRequest(bytes)
          handler(bytes)
        },
        lent,
        bytesMax,
      ),
  }

  function sendCorrupted(parts: readonly Uint8Array[]): void {
    const bytes = concatBytes(...parts)
    const message = decodeToCaller(bytes)
    if (message.kind === 'status') {
      corruption.from ??= message.head.position + 1
      const { head, passed } = message
      return connection.send(encodeToCaller({ ...message, head: distort(head), passed: passed.map(distort) }))
    }
    if (message.kind === 'piece' && corruptedIds.has(message.id)) changeQuantities(bytes)
    connection.send(bytes)
  }
  function inspectRequest(bytes: Uint8Array): void {
    const message = decodeToServer(bytes)
    if (message.kind === 'request' && message.head && isCorruptedAt(message.head))
      corruptedIds.add(message.id)
  }
}

const QUANTITY = new TextEncoder().encode('"result":"0x')
const [ONE, TWO] = new TextEncoder().encode('12') as unknown as [number, number]

/** Alters, in place, the first digit of every result that is a hex quantity. */
function changeQuantities(bytes: Uint8Array): void {
  for (let at = 0; at + QUANTITY.length < bytes.length; at++) {
    if (!QUANTITY.every((byte, i) => bytes[at + i] === byte)) continue
    const digit = at + QUANTITY.length
    bytes[digit] = bytes[digit] === ONE ? TWO : ONE
  }
}
