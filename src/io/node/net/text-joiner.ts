/**
 * Joins the pieces of the messages that an execution client sends on one connection. A witness has many
 * megabytes, so the pieces are joined only once, at the end. A response over the limit is skipped, and its
 * call gets geth's error for that case. Other calls on the connection continue.
 */
export interface TextJoiner {
  /** Takes the next piece of a text. False where the text is over the limit and no call waits for it. */
  add(piece: Buffer): boolean
  /** The text is whole. */
  end(): void
}

export function createTextJoiner(bytesMax: number, onText: (text: string) => void): TextJoiner {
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
/** Room for the beginning of a response, up to its id. */
const ID_BYTES_MAX = 64
/** geth's own words where a result is over its limit. */
const TOO_LARGE = '{"code":-32003,"message":"response too large"}'
