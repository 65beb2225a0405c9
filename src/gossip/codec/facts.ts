/** What members tell about themselves, and the soft settings. The shapes below are the format. */
import { list, oneOf, optional, pair, record, type Shape, text, whole } from './shape.ts'

export const MEMBERS_MAX = 2_048
export const VOTES_MAX = 32
export const OFFERS_MAX = 4
export const TOP_MAX = 16
export const SKETCH_REGISTERS = 256

export const address = text(128, /^\P{Cc}+$/u)
export const hash = text(66, /^0x[\da-f]{64}$/)

const offer = record({ generation: whole(), block: whole() })

/** Who a member is and what it serves. */
export const card = record({
  name: text(255),
  /** `replica`, `master`, `gateway`, `feed host`, `dashboard` … */
  role: text(32),
  cluster: optional(text(255)),
  /** Where it serves its role. */
  link: optional(address),
  /** Of a master. The address of a feed never holds credentials. */
  feed: optional(record({ address: text(1_024), chainId: whole() })),
  /** Of a master whose client changes its state without a block. */
  isForDevelopment: optional(oneOf(true, false)),
  /** keccak-256 of the genesis file that it gives. */
  genesis: optional(hash),
  /** Of a replica: it has the whole state from before the feed, or copies it from a client. */
  state: optional(oneOf('whole', 'copying')),
  /** The newest whole snapshot of each generation that it gives at its link. */
  snapshots: optional(list(offer, OFFERS_MAX)),
  /** Of a replica that has not caught up yet. */
  isStarting: optional(oneOf(true)),
  hasLeft: optional(oneOf(true)),
})

/** A sign of life, with the numbers that change. `load` is requests a second. */
export const pulse = record({
  head: optional(whole()),
  generation: optional(whole()),
  load: optional(whole()),
})

/** Members that it could not reach. `atMs` is the reporter's uptime. */
const votes = list(record({ against: address, incarnation: whole(), atMs: whole() }), VOTES_MAX)

/** The most frequent names with their counts. No other name has a count above `rest`. */
const ranking = record({ top: list(pair(text(64), whole()), TOP_MAX), rest: whole() })
/** `sketch` counts distinct contracts (gossip/membership/distinct.ts). */
const trend = record({ methods: ranking, contracts: ranking, sketch: text(SKETCH_REGISTERS, /^[\da-z]*$/) })

/** The version of a fact is its owner's uptime in milliseconds when it told the fact. */
const fact = <T>(value: Shape<T>) => optional(record({ version: whole(), value }))
export const TOPICS = ['card', 'pulse', 'votes', 'trend'] as const

/** Some facts of one member. `upMs` is its uptime now, as the sender reckons; so no two clocks must agree. */
export const entry = record({
  owner: address,
  incarnation: whole(),
  upMs: whole(),
  facts: record({ card: fact(card), pulse: fact(pulse), votes: fact(votes), trend: fact(trend) }),
})

/** For each member: its incarnation, then the version of each topic. */
export const vector = list(pair(address, list(whole(), 1 + TOPICS.length)), MEMBERS_MAX)

export const settingText = { name: text(32), value: text(1_024) }
export const setting = record({ ...settingText, stamp: whole() })

export type Card = ReturnType<typeof card>
export type Offer = ReturnType<typeof offer>
export type Pulse = ReturnType<typeof pulse>
export type Ranking = ReturnType<typeof ranking>
export type Trend = ReturnType<typeof trend>
export type Entry = ReturnType<typeof entry>
export type Facts = Entry['facts']
export type Topic = (typeof TOPICS)[number]
export type Vector = ReturnType<typeof vector>
export type Setting = ReturnType<typeof setting>
