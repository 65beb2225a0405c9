/**
 * Looks only at the names of the methods in a body. Most bodies have only calls for replicas, and a replica parses them anyway, so the
 * gateway sends them on without parsing. A glance may be wrong: a name may have escapes, or be part of an argument. So the gateway compares
 * it with the replica's answer, which comes from the parsed body. If they differ, the gateway parses the body too.
 */
import { utf8 } from '#lib/bytes.ts'
import { METHODS } from '#rpc/method-table.ts'
import { joinNeeds, type Needs, needsOf } from '#gateway/routing/needs.ts'

/** A longer body is parsed first, so that an invalid one is not sent to a replica. */
const BODY_BYTES_MAX = 64 * 1024

/** A body whose calls, by their names, are all for replicas and repeatable. */
export interface Glance {
  readonly kind: 'glance'
  readonly body: Uint8Array
  readonly batch: boolean
  readonly count: number
  readonly needs: Needs
  /** Hash of the last method's name. */
  readonly nameHash: number
}

/** Undefined if a call is, or may be, for another role, or may not be repeated. */
export function glanceAt(body: Uint8Array): Glance | undefined {
  if (body.length > BODY_BYTES_MAX) return undefined
  const first = body[0]
  const batch = first === BRACKET
  if (!batch && first !== BRACE) return undefined
  let count = 0
  let hash = 0
  let needs: Needs | undefined
  for (let at = nextName(body, 0); at < body.length; at = nextName(body, at)) {
    for (hash = 0; at < body.length && body[at] !== QUOTE; at++) hash = hashWith(hash, body[at] as number)
    const own = REPLICA_METHODS.get(hash)
    if (own === undefined) return undefined
    needs = joinNeeds(needs ?? own, own)
    count++
    if (!batch) break // the replica checks the rest
  }
  return needs && { kind: 'glance', body, batch, count, needs, nameHash: hash }
}

const QUOTE = '"'.charCodeAt(0)
const COLON = ':'.charCodeAt(0)
const SPACE = ' '.charCodeAt(0)
const BRACE = '{'.charCodeAt(0)
const BRACKET = '['.charCodeAt(0)
const KEY = utf8('"method"')
/** The shift for each byte that may lie under the key's last byte (Horspool 1980). */
const MOVES = new Uint8Array(256).fill(KEY.length)
KEY.subarray(0, -1).forEach((byte, i) => (MOVES[byte] = KEY.length - 1 - i))

/** The start of the next method's name, or the body's length. */
function nextName(body: Uint8Array, from: number): number {
  const last = KEY.length - 1
  for (let end = from + last; end < body.length; end += MOVES[body[end] as number] as number) {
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

/** If two names have one hash, a body is sent to a replica in vain. Nothing else goes wrong. */
const REPLICA_METHODS: ReadonlyMap<number, Needs> = new Map(
  Object.entries(METHODS).flatMap(([name, { where, repeatable }]) =>
    where === 'replica' && repeatable ? [[utf8(name).reduce(hashWith, 0), needsOf(name)] as const] : [],
  ),
)

function hashWith(hash: number, byte: number): number {
  return (Math.imul(hash, 31) + byte) | 0
}
