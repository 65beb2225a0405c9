/**
 * Framing of the messages that the control store's clients and members exchange.
 *
 * Most messages are text: one line with the JSON `[id, content]`, then one line for the data of each Raft
 * entry in it. A chunk of a Raft snapshot's file is binary: a zero byte, the id as a little-endian u32, and
 * the chunk. A response carries the id of its request. Id 0 marks one-way messages between members.
 */
import { concatBytes, fromUtf8, utf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'

export const ONE_WAY_ID = 0
const CHUNK_HEAD_BYTES = 5

export interface ControlFrame {
  readonly id: number
  readonly content: unknown
  /**
   * The data of each Raft entry in `content`, which is sent outside the JSON so that it needs no escaping.
   */
  readonly lines?: readonly string[]
}

export function encodeControlFrame({ id, content, lines = [] }: ControlFrame): Uint8Array {
  if (content instanceof Uint8Array)
    return concatBytes(Uint8Array.of(0, id, id >>> 8, id >>> 16, id >>> 24), content)
  return utf8([JSON.stringify([id, content]), ...lines].join('\n'))
}

/**
 * Decodes a message. The content does not share memory with `bytes`.
 *
 * @throws Fault handshake/protocol
 */
export function decodeControlFrame(bytes: Uint8Array): ControlFrame {
  try {
    if (bytes[0] === 0) {
      const id = new DataView(bytes.buffer, bytes.byteOffset, bytes.length).getUint32(1, true)
      return { id, content: new Uint8Array(bytes.subarray(CHUNK_HEAD_BYTES)) }
    }

    const lines = fromUtf8(bytes).split('\n')
    const [id, content] = JSON.parse(lines.shift() ?? '') as [number, unknown]
    if (!Number.isInteger(id)) throw new TypeError('message has no id')
    return { id, content, lines }
  } catch (cause) {
    throw new Fault('handshake/protocol', 'malformed control store message', {}, { cause })
  }
}
