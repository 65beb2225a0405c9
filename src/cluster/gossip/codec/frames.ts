/**
 * The wire format of gossip. A *frame* here is one message, encoded as a JSON object. The connection
 * identifies the sender and the receiver.
 *
 * Frames belong to four protocols. HyParView chooses each member's neighbours, and Plumtree broadcasts over
 * the connections to them. Anti-entropy repairs missed broadcasts, by comparing the versions of the *facts*
 * that members publish about themselves. Requests go to one peer, and queries to all.
 */
import * as v from 'valibot'
import { equalBytes, fromUtf8, utf8 } from '#base/lib/bytes.ts'
import { boundedArray, integer } from '#base/lib/schema.ts'
import { PEER_OPTIONS } from '#cluster/gossip/hyparview/messages.ts'
import { ROUND_MAX, TREE_OPTIONS } from '#cluster/gossip/plumtree/messages.ts'
import {
  addressSchema as address,
  entrySchema,
  hashSchema,
  healthReportSchema,
  malformed,
  MEMBERS_MAX,
  pair,
  parseGossip,
  settingFields,
  settingSchema,
  text,
  vectorSchema,
} from './facts.ts'

/**
 * The encoded keep-alive. It is by far the most frequent frame, so encoding and decoding skip JSON for it.
 */
const KEEP_ALIVE = utf8('{"kind":"keepAlive"}')

/** Maximum length of one piece of the genesis file. */
export const PIECE_CHARACTERS_MAX = 65_536
export const QUERY_TIME_MAX_MS = 10_000
const SETTINGS_MAX = 32
/**
 * Maximum number of addresses in a HyParView shuffle: the sender, some of its neighbours, and some of its
 * backup peers.
 */
const SAMPLE_MAX = 1 + PEER_OPTIONS.shuffleActive + PEER_OPTIONS.shufflePassive

const ttl = integer(0, PEER_OPTIONS.activeWalk)
const sample = v.object({
  peers: boundedArray(address, SAMPLE_MAX),
  ages: boundedArray(integer(0, PEER_OPTIONS.ageCyclesMax), SAMPLE_MAX),
})
const id = text(40)
const notice = v.object({ id, tree: address, round: integer(0, ROUND_MAX) })
const timeoutMs = integer(0, QUERY_TIME_MAX_MS)
const stateFields = {
  entries: boundedArray(entrySchema, MEMBERS_MAX),
  settings: boundedArray(settingSchema, SETTINGS_MAX),
}

/** The payload of a broadcast. */
const broadcast = v.variant('kind', [
  v.object({ kind: v.literal('entry'), entry: entrySchema }),
  v.object({ kind: v.literal('setting'), setting: settingSchema }),
  v.object({ kind: v.literal('query'), caller: address, id, timeoutMs }),
])

/**
 * The kinds of work that a member does for its peers. It limits the number of peers separately for each kind,
 * and each peer that it admits holds a *slot*.
 */
const work = v.picklist(['probe', 'fullSync', 'genesis', 'state'])
const request = v.variant('kind', [
  // `scan` checks whether the receiver is available for a kind of work.
  v.object({ kind: v.literal('scan'), work }),
  v.object({ kind: v.literal('fullSync') }),
  v.object({ kind: v.literal('genesis'), hash: hashSchema, from: integer() }),
  // `stateSlot` takes, renews or releases a slot for copying the receiver's state.
  v.object({ kind: v.literal('stateSlot'), action: v.picklist(['hold', 'release']) }),
  v.object({ kind: v.literal('report') }),
  v.object({ kind: v.literal('query'), timeoutMs }),
  v.object({ kind: v.literal('set'), ...settingFields }),
])

