/**
 * A large JSON-RPC response that is kept as the bytes that have arrived, so that the thread which reads the socket
 * need not parse it. It can be sent to another thread whole, or its longest list can be cut into slices, each of which
 * is parsed on its own.
 *
 * A small response is parsed on arrival, so every function here also takes a result that is parsed already.
 */
import type { TimeSlices } from '#base/io/time-slices.ts'
import { concatAll } from '#base/lib/byte-list.ts'
import { release, sizeOf } from '#base/lib/bytes.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import { jsonObject } from '#ethereum/chain/codec/json-fields.ts'
import { JSON_BYTE, parsePieces, splitJson } from './large-responses.ts'

/** The size above which a response is left unparsed, if its caller allows that. Parsing this much takes under 1 ms. */
export const UNPARSED_BYTES_MIN = 64 * 1024
/** The deepest nesting that is accepted in a result, because comparing, cloning and serializing are recursive. */
const DEPTH_MAX = 64
/** The size from which a response is worth freeing by hand. */
const RELEASED_BYTES_MIN = 1024 * 1024
const OPEN = Uint8Array.of(JSON_BYTE.openList)
const COMMA = Uint8Array.of(JSON_BYTE.comma)
const CLOSE = Uint8Array.of(JSON_BYTE.closeList)

/** Stands in for a call's result, and has the whole message. No parsed JSON can be taken for one. */
export interface UnparsedResponse {
  readonly pieces: readonly [Uint8Array, ...Uint8Array[]]
}

/** Some items of a list, as values or as the JSON text of a list. */
export type JsonSlice = readonly unknown[] | Uint8Array

export interface JsonItems {
  /** The bytes of each item, or 0 if it is parsed already. */
  readonly sizes: readonly number[]
  /** Returns the items at these indexes. Text is copied into a new array. */
  slice(indexes: readonly number[]): JsonSlice
  /** Frees the response's memory at once. V8 would keep it until its next full collection. */
  release(): void
}

/** Returns whether a call's result is an unparsed response. */
export function isUnparsed(result: unknown): result is UnparsedResponse {
  return (result as Partial<UnparsedResponse> | null | undefined)?.pieces?.[0] instanceof Uint8Array
}

/** Returns a call's result as a value. @throws Fault chain/malformed */
export function parseResult(result: unknown): unknown {
  if (!isUnparsed(result)) return checkDepth(result)

  // Check for an error, because a node that streams a result may append one to a part of it.
  const response = jsonObject(parse(result.pieces), 'a response')
  if (!response['error']) return checkDepth(response['result'])
  throw new Fault('chain/malformed', 'the response has both a result and an error')
}

/** Returns the items of a slice as values. @throws Fault chain/malformed */
export function parseSlice(slice: JsonSlice): readonly unknown[] {
  return slice instanceof Uint8Array ? checkDepth(parse([slice]) as unknown[]) : slice
}

/**
 * Separates the items of a list from the rest of a result, without parsing them. `rest` has an empty list in their
 * place. If there is no such list, `rest` is the whole result, and there are no items.
 *
 * @param field the list's name in the result, or undefined if the result itself is the list
 * @throws Fault chain/malformed
 */
export async function splitList(
  result: unknown,
  field: string | undefined,
  slices: TimeSlices,
): Promise<{ readonly rest: unknown; readonly items: JsonItems }> {
  if (!isUnparsed(result)) return splitParsed(checkDepth(result), field)

  const splitter = createSplitter(field === undefined ? ['result'] : ['result', field])
  for (const piece of result.pieces) {
    if (slices.isOver()) await slices.pause()
    asMalformed(() => splitter.sink.write(piece))
  }

  const { rest, items } = splitter
  const slice = (indexes: readonly number[]): Uint8Array => {
    const parts = indexes.flatMap((index) => [COMMA, ...(items[index] ?? [])])
    return concatAll([OPEN, ...parts.slice(1), CLOSE])
  }
  const sizes = items.map((parts) => parts.reduce((sum, { length }) => sum + length, 0))
  return {
    rest: parseResult({ pieces: [concatAll(rest)] }),
    items: { sizes, slice, release: () => releasePieces(result.pieces) },
  }
}

