/**
 * Client-side WebSocket framing (RFC 6455 §5): reads unmasked server frames and writes masked client frames.
 */
import { randomFillSync } from 'node:crypto'

export const OPCODE = { continuation: 0, text: 1, close: 8, ping: 9, pong: 10 } as const

export interface FrameHandler {
  /** Receives the next fragment of a text message. Returning false stops the reader. */
  piece(bytes: Buffer): boolean
  /** Called when the message is complete. */
  end(): void
  control(opcode: number, payload: Buffer): void
  /** Called for a frame that a server without extensions must not send. */
  malformed(what: string): void
}

const FINAL = 0x80
const RESERVED = 0x70
const MASKED = 0x80
const CONTROL_BYTES_MAX = 125

/** Creates a frame parser. Call the returned function with each chunk of bytes from the connection. */
export function frameReader(on: FrameHandler): (bytes: Buffer) => void {
  let header = Buffer.alloc(0)
  let control = Buffer.alloc(0)
  /** The payload bytes still to come, or undefined while the header is incomplete. */
  let left: number | undefined
  let isStopped = false
  const reject = (what: string): void => {
    isStopped = true
    on.malformed(what)
  }

  const endFrame = (): void => {
    const first = header[0] as number
    if ((first & 0x0f) >= OPCODE.close) on.control(first & 0x0f, control)
    else if ((first & FINAL) !== 0) on.end()
    header = control = Buffer.alloc(0)
    left = undefined
  }

  return (bytes) => {
    while (!isStopped && bytes.length > 0) {
      if (left === undefined) {
        const taken = Math.min(bytes.length, headerBytes(header) - header.length)
        header = Buffer.concat([header, bytes.subarray(0, taken)])
        bytes = bytes.subarray(taken)
        if (header.length < headerBytes(header)) continue
        const problem = validateHeader(header)
        if (problem !== undefined) return reject(problem)
        left = payloadBytes(header)
      } else {
        const piece = bytes.subarray(0, left)
        bytes = bytes.subarray(piece.length)
        left -= piece.length
        if (((header[0] as number) & 0x0f) >= OPCODE.close) control = Buffer.concat([control, piece])
        else if (!on.piece(piece)) isStopped = true
      }
      if (left === 0 && !isStopped) endFrame()
    }
  }
}

/** The header's length, as far as the bytes received so far determine it. */
function headerBytes(header: Buffer): number {
  const length = (header[1] ?? 0) & 0x7f
  if (length === 126) return 2 + 2
  if (length === 127) return 2 + 8
  return 2
}

function payloadBytes(header: Buffer): number {
  if (header.length === 2) return (header[1] as number) & 0x7f
  return header.length === 4 ? header.readUInt16BE(2) : Number(header.readBigUInt64BE(2))
}

function validateHeader(header: Buffer): string | undefined {
  const [first = 0, second = 0] = header
  const opcode = first & 0x0f
  if ((first & RESERVED) !== 0) return 'a frame with an extension that was not negotiated'
  if ((second & MASKED) !== 0) return 'a masked frame'
  if (!Object.values<number>(OPCODE).includes(opcode)) return `a frame of type ${opcode}`
  if (opcode >= OPCODE.close && payloadBytes(header) > CONTROL_BYTES_MAX) return 'an oversized control frame'
  return undefined
}

/** Returns the 7-bit length field for a payload's length, and the size of the extended length after it. */
function lengthEncoding(length: number): { readonly lengthField: number; readonly lengthBytes: number } {
  if (length <= CONTROL_BYTES_MAX) return { lengthField: length, lengthBytes: 0 }
  if (length < 65_536) return { lengthField: 126, lengthBytes: 2 }
  return { lengthField: 127, lengthBytes: 8 }
}

/** Encodes a whole message as one masked frame. */
export function clientFrame(opcode: number, payload: Buffer): Buffer {
  const { length } = payload
  const { lengthField, lengthBytes } = lengthEncoding(length)
  const frame = Buffer.alloc(2 + lengthBytes + 4 + length)
  frame[0] = FINAL | opcode
  frame[1] = MASKED | lengthField
  if (lengthBytes === 2) frame.writeUInt16BE(length, 2)
  if (lengthBytes === 8) frame.writeBigUInt64BE(BigInt(length), 2)
  const mask = randomFillSync(frame, 2 + lengthBytes, 4).subarray(2 + lengthBytes, 6 + lengthBytes)
  for (let i = 0; i < length; i++)
    frame[6 + lengthBytes + i] = (payload[i] as number) ^ (mask[i & 3] as number)
  return frame
}
