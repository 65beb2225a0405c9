/**
 * Fast path for routing: finds the method names in a JSON-RPC request body without parsing it.
 *
 * Most bodies contain only calls for replicas, which parse them anyway, so the gateway passes them on
 * unparsed. The scan can be wrong, because a name may contain escapes or be part of an argument. So the
 * gateway compares it with the replica's response, which is based on the parsed body, and parses the body
 * itself if they differ.
 */
import { utf8 } from '#base/lib/bytes.ts'
import { METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { mergeRequirements, type Requirements, requirementsOf } from '#gateway/routing/requirements.ts'

/**
 * The longest batch that is scanned. A longer one is parsed first, so that it does not reach a replica if it
 * is invalid.
 */
const BATCH_BYTES_MAX = 64 * 1024
/**
 * The longest single call that is scanned, such as a large multicall. The scan stops at its first method
 * name.
 */
const CALL_BYTES_MAX = 1024 * 1024

/** A body whose method names are all idempotent replica reads. */
export interface MethodScan {
  readonly kind: 'scan'
  readonly body: Uint8Array
  readonly batch: boolean
  readonly count: number
  readonly methods: readonly string[]
  /** What a replica must store to serve all of the calls, and whether they are cheap or expensive. */
  readonly needs: Requirements
  /** Hash of the last method's name. */
  readonly nameHash: number
}

/**
 * Finds the method names in a JSON-RPC body without parsing it.
 *
 * @returns what routing needs, or undefined unless every method is an idempotent replica read. The caller
 *   then parses the body.
 */
export function scanMethods(body: Uint8Array): MethodScan | undefined {
  const first = body[0]
  const batch = first === BRACKET
  if (!batch && first !== BRACE) return undefined
  if (body.length > (batch ? BATCH_BYTES_MAX : CALL_BYTES_MAX)) return undefined

  const methods: string[] = []
  let hash = 0
  let needs: Requirements | undefined
  for (let at = nextName(body, 0); at < body.length; at = nextName(body, at)) {
    for (hash = 0; at < body.length && body[at] !== QUOTE; at++) hash = hashWith(hash, body[at] as number)
    const own = REPLICA_METHODS.get(hash)
    if (own === undefined) return undefined

    needs = mergeRequirements(needs ?? own.needs, own.needs)
    methods.push(own.name)
    if (!batch) break // a single call has one method, and the replica validates the rest of it
  }

  return needs && { kind: 'scan', body, batch, count: methods.length, methods, needs, nameHash: hash }
}

const QUOTE = '"'.charCodeAt(0)
const COLON = ':'.charCodeAt(0)
const SPACE = ' '.charCodeAt(0)
const BRACE = '{'.charCodeAt(0)
const BRACKET = '['.charCodeAt(0)
const KEY = utf8('"method"')
/** Boyer-Moore-Horspool shift table for `KEY` (Horspool 1980). */
const SHIFTS = new Uint8Array(256).fill(KEY.length)
for (const [i, byte] of KEY.subarray(0, -1).entries()) SHIFTS[byte] = KEY.length - 1 - i

/** Returns the offset of the next method name, or the length of the body if there is none. */
function nextName(body: Uint8Array, from: number): number {
  const last = KEY.length - 1
  for (let end = from + last; end < body.length; end += SHIFTS[body[end] as number] as number) {
    if (body[end] !== QUOTE || !isKey(body, end - last)) continue

    let next = end + 1
    if (body[next++] !== COLON) continue
    if (body[next] === SPACE) next++
    if (body[next] === QUOTE) return next + 1
  }
  return body.length
}

function isKey(body: Uint8Array, at: number): boolean {
  for (let i = 0; i < KEY.length; i++) if (body[at + i] !== KEY[i]) return false
  return true
}

/** Replica methods by name hash. A collision only sends a body to a replica unnecessarily. */
const REPLICA_METHODS: ReadonlyMap<number, { readonly name: string; readonly needs: Requirements }> = new Map(
  Object.entries(METHODS)
    .filter(([, { where, repeatable }]) => where === 'replica' && repeatable)
    .map(([name]) => [utf8(name).reduce(hashWith, 0), { name, needs: requirementsOf(name) }] as const),
)

function hashWith(hash: number, byte: number): number {
  return (Math.imul(hash, 31) + byte) | 0
}
