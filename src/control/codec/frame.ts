/**
 * A message at the door `control`. Most are text: a line with the JSON `[id, content]`, and further lines for
 * the data of entries. A chunk of a snapshot is a zero byte, the id as u32 (little-endian), and its bytes.
 * An answer has the id of its request. The id 0 marks what members tell each other without an answer.
 */
import { concatBytes, fromUtf8, utf8 } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'

export const TOLD = 0
const CHUNK_HEAD_BYTES = 5

export interface ControlFrame {
  readonly id: number
  readonly content: unknown
  readonly lines?: readonly string[]
}

export function encodeControlFrame({ id, content, lines = [] }: ControlFrame): Uint8Array {
  if (content instanceof Uint8Array)
    return concatBytes(Uint8Array.of(0, id, id >>> 8, id >>> 16, id >>> 24), content)
  return utf8([JSON.stringify([id, content]), ...lines].join('\n'))
}

/** The content does not share the memory of `bytes`. @throws Fault door/protocol */
export function decodeControlFrame(bytes: Uint8Array): ControlFrame {
  try {
    if (bytes[0] === 0) {
      const id = new DataView(bytes.buffer, bytes.byteOffset, bytes.length).getUint32(1, true)
      return { id, content: new Uint8Array(bytes.subarray(CHUNK_HEAD_BYTES)) }
    }
    const lines = fromUtf8(bytes).split('\n')
    const [id, content] = JSON.parse(lines.shift() ?? '') as [number, unknown]
    if (!Number.isInteger(id)) throw new TypeError('it has no id')
    return { id, content, lines }
  } catch (cause) {
    throw new Fault('door/protocol', 'a message at the door of the control store is malformed', {}, { cause })
  }
}
