/**
 * Reassembles the fragments of the messages that an execution client sends on one connection. A witness is
 * many megabytes long, so the fragments are concatenated only once, at the end. An oversized response is
 * skipped and replaced by geth's "response too large" error, so other calls on the connection are not
 * affected.
 */
export interface MessageAssembler {
  /** Adds the next fragment. Returns false if the message is oversized and is not the response to a call. */
  add(piece: Buffer): boolean
  /** Completes the current message. */
  end(): void
}

export function createMessageAssembler(bytesMax: number, onText: (text: string) => void): MessageAssembler {
  let pieces: Buffer[] = []
  let length = 0
  let isSkipping = false
  return {
    add(piece) {
      if (isSkipping) return true
      pieces.push(piece)
      length += piece.length
      if (length <= bytesMax) return true
      const [, id] = RESPONSE.exec(Buffer.concat(pieces, ID_BYTES_MAX).toString()) ?? []
      if (id !== undefined) onText(`{"jsonrpc":"2.0","id":${id},"error":${TOO_LARGE}}`)
      isSkipping = true
      pieces = []
      return id !== undefined
    },
    end() {
      if (!isSkipping && length > 0) onText(Buffer.concat(pieces).toString())
      isSkipping = false
      pieces = []
      length = 0
    },
  }
}

const RESPONSE = /^\{"jsonrpc":"2\.0","id":(\d+),/
/** Enough bytes for the start of a response, up to its ID. */
const ID_BYTES_MAX = 64
/** geth's error for a result over its size limit. */
const TOO_LARGE = '{"code":-32003,"message":"response too large"}'
