/** The frames at the door `overlay`: one JSON object each. The connection tells sender and receiver. */
import { fromUtf8, utf8 } from '#lib/bytes.ts'
import { PEER_OPTIONS } from '#gossip/hyparview/messages.ts'
import { ROUND_MAX, TREE_OPTIONS } from '#gossip/plumtree/messages.ts'
import { address, entry, hash, MEMBERS_MAX, pulse, setting, settingText, vector } from './facts.ts'
import { list, malformed, oneOf, pair, record, text, variants, whole } from './shape.ts'

export const PIECE_CHARACTERS_MAX = 65_536
export const QUERY_TIME_MAX_MS = 10_000
const SETTINGS_MAX = 32
const SAMPLE_MAX = 1 + PEER_OPTIONS.shuffleActive + PEER_OPTIONS.shufflePassive

const ttl = whole(PEER_OPTIONS.activeWalk)
const sample = record({
  peers: list(address, SAMPLE_MAX),
  ages: list(whole(PEER_OPTIONS.ageCyclesMax), SAMPLE_MAX),
})
const id = text(40)
const notice = record({ id, tree: address, round: whole(ROUND_MAX) })
const timeoutMs = whole(QUERY_TIME_MAX_MS)
const knowledge = { entries: list(entry, MEMBERS_MAX), settings: list(setting, SETTINGS_MAX) }

/** The payload of a broadcast. */
const news = variants({ entry: { entry }, setting: { setting }, query: { asker: address, id, timeoutMs } })

/** Each kind of work has its own admission. */
const work = oneOf('probe', 'copy', 'genesis', 'state')
const request = variants({
  scan: { work },
  copy: {},
  genesis: { hash, from: whole() },
  stateSlot: { wish: oneOf('hold', 'release') },
  pulse: {},
  query: { timeoutMs },
  set: settingText,
})
export const RESULTS = {
  scan: record({}),
  copy: record(knowledge),
  /** An empty piece ends the file. */
  genesis: record({ piece: text(PIECE_CHARACTERS_MAX, /^/) }),
  stateSlot: record({}),
  pulse,
  query: record({ answers: list(pair(address, pulse), MEMBERS_MAX) }),
  set: record({}),
} satisfies Record<Request['kind'], unknown>

const frame = variants({
  ...{ join: {}, accept: {}, reject: {}, disconnect: {}, keepAlive: {} },
  forwardJoin: { joiner: address, ttl },
  neighbour: { priority: oneOf('high', 'low') },
  shuffle: { origin: address, ttl, sample },
  shuffleReply: { sample },

  gossip: { notice, payload: news },
  ihave: { notices: list(notice, TREE_OPTIONS.batchMax) },
  graft: { trees: list(address, TREE_OPTIONS.treesMax), ids: list(id, TREE_OPTIONS.missingMax) },
  prune: { tree: address },

  vector: { vector },
  /** `wanted`: the sender's versions of the members about which the receiver knows more. */
  delta: { ...knowledge, wanted: vector },
  /** In place of a delta that would be too large. */
  behind: {},

  ask: { id: whole(), request },
  /** The asker checks it with RESULTS. */
  result: { id: whole(), result: (value) => value },
  refusal: { id: whole(), why: text(2_048) },
  answer: { id, pulse },
})

export type Frame = ReturnType<typeof frame>
export type FrameOf<K> = Extract<Frame, { readonly kind: K }>
export type News = ReturnType<typeof news>
export type Work = ReturnType<typeof work>
export type Request = ReturnType<typeof request>
export type Result<K extends Request['kind']> = ReturnType<(typeof RESULTS)[K]>

export function encodeFrame(sent: Frame): Uint8Array {
  return utf8(JSON.stringify({ ...sent, from: undefined, to: undefined }))
}

/** @throws Fault member/malformed */
export function decodeFrame(bytes: Uint8Array): Frame {
  let value: unknown
  try {
    value = JSON.parse(fromUtf8(bytes))
  } catch {
    return malformed('JSON')
  }
  return frame(value)
}