/** The schema of the result for each kind of request. */
const RESULTS = {
  scan: v.object({}),
  fullSync: v.object(stateFields),
  /** An empty piece marks the end of the file. */
  genesis: v.object({ piece: text(PIECE_CHARACTERS_MAX, /^/) }),
  stateSlot: v.object({}),
  report: healthReportSchema,
  query: v.object({ responses: boundedArray(pair(address, healthReportSchema), MEMBERS_MAX) }),
  set: v.object({}),
} satisfies Record<Request['kind'], unknown>

/** The schema of all frames. valibot tries the variants in order, so the frequent ones come first. */
const frame = v.variant('kind', [
  // Plumtree
  v.object({ kind: v.literal('gossip'), notice, payload: broadcast }),
  v.object({ kind: v.literal('ihave'), notices: boundedArray(notice, TREE_OPTIONS.batchMax) }),
  v.object({
    kind: v.literal('graft'),
    trees: boundedArray(address, TREE_OPTIONS.treesMax),
    ids: boundedArray(id, TREE_OPTIONS.missingMax),
  }),
  v.object({ kind: v.literal('prune'), tree: address }),

  // HyParView
  v.object({ kind: v.literal('keepAlive') }),
  v.object({ kind: v.literal('join') }),
  v.object({ kind: v.literal('accept') }),
  v.object({ kind: v.literal('reject') }),
  v.object({ kind: v.literal('disconnect') }),
  v.object({ kind: v.literal('forwardJoin'), joiner: address, ttl }),
  v.object({ kind: v.literal('neighbour'), priority: v.picklist(['high', 'low']) }),
  v.object({ kind: v.literal('shuffle'), origin: address, ttl, sample }),
  v.object({ kind: v.literal('shuffleReply'), sample }),

  // Anti-entropy
  v.object({ kind: v.literal('vector'), vector: vectorSchema }),
  // `wanted` holds the sender's versions of the members for which the receiver has newer facts.
  v.object({ kind: v.literal('delta'), ...stateFields, wanted: vectorSchema }),
  // `behind` is sent instead of a `delta` that would be too large. It makes the receiver fetch one peer's
  // whole table of facts with a `fullSync` request.
  v.object({ kind: v.literal('behind') }),

  // Requests and queries
  v.object({ kind: v.literal('request'), id: integer(), request }),
  // Only the caller knows the kind of the request, so it validates the result with `parseResult`.
  v.object({ kind: v.literal('result'), id: integer(), result: v.optional(v.unknown()) }),
  v.object({ kind: v.literal('rejection'), id: integer(), reason: text(2_048) }),
  v.object({ kind: v.literal('queryResponse'), id, report: healthReportSchema }),
])

export type Frame = Readonly<v.InferOutput<typeof frame>>
export type FrameOf<K> = Extract<Frame, { readonly kind: K }>
export type BroadcastPayload = Readonly<v.InferOutput<typeof broadcast>>
export type Work = v.InferOutput<typeof work>
export type Request = Readonly<v.InferOutput<typeof request>>
export type Result<K extends Request['kind']> = Readonly<v.InferOutput<(typeof RESULTS)[K]>>

/** Encodes a frame as JSON, without the `from` and `to` fields that the state machines add to their messages. */
export function encodeFrame(sent: Frame): Uint8Array {
  if (sent.kind === 'keepAlive') return KEEP_ALIVE
  return utf8(JSON.stringify({ ...sent, from: undefined, to: undefined }))
}

/** Parses and validates a frame, and drops its unknown fields. @throws Fault member/malformed */
export function decodeFrame(bytes: Uint8Array): Frame {
  if (equalBytes(bytes, KEEP_ALIVE)) return { kind: 'keepAlive' }

  let value: unknown
  try {
    value = JSON.parse(fromUtf8(bytes))
  } catch {
    throw malformed(' must be JSON')
  }
  return parseGossip(frame, value)
}

/** Validates the result of a request of the given kind. @throws Fault member/malformed */
export function parseResult<K extends Request['kind']>(kind: K, value: unknown): Result<K> {
  return parseGossip<unknown>(RESULTS[kind], value) as Result<K>
}
