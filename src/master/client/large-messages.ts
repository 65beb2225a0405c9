/**
 * Reads the messages of a node that exceed `UNPARSED_BYTES_MIN`. If the call has asked for it, a response
 * is passed on as the bytes that have arrived. Any other is parsed at its end, or as it arrives if it is too large to
 * buffer.
 */
import type { MessageSink } from '#base/io/net/http.ts'
import { concatAll } from '#base/lib/byte-list.ts'
import { parseInPieces, type SizeLimits, withinLimits } from '#ethereum/rpc/client/large-responses.ts'
import type { UnparsedResponse } from '#ethereum/rpc/client/unparsed-response.ts'
import { RESPONSE_BYTES_MAX } from '#master/client-limits.ts'
import type { CallTracker } from './calls.ts'

/** A response has only its version and its ID before or after the result. */
const BEFORE_RESULT = /^\s*\{\s*(?:"jsonrpc"\s*:\s*"2\.0"\s*,\s*|"id"\s*:\s*(\d+)\s*,\s*)*"result"/
const ID_AFTER_RESULT = /,\s*"id"\s*:\s*(\d+)\s*(?:,\s*"jsonrpc"\s*:\s*"2\.0"\s*)?\}\s*$/
/** Enough bytes for either pattern. */
const EDGE_BYTES = 128
const decoder = new TextDecoder()

export interface LargeMessageDeps {
  readonly calls: Pick<CallTracker, 'accept' | 'wantsUnparsed'>
  readonly onText: (text: string) => void
  readonly sizeLimits: SizeLimits
  /** The call that the message belongs to, if the transport knows. */
  readonly id?: number | undefined
}

/** Creates the sink for one message. It throws Fault net/response-too-large and net/protocol. */
export function readLargeMessage({ calls, onText, sizeLimits, id }: LargeMessageDeps): MessageSink {
  let pieces: Uint8Array[] = []
  let length = 0
  /** Takes the message once it has exceeded the buffer. */
  let beyond: MessageSink | undefined

  /** Returns the call that the message responds to, if that wants it unparsed. */
  const unparsedCall = (ending: string): number | undefined => {
    const start = BEFORE_RESULT.exec(textOf(pieces.slice(0, EDGE_BYTES), 'start'))
    const found = id ?? Number(start?.[1] ?? ID_AFTER_RESULT.exec(ending)?.[1])
    return start !== null && calls.wantsUnparsed(found) ? found : undefined
  }
  const passOn = (call: number): void =>
    calls.accept({ result: { pieces } as unknown as UnparsedResponse }, call)

  const openBeyond = (): MessageSink => {
    const call = unparsedCall('')
    const sink =
      call === undefined
        ? parseInPieces((response) => calls.accept(response, id))
        : { write: (piece: Uint8Array) => void pieces.push(piece), end: () => passOn(call) }

    const limited = withinLimits(sizeLimits, sink)
    const buffered = pieces
    pieces = []
    for (const piece of buffered) limited.write(piece)
    return limited
  }

  return {
    write(piece) {
      if (beyond !== undefined) return beyond.write(piece)

      pieces.push(piece)
      length += piece.length
      if (length > RESPONSE_BYTES_MAX) beyond = openBeyond()
    },
    end() {
      if (beyond !== undefined) return beyond.end()

      const call = unparsedCall(textOf(pieces.slice(-EDGE_BYTES), 'end'))
      if (call === undefined) onText(decoder.decode(concatAll(pieces)))
      else passOn(call)
    },
  }
}

/** Decodes the first or the last bytes of some pieces. */
function textOf(pieces: readonly Uint8Array[], edge: 'start' | 'end'): string {
  const cut = (bytes: Uint8Array) =>
    edge === 'start' ? bytes.subarray(0, EDGE_BYTES) : bytes.subarray(-EDGE_BYTES)
  return decoder.decode(cut(concatAll(pieces.map(cut))))
}
