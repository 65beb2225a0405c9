/** Concatenates two results that are JSON lists, without parsing them. Either may be streamed. */
import { type ByteStream, concatStreams, readThrough } from '#base/lib/byte-stream.ts'
import { joinParts } from '#base/lib/bytes.ts'
import type { ForwardResponse } from './master-request.ts'

const CLOSE_LIST = 0x5d
/** The most bytes of a streamed list up to its opening bracket. A node may write white space before it. */
const START_BYTES_MAX = 256

/** Returns true if a response is a list. Only a list of a range query is large enough to be streamed. */
export function isList({ kind, json, streamed }: ForwardResponse): boolean {
  return kind === 'result' && (streamed !== undefined || json.startsWith('['))
}

/** Returns the elements of `first` and then those of `second`, as a stream if either is one. */
export function joinLists(first: ForwardResponse, second: ForwardResponse): ForwardResponse {
  const joined = { ...first, ...(second.isUpstream && { isUpstream: true as const }) }
  if (second.json === '[]') return joined
  if (first.json === '[]') return { ...joined, json: second.json, streamed: second.streamed }
  if (!first.streamed && !second.streamed)
    return { ...joined, json: `${first.json.slice(0, -1)},${second.json.slice(1)}` }

  // A streamed result ends with the brace that closes its response.
  const start = first.streamed ? withoutEnd(first.streamed.stream) : [first.json.slice(0, -1)]
  const end = second.streamed ? withoutStart(second.streamed.stream) : [second.json.slice(1), '}']
  const bytes = [first, second].reduce((sum, { json, streamed }) => sum + (streamed?.bytes ?? json.length), 0)
  return { ...joined, json: '', streamed: { stream: concatStreams([start, [','], end]), bytes } }
}

/** Drops the opening bracket of a streamed list. */
function withoutStart(list: ByteStream): ByteStream {
  let rest: ByteStream | undefined
  return {
    cancel: () => (rest ?? list).cancel(),
    async next() {
      rest ??= (await readThrough(list, '[', START_BYTES_MAX)).rest
      return rest.next()
    },
  }
}

/** Drops the closing bracket of a streamed list, and all that follows it. */
function withoutEnd(list: ByteStream): ByteStream {
  /** The bytes from the last closing bracket so far. */
  let held: Uint8Array[] = []

  return {
    cancel: () => list.cancel(),
    async next() {
      for (let parts = await list.next(); parts !== undefined; parts = await list.next()) {
        const piece = joinParts(parts)
        const at = piece.lastIndexOf(CLOSE_LIST)
        if (at === -1) {
          held.push(piece)
          continue
        }

        const passed = [...held, piece.subarray(0, at)]
        held = [piece.subarray(at)]
        return passed
      }
      return undefined
    },
  }
}
