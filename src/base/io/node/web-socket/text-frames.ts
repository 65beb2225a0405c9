/**
 * Extracts the text messages from the frames that a server sends (RFC 6455 §5.2), as their bytes arrive. `ws`
 * can only deliver a whole message, for which it needs twice the message's size in memory. All other frames
 * still go to `ws`, so it responds to pings and rejects protocol violations.
 */
import type { MessageSink } from '#base/io/net/http.ts'
import { Fault } from '#base/lib/fault.ts'

const FIN = 0x80
const MASKED = 0x80
const CONTINUATION = 0
const TEXT = 1
const CLOSE = 8
/** The values of a header's length field which mean that the real length follows in two or eight bytes. */
const LENGTH_16 = 126
const LENGTH_64 = 127

/**
 * Returns a function that consumes the next bytes. It writes text messages to `messages`, and passes control
 * frames to `others`. It throws Fault net/protocol, and whatever `messages` throws.
 */
export function splitTextFrames(
  messages: MessageSink,
  others: (bytes: Buffer) => void,
): (bytes: Buffer) => void {
  /** The header of the current frame, as far as it has arrived. */
  const header: number[] = []
  /** The bytes of the frame's payload that have yet to arrive. Undefined until the header is complete. */
  let left: number | undefined
  let isText = false
  let isFinal = true

  /** Processes the header if it is complete, and returns the length of its payload. Otherwise returns undefined. */
  const readHeader = (): number | undefined => {
    const [first = 0, second = 0] = header
    const opcode = first & ~FIN
    const length = second & ~MASKED
    if (header.length < headerBytesOf(length)) return undefined

    // Every frame that is not a control frame must be unmasked, and must start or continue a text message.
    isText = opcode < CLOSE
    if (isText) {
      const expectedOpcode = isFinal ? TEXT : CONTINUATION
      if (second & MASKED || opcode !== expectedOpcode)
        throw new Fault('net/protocol', 'received a binary or malformed WebSocket message, expected text')
      isFinal = first >= FIN
    } else {
      others(Buffer.from(header))
    }

    const extendedLength = header.splice(0).slice(2)
    if (length < LENGTH_16) return length
    return extendedLength.reduce((sum, byte) => 256 * sum + byte, 0)
  }

  return (bytes) => {
    for (let at = 0; at < bytes.length;) {
      if (left === undefined) {
        header.push(bytes[at++] as number)
        left = readHeader()
      } else {
        const piece = bytes.subarray(at, at + left)
        at += piece.length
        left -= piece.length
        if (isText) messages.write(piece)
        else others(piece)
      }

      if (left !== 0) continue
      left = undefined
      if (isText && isFinal) messages.end()
    }
  }
}

/** Returns the size of an unmasked frame's header, given its length field. */
function headerBytesOf(lengthField: number): number {
  if (lengthField === LENGTH_64) return 10
  if (lengthField === LENGTH_16) return 4
  return 2
}
