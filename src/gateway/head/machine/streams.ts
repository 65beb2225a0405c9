/** The streams to replicas and masters: which have a vote, and which may be asked. */
import { type NeededPart, type Part, unionOf } from '#chain/part.ts'
import { type Claims, createClaims, isTrusted, type Role, stepClaims, vouchesFor } from './claims.ts'
import { type DecidedHead, sameHead } from '#chain/block/decided-head.ts'
import { createLiveness, isAlive, type Liveness, stepLiveness } from './liveness.ts'

/** A silent replica keeps its vote for this long. Otherwise a wrong replica would decide alone as soon as the others pause. */
const VOTE_KEPT_MS = 10_000

export interface Status {
  /** One stream of a replica, which can be asked by itself; or a master. */
  readonly id: string
  /** Streams of one group are threads of one process over one store, and weigh as one. */
  readonly group: string
  /** A master confirms heads. It never holds one, and has no weight. */
  readonly role: Role
  /** Of a replica: it names no head above its newest proven block. */
  readonly servesProven?: boolean
  /** Undefined for all. */
  readonly holds?: Part | undefined
  /** Every head decided before this feed position is applied. */
  readonly applied: number
  readonly head: DecidedHead
  /** Heads that it has passed since its last status. Otherwise two groups that skip different positions would never agree. */
  readonly passed?: readonly DecidedHead[]
  /** False while it catches up or drains. */
  readonly routable: boolean
  readonly nowMs: number
}

export interface Stream {
  readonly group: string
  readonly role: Role
  readonly holds: Part
  readonly applied: number
  readonly head: DecidedHead
  /** It has a vote while it serves. */
  readonly votesUntilMs: number
}

export interface Streams {
  readonly streams: Map<string, Stream>
  /** Replicas that serve. Masters, and replicas that catch up or drain, are not watched. */
  readonly liveness: Liveness
  readonly claims: Claims
}

export type Entry = readonly [id: string, stream: Stream]

export function createStreams(): Streams {
  return { streams: new Map(), liveness: createLiveness(), claims: createClaims() }
}

/** Whether the status says anything new. Most only show that a replica lives. */
export function takeStatus(view: Streams, status: Status): boolean {
  const { id, group, role, servesProven = false, applied, head, passed = [], routable, nowMs } = status
  const isVoter = routable && role === 'replica'
  const before = view.streams.get(id)
  const isRepeated =
    isVoter &&
    isAlive(view.liveness, id) &&
    before?.applied === applied &&
    sameHead(before.head, head) &&
    passed.length === 0
  view.streams.set(id, {
    group,
    role,
    holds: status.holds ?? 'all',
    applied,
    head,
    votesUntilMs: isVoter ? nowMs + VOTE_KEPT_MS : 0,
  })
  stepLiveness(view.liveness, { kind: isVoter ? 'heard' : 'left', id, nowMs })
  if (routable && !isRepeated)
    for (const one of [...passed, head])
      stepClaims(view.claims, { kind: 'said', group, role, servesProven, head: one, nowMs })
  return !isRepeated
}

/** The group is gone with its last stream, and its claims with it: a restarted replica is judged anew. */
export function loseStream(view: Streams, id: string): void {
  const group = view.streams.get(id)?.group
  view.streams.delete(id)
  stepLiveness(view.liveness, { kind: 'left', id })
  if (group !== undefined && streamsOf(view, group).length === 0)
    stepClaims(view.claims, { kind: 'left', group })
}

export function votersAt({ streams }: Streams, nowMs: number): ReadonlySet<string> {
  return groupsOf([...streams].filter(([, { votesUntilMs }]) => nowMs < votesUntilMs))
}

/** Living replicas that have told the truth. */
export function askable({ streams, liveness, claims }: Streams): readonly Entry[] {
  return [...streams].filter(([id, { group }]) => isAlive(liveness, id) && isTrusted(claims, group))
}

export function streamsOf({ streams }: Streams, group: string): readonly string[] {
  return [...streams].flatMap(([id, stream]) => (stream.group === group ? [id] : []))
}

export function groupsOf(entries: readonly Entry[]): ReadonlySet<string> {
  return new Set(entries.map(([, { group }]) => group))
}

/** What these replicas hold together. */
export function partOf(entries: readonly Entry[]): NeededPart {
  return entries.reduce<NeededPart>((sum, [, { holds }]) => unionOf(sum, holds), 'headers')
}

/** Living replicas that can answer at this head, and do not contradict it. */
export function holdersOf({ streams, liveness, claims }: Streams, head: DecidedHead): readonly Entry[] {
  return [...streams].filter(
    ([id, stream]) =>
      isAlive(liveness, id) &&
      stream.head.position >= head.position &&
      vouchesFor(claims, stream.group, head),
  )
}
