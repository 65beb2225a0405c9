/**
 * Reads a JSON-RPC response piece by piece, because V8's strings end at 512 MiB. A response is either parsed, or its
 * result is passed on as bytes. Both check that strings and brackets are balanced, but not the whole grammar.
 */
import type { MemoryCheck } from '#base/io/memory-guard.ts'
import type { MessageSink } from '#base/io/net/http.ts'
import { concatAll } from '#base/lib/byte-list.ts'
import { Fault } from '#base/lib/fault.ts'

/**
 * A forwarded response above this size is streamed. These 40 MiB plus geth's limit on a batch response (25
 * MB) fit in the 64 MiB of forwarded responses that a gateway may hold for one request body.
 */
export const STREAMED_BYTES_MIN = 40 * 1024 * 1024

/**
 * The levels of nesting that `parseInPieces` assembles itself: the response, its result, and the lists in the
 * result. JSON.parse reads the values below them.
 */
const BUILT_DEPTH = 3
/** The size limit for the members of a response other than its result. */
const ENVELOPE_BYTES_MAX = 4_096
/** The growth of a response after which free memory is checked again. */
const CHECK_EVERY_BYTES = 16 * 1024 * 1024
const QUOTE = 0x22
const BACKSLASH = 0x5c
const COMMA = 0x2c
const COLON = 0x3a
const OPEN_LIST = 0x5b
const CLOSE_LIST = 0x5d
const OPEN_OBJECT = 0x7b
const CLOSE_OBJECT = 0x7d
/** The bytes that `splitJson` reports as punctuation, and the highest one of white space. */
export const JSON_BYTE = {
  comma: COMMA,
  colon: COLON,
  openList: OPEN_LIST,
  closeList: CLOSE_LIST,
  openObject: OPEN_OBJECT,
  closeObject: CLOSE_OBJECT,
  space: 0x20,
} as const
const decoder = new TextDecoder()

/** How large a response may grow. */
export interface SizeLimits {
  readonly responseBytesMax: number
  /** Checks for free memory. It is set only if the response stays in memory. */
  readonly hasFreeMemory?: MemoryCheck | undefined
}

/**
 * Wraps a sink so that it throws Fault net/response-too-large if the response exceeds its size limit, or if
 * less memory is free than the response has already taken.
 */
export function withinLimits(
  { responseBytesMax, hasFreeMemory }: SizeLimits,
  sink: MessageSink,
): MessageSink {
  let length = 0
  let checked = 0
  return {
    write(piece) {
      length += piece.length
      if (length > responseBytesMax)
        throw tooLarge(`it exceeds --max-response-size (${responseBytesMax} bytes)`)

      if (hasFreeMemory !== undefined && length > checked + CHECK_EVERY_BYTES) {
        checked = length
        if (!hasFreeMemory(length)) throw tooLarge(`there is not enough memory for more than ${length} bytes`)
      }

      sink.write(piece)
    },
    end: () => sink.end(),
  }
}

/** Creates a sink that parses a JSON object or array. It throws Fault net/protocol if that is malformed. */
export function parseInPieces(onValue: (value: unknown) => void): MessageSink {
  /** The values so far of each open container. Those of an object alternate between names and values. */
  const open: unknown[][] = [[]]
  const pieces: Uint8Array[] = []

  return splitJson(BUILT_DEPTH, {
    write: (piece) => void pieces.push(piece),
    punctuation(byte) {
      const values = open.at(-1) as unknown[]
      const value = parsePieces(pieces.splice(0))
      if (value !== undefined) values.push(value)

      if (byte === OPEN_LIST || byte === OPEN_OBJECT) open.push([])
      if (byte !== CLOSE_LIST && byte !== CLOSE_OBJECT) return

      open.pop()
      open.at(-1)?.push(byte === CLOSE_LIST ? values : objectOf(values))
    },
    end: () => onValue(open[0]?.[0]),
  })
}

/** Builds an object from a list in which names and values alternate. */
function objectOf(namesAndValues: readonly unknown[]): unknown {
  const entries: [unknown, unknown][] = []
  for (let i = 0; i < namesAndValues.length; i += 2) entries.push([namesAndValues[i], namesAndValues[i + 1]])
  return Object.fromEntries(entries)
}

/**
 * Creates a sink that passes on only the result of a response. It throws Fault net/protocol if the response is
 * malformed, and net/response-too-large if it has an error, which a node may append to a partial result.
 */
