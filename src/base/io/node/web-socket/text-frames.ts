/**
 * Takes the text messages out of the frames that a server sends (RFC 6455 §5.2), as their bytes arrive. `ws` can only
 * deliver a whole message, for which it needs twice its size in memory. It still gets every other frame, so it
 * responds to pings and rejects what breaks the protocol.
 */
import type { MessageSink } from '#base/io/net/http.ts'
import { Fault } from '#base/lib/fault.ts'

const FIN = 0x80
const MASKED = 0x80
const CONTINUATION = 0
const TEXT = 1
const CLOSE = 8
/** The lengths which say that the real one follows in two or eight bytes. */
const LENGTH_16 = 126
const LENGTH_64 = 127

/** Returns a function that consumes the next bytes. It throws Fault net/protocol, and whatever `messages` throws. */
export function splitTextFrames(
  messages: MessageSink,
  others: (bytes: Buffer) => void,
): (bytes: Buffer) => void {
  /** The header of the current frame, as far as it has arrived. */
  const header: number[] = []
  /** The rest of its payload, once the header is complete. */
  let left: number | undefined
  let isText = false
  let isFinal = true
  const readHeader = (): number | undefined => {
    const [first = 0, second = 0] = header
    const opcode = first & ~FIN
    const length = second & ~MASKED
    if (header.length < (length === LENGTH_64 ? 10 : length === LENGTH_16 ? 4 : 2)) return undefined
    isText = opcode < CLOSE
    if (isText && (second & MASKED || opcode !== (isFinal ? TEXT : CONTINUATION)))
      throw new Fault('net/protocol', 'received a binary or malformed WebSocket message, expected text')
    if (isText) isFinal = first >= FIN
    else others(Buffer.from(header))
    return header
      .splice(0)
      .slice(2)
      .reduce((sum, byte) => 256 * sum + byte, length < LENGTH_16 ? length : 0)
  }
  return (bytes) => {
    for (let at = 0; at < bytes.length; ) {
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
