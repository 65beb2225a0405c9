/**
 * Reassembles the fragments of the messages that a node sends on one connection. A witness is
 * many megabytes long, so the fragments are concatenated only once, at the end.
 *
 * A message over `bytesMax` is not kept in memory. It is written piece by piece to the sink that `overflow`
 * opens. Without `overflow`, the message is skipped, and geth's "response too large" error is delivered with
 * its ID instead, so other calls on the connection are not affected.
 */
import type { MessageSink, Overflow } from '#base/io/net/http.ts'
import { Fault, faultCode } from '#base/lib/fault.ts'

const RESPONSE = /^\{"jsonrpc":"2\.0","id":(\d+),/
/** Enough bytes for the start of a response, up to its ID. */
const ID_BYTES_MAX = 64
/** geth's error for a result over its size limit. */
const TOO_LARGE = '{"code":-32003,"message":"response too large"}'

const SKIP: MessageSink = { write() {}, end() {} }

/**
 * Creates a sink that receives the messages one after another, and passes each complete one to `onText`. The
 * sink throws Fault net/response-too-large if it skips a message that is not the response to a call, and
 * rethrows any other error of `overflow`.
 */
export function createMessageAssembler(
  bytesMax: number,
  onText: (text: string) => void,
  overflow?: Overflow,
): MessageSink {
  const pieces: Uint8Array[] = []
  let length = 0
  let sink: MessageSink | undefined
  let id: string | undefined

  return {
    write(piece) {
      pieces.push(piece)
      length += piece.length
      if (length <= bytesMax) return

      // The message is oversized. Remember its ID, and move its pieces to the overflow sink.
      if (sink === undefined) id = RESPONSE.exec(Buffer.concat(pieces, ID_BYTES_MAX).toString())?.[1]
      const taken = pieces.splice(0)
      try {
        sink ??= overflow?.()
        if (sink === undefined) throw new Fault('net/response-too-large', `message exceeds ${bytesMax} bytes`)
        for (const each of taken) sink.write(each)
      } catch (error) {
        sink = SKIP
        if (id === undefined || faultCode(error) !== 'net/response-too-large') throw error
        onText(`{"jsonrpc":"2.0","id":${id},"error":${TOO_LARGE}}`)
      }
    },
    end() {
      if (sink !== undefined) sink.end()
      else if (length > 0) onText(Buffer.concat(pieces).toString())

      sink = undefined
      pieces.length = 0
      length = 0
    },
  }
}
