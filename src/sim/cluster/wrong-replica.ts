/**
 * Makes a replica return incorrect data from some feed position on, as a different release or a corrupted
 * store would.
 *
 * It intercepts the link between the production replica and its gateways. For each later position it reports
 * the safe block as the head, and alters the first digit of quantities in responses at that head. Earlier
 * positions, and heads that are already safe, are unaffected.
 */
import { concatBytes } from '#lib/bytes.ts'
import type { Connection, Transport } from '#io/net/transport.ts'
import { decodeToCaller, decodeToPort, encodeToCaller } from '#link/codec/link.ts'
import type { LinkHead } from '#link/codec/head.ts'

export interface Wrongness {
  /** Once set, corruption starts with the next head. */
  isOn: boolean
  /** The first corrupted feed position, once it is known. */
  from: number | undefined
}

export function createWrongness(): Wrongness {
  return { isOn: false, from: undefined }
}

/**
 * Wraps a transport so that a replica listening on it sends corrupted data to gateways while `corruption` is
 * on.
 */
export function wrongAtLink(transport: Transport, wrongness: Wrongness): Transport {
  return {
    connect: transport.connect,
    listen: (address, onConnection) =>
      transport.listen(address, (connection) => onConnection(wrongConnection(connection, wrongness))),
  }
}

function wrongConnection(connection: Connection, wrongness: Wrongness): Connection {
  /** IDs of the requests whose responses will be corrupted. */
  const asked = new Set<number>()
  const isWrongAt = ({ position, head, safe }: LinkHead): boolean =>
    wrongness.from !== undefined && position >= wrongness.from && head.hash !== safe.hash
  const distort = (head: LinkHead): LinkHead => (isWrongAt(head) ? { ...head, head: head.safe } : head)
  /** Number of handshake messages still to pass through in each direction. */
  const greeting = { in: 2, out: 2 }
  return {
    ...connection,
    send(...parts) {
      if (greeting.out > 0) greeting.out--
      else if (wrongness.isOn) return sendWrong(parts)
      connection.send(...parts)
    },
    onMessage: (handler, lent, bytesMax) =>
      connection.onMessage(
        (bytes) => {
          if (greeting.in > 0) greeting.in--
          else listen(bytes)
          handler(bytes)
        },
        lent,
        bytesMax,
      ),
  }

  function sendWrong(parts: readonly Uint8Array[]): void {
    const bytes = concatBytes(...parts)
    const message = decodeToCaller(bytes)
    if (message.kind === 'status') {
      wrongness.from ??= message.head.position + 1
      const { head, passed } = message
      return connection.send(encodeToCaller({ ...message, head: distort(head), passed: passed.map(distort) }))
    }
    if (message.kind === 'piece' && asked.has(message.id)) changeQuantities(bytes)
    connection.send(bytes)
  }
  function listen(bytes: Uint8Array): void {
    const message = decodeToPort(bytes)
    if (message.kind === 'request' && message.head && isWrongAt(message.head)) asked.add(message.id)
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