export function extractResult(result: MessageSink): MessageSink {
  const pieces: Uint8Array[] = []
  let envelopeBytes = 0
  let results = 0
  let name: unknown

  return splitJson(1, {
    write(piece) {
      if (name === 'result') return result.write(piece)

      envelopeBytes += piece.length
      if (envelopeBytes > ENVELOPE_BYTES_MAX) throw tooLarge('it is not a result')
      pieces.push(piece)
    },
    punctuation(byte) {
      const value = parsePieces(pieces.splice(0))
      if (name === 'error' && value !== null) throw tooLarge('the server has not completed it')
      name = byte === COLON ? value : undefined
      if (name === 'result') results++
    },
    end() {
      if (results !== 1) throw malformed()
      result.end()
    },
  })
}

/** Counts the logs that begin in a piece of a list of logs. A log has no other object in it, and only hex strings. */
export function countLogs(piece: Uint8Array): number {
  let count = 0
  for (let at = piece.indexOf(OPEN_OBJECT); at !== -1; at = piece.indexOf(OPEN_OBJECT, at + 1)) count++
  return count
}

/**
 * Splits JSON at the brackets, commas and colons of the containers up to `depthMax`. Each of those goes to
 * `out.punctuation`, and the bytes between them to `out.write`. At depth 1, `{"a":[1,2]}` has the punctuation
 * `{`, `:` and `}`, and the bytes `"a"` and `[1,2]`.
 */
export function splitJson(
  depthMax: number,
  out: MessageSink & { punctuation(byte: number): void },
): MessageSink {
  // The state between pieces. `skippedBytes` is 1 if the previous piece ended in a backslash, which escapes the
  // first byte of the next one.
  const state = { depth: 0, isInString: false, skippedBytes: 0 }

  return {
    write(piece) {
      let { depth, isInString } = state
      let at = state.skippedBytes
      let unwrittenFrom = 0
      let nextQuote = -1
      let nextBackslash = -1
      // Returns the next index of a byte, or the piece's length if there is none: `>>> 0` turns -1 into a huge number.
      const find = (byte: number): number => Math.min(piece.indexOf(byte, at) >>> 0, piece.length)

      for (; at < piece.length; at++) {
        if (isInString) {
          // Jump to the next quote or backslash. Each position is reused until the scan has passed it.
          if (nextBackslash < at) nextBackslash = find(BACKSLASH)
          if (nextQuote < at) nextQuote = find(QUOTE)
          at = Math.min(nextQuote, nextBackslash)
          if (at === piece.length) break

          // A backslash escapes the next byte, and a quote ends the string.
          if (at === nextBackslash) at++
          else isInString = false
          continue
        }

        const byte = piece[at] as number
        const opens = byte === OPEN_LIST || byte === OPEN_OBJECT
        const closes = byte === CLOSE_LIST || byte === CLOSE_OBJECT
        isInString = byte === QUOTE

        // Both brackets of a container count as inside it.
        if (opens) depth++
        if (depth <= depthMax && (opens || closes || byte === COMMA || byte === COLON)) {
          if (depth === 0) throw malformed()
          if (at > unwrittenFrom) out.write(piece.subarray(unwrittenFrom, at))
          out.punctuation(byte)
          unwrittenFrom = at + 1
        }
        if (closes) depth--
      }

      if (unwrittenFrom < piece.length) out.write(piece.subarray(unwrittenFrom))
      Object.assign(state, { depth, isInString, skippedBytes: at - piece.length })
    },
    end() {
      if (state.depth > 0) throw malformed()
      out.end()
    },
  }
}

/** Parses the pieces as one JSON value. Returns undefined if they are only white space. @throws Fault net/protocol */
export function parsePieces(pieces: readonly Uint8Array[]): unknown {
  try {
    const text = decoder.decode(pieces.length === 1 ? pieces[0] : concatAll(pieces))
    return text.trim() === '' ? undefined : JSON.parse(text)
  } catch (cause) {
    throw malformed(cause)
  }
}

function malformed(cause?: unknown): Fault {
  return new Fault('net/protocol', 'a large response is not valid JSON-RPC', {}, { cause })
}

function tooLarge(reason: string): Fault {
  return new Fault('net/response-too-large', `response too large: ${reason}`)
}