/** Frees the pieces of a large message that share their buffer with no other. */
function releasePieces(pieces: readonly Uint8Array[]): void {
  if (sizeOf(pieces) < RELEASED_BYTES_MIN) return
  for (const piece of pieces) if (piece.length === piece.buffer.byteLength) release(piece)
}

function splitParsed(result: unknown, field: string | undefined): Awaited<ReturnType<typeof splitList>> {
  const list = field === undefined ? result : (result as Record<string, unknown> | null | undefined)?.[field]
  const values: readonly unknown[] = Array.isArray(list) ? list : []
  const items: JsonItems = {
    sizes: values.map(() => 0),
    slice: (indexes) => indexes.map((i) => values[i]),
    release() {},
  }

  if (!Array.isArray(list)) return { rest: result, items }
  return { rest: field === undefined ? [] : { ...(result as object), [field]: [] }, items }
}

/** Creates a sink that sorts the bytes of a message into the items of the list at `path`, and the rest. */
function createSplitter(path: readonly string[]) {
  const rest: Uint8Array[] = []
  const items: Uint8Array[][] = []
  /** The name of the current member in each open container. */
  const names: unknown[] = []
  let isInList = false
  let written: Uint8Array[] = []

  const sink = splitJson(path.length + 1, {
    write: (piece) => void written.push(piece),
    punctuation(byte) {
      const before = written
      written = []

      if (isInList) {
        const isEmptyList = items.length === 0 && byte === JSON_BYTE.closeList
        if (!isBlank(before)) items.push(before)
        else if (!isEmptyList) throw new Fault('chain/malformed', 'a list in the response lacks an item')

        if (byte === JSON_BYTE.comma) return
        isInList = false
      } else {
        rest.push(...before)
      }
      rest.push(Uint8Array.of(byte))

      if (byte === JSON_BYTE.colon) names[names.length - 1] = parsePieces(before)
      if (byte === JSON_BYTE.closeList || byte === JSON_BYTE.closeObject) names.pop()
      if (byte !== JSON_BYTE.openList && byte !== JSON_BYTE.openObject) return

      // If the name occurs twice, keep the last list, as JSON.parse does.
      const isAtPath = names.length === path.length && path.every((name, i) => name === names[i])
      isInList = isAtPath && byte === JSON_BYTE.openList
      if (isInList) items.length = 0
      names.push(undefined)
    },
    end() {},
  })
  return { sink, rest, items }
}

function isBlank(pieces: readonly Uint8Array[]): boolean {
  return pieces.every((piece) => piece.every((byte) => byte <= JSON_BYTE.space))
}

function parse(pieces: readonly Uint8Array[]): unknown {
  return asMalformed(() => parsePieces(pieces))
}

function asMalformed<T>(read: () => T): T {
  try {
    return read()
  } catch (cause) {
    if (!(cause instanceof Fault)) throw cause
    throw new Fault('chain/malformed', messageOf(cause), {}, { cause })
  }
}

/** Returns a result unless it is nested too deeply. An unparsed one is checked when it is parsed. @throws Fault chain/malformed */
export function checkDepth<T>(value: T): T {
  if (isUnparsed(value) || !isDeeperThan(value, DEPTH_MAX)) return value
  throw new Fault('chain/malformed', `JSON has more than ${DEPTH_MAX} levels of nesting`)
}

function isDeeperThan(value: unknown, levels: number): boolean {
  if (typeof value !== 'object' || value === null) return false
  if (levels === 0) return true
  if (Array.isArray(value)) return value.some((inner) => isDeeperThan(inner, levels - 1))

  // Avoid `Object.values`, which would allocate a list for every log.
  for (const name in value)
    if (isDeeperThan((value as Record<string, unknown>)[name], levels - 1)) return true
  return false
}
