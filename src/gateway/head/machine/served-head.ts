/**
 * Decides what a gateway calls latest (architecture §10). It stands between the statuses of replicas and
 * masters and the requests of users. It combines three machines: `liveness.ts` knows which replicas are
 * silent, `claims.ts` which head belongs to a feed position, and `flip.ts` what may be served. This file
 * requests the feed's end and proposes decided heads. A head is proposed as soon as half of the live replicas
 * hold it, or one has held it for a learned time (`patience.ts`).
 *
 * A replica at a later position holds every earlier head as well, from its history. After a reorganisation
 * away from a head the replica says that it does not hold it, and another one is asked.
 */
import { covers } from '#chain/part.ts'
import { type ClaimsEffect, stepClaims, WORD_WITHIN_MS } from './claims.ts'
import type { DecidedHead } from '#chain/block/decided-head.ts'
import { createFlip, type Flip, stepFlip } from './flip.ts'
import { livenessTickMs, stepLiveness } from './liveness.ts'
import { createPace, learnPace, type Pace, patienceMs } from './patience.ts'
import {
  askable,
  createStreams,
  groupsOf,
  holdersOf,
  loseStream,
  partOf,
  type Status,
  type Streams,
  streamsOf,
  takeStatus,
  votersAt,
} from './streams.ts'

/** The feed's end is asked for again after this. */
export const ASK_AGAIN_MS = 500

export type HeadInput =
  | ({ readonly kind: 'status' } & Status)
  | { readonly kind: 'lost'; readonly id: string; readonly nowMs: number }
  /** One past the feed's last position, read after the ask with this nonce. */
  | { readonly kind: 'feedEnd'; readonly nonce: number; readonly next: number; readonly nowMs: number }
  /** Reads the feed's end again, as after a start. No later head is served until it is applied. */
  | { readonly kind: 'readEnd'; readonly nonce: number; readonly nowMs: number }
  | { readonly kind: 'tick'; readonly nowMs: number }

export type HeadEffect =
  | { readonly kind: 'serve'; readonly head: DecidedHead }
  | { readonly kind: 'askFeedEnd'; readonly id: string; readonly nonce: number }
  /** This stream has been silent: give up on what it was asked. */
  | { readonly kind: 'evict'; readonly id: string }
  /** The group named another head than the decided one, and its streams are asked nothing until `trust`. */
  | {
      readonly kind: 'distrust'
      readonly group: string
      readonly position: number
      readonly streams: readonly string[]
    }
  | { readonly kind: 'trust'; readonly group: string }
  /** A later head is there and cannot be served; `released` follows when it can. */
  | { readonly kind: 'held'; readonly position: number; readonly why: HeldWhy }
  | { readonly kind: 'released' }
  | { readonly kind: 'arm'; readonly atMs: number }

/** Groups name different heads; too few name one; or its finalized block is below the served one, or no trusted replica holds it. */
export type HeldWhy = 'disputed' | 'unconfirmed' | 'refused'

export interface ServedHead extends Streams {
  nonce: number
  readonly flip: Flip
  readonly pace: Pace
  /** The feed's end at the start; nothing is served before it is known. */
  startEnd: number | undefined
  askedMs: number
  movedMs: number
  isHeld: boolean
  armedMs: number
}

/** @param nonce random, so that replies to an earlier run of the gateway are ignored */
export function createServedHead(nonce: number): ServedHead {
  return {
    ...createStreams(),
    nonce,
    flip: createFlip(),
    pace: createPace(),
    startEnd: undefined,
    askedMs: Number.NEGATIVE_INFINITY,
    movedMs: Number.NEGATIVE_INFINITY,
    isHeld: false,
    armedMs: Number.POSITIVE_INFINITY,
  }
}

/** What requests are bound to; undefined means "not now". */
export function servedHead(view: ServedHead): DecidedHead | undefined {
  return view.flip.served
}

/** True if the served head is at or after every head that a replica had when the feed's end was requested. */
export function hasReachedEnd({ flip: { from, served } }: ServedHead): boolean {
  return from !== undefined && served !== undefined && served.position >= from
}

/** Streams that may be asked at the served head; none while nothing is served. */
export function holders(view: ServedHead): string[] {
  const served = servedHead(view)
  if (served === undefined) return []
  return holdersOf(view, served).map(([id]) => id)
}

/** Replicas that such streams belong to. */
export function countHoldingReplicas(view: ServedHead): number {
  const served = servedHead(view)
  if (served === undefined) return 0
  return new Set(holdersOf(view, served).map(([, { group }]) => group)).size
}

export function step(view: ServedHead, input: HeadInput): HeadEffect[] {
  const effects: HeadEffect[] = []
  const { nowMs } = input
  switch (input.kind) {
    case 'status':
      if (!takeStatus(view, input)) return effects // what time changes, ticks find out
      break
    case 'lost':
      loseStream(view, input.id)
      break
    case 'feedEnd':
      if (input.nonce === view.nonce) view.startEnd ??= input.next
      break
    case 'readEnd':
      Object.assign(view, { nonce: input.nonce, startEnd: undefined, askedMs: Number.NEGATIVE_INFINITY })
      view.flip.from = undefined
      break
    case 'tick':
      view.armedMs = Number.POSITIVE_INFINITY
      for (const id of stepLiveness(view.liveness, input)) effects.push({ kind: 'evict', id })
      break
  }
  askForEnd(view, nowMs, effects)
  const heads = countClaims(view, nowMs, effects)
  propose(view, heads, nowMs, effects)
  judgeHold(view, heads, nowMs, effects)
  arm(view, heads, nowMs, effects)
  return effects
}

function askForEnd(view: ServedHead, nowMs: number, effects: HeadEffect[]): void {
  if (view.startEnd !== undefined || nowMs < view.askedMs + ASK_AGAIN_MS) return
  for (const [id, { role }] of view.streams) {
    if (role === 'master') continue
    effects.push({ kind: 'askFeedEnd', id, nonce: view.nonce })
    view.askedMs = nowMs
  }
}

type Head = Extract<ClaimsEffect, { kind: 'decided' | 'undecided' }>

/** The served position and all later ones that a voter has named. */
function countClaims(view: ServedHead, nowMs: number, effects: HeadEffect[]): readonly Head[] {
  const heads: Head[] = []
  const voters = votersAt(view, nowMs)
  const from = servedHead(view)?.position ?? 0
  for (const effect of stepClaims(view.claims, { kind: 'count', voters, from, nowMs })) {
    if (effect.kind === 'decided' || effect.kind === 'undecided') heads.push(effect)
    else if (effect.kind === 'trust') effects.push(effect)
    else effects.push({ ...effect, streams: streamsOf(view, effect.group) })
  }
  return heads
}

/** The newest head that may be served and that enough replicas hold. */
function propose(view: ServedHead, heads: readonly Head[], nowMs: number, effects: HeadEffect[]): void {
  const able = askable(view)
  const end = view.startEnd
  if (end !== undefined && view.flip.from === undefined) {
    const positions = able.flatMap(([, { applied, head }]) => (applied >= end ? [head.position] : []))
    if (positions.length > 0) stepFlip(view.flip, { kind: 'endApplied', position: Math.min(...positions) })
  }
  const weight = groupsOf(able).size
  for (const one of heads.toReversed()) {
    if (one.kind === 'undecided') continue
    const held = groupsOf(holdersOf(view, one.head)).size
    const isEnough = 2 * held >= weight || nowMs >= one.sinceMs + patienceMs(view.pace)
    if (held === 0 || !isEnough) continue
    if (nowMs < one.sinceMs + WORD_WITHIN_MS && losesPart(view, one.head)) continue
    const served = stepFlip(view.flip, { kind: 'propose', head: one.head })
    if (served.length === 0) continue
    effects.push(...served)
    view.movedMs = nowMs
    learnPace(view.pace, one.head.head.number, nowMs)
    return
  }
}

/** Replicas with `--serve state` or `--serve index` cannot stand in for each other. */
function losesPart(view: ServedHead, next: DecidedHead): boolean {
  const served = servedHead(view)
  return served !== undefined && !covers(partOf(holdersOf(view, next)), partOf(holdersOf(view, served)))
}

/** An operator must know when a later head waits for longer than groups need to agree. */
function judgeHold(view: ServedHead, heads: readonly Head[], nowMs: number, effects: HeadEffect[]): void {
  const waiting = view.flip.from === undefined ? [] : waitingHeads(view, heads)
  const late = waiting.find(({ sinceMs }) => nowMs >= Math.max(sinceMs, view.movedMs) + WORD_WITHIN_MS)
  if (view.isHeld === (late !== undefined)) return
  view.isHeld = late !== undefined
  if (late === undefined) effects.push({ kind: 'released' })
  else effects.push({ kind: 'held', position: late.position, why: whyHeld(late) })
}

function whyHeld(head: Head): HeldWhy {
  if (head.kind === 'decided') return 'refused'
  return head.disputed ? 'disputed' : 'unconfirmed'
}

function waitingHeads(view: ServedHead, heads: readonly Head[]): readonly Head[] {
  const served = servedHead(view)?.position ?? -1
  return heads.filter(({ position }) => position > served)
}

/** One deadline at a time: the earliest at which time alone changes something. */
function arm(view: ServedHead, heads: readonly Head[], nowMs: number, effects: HeadEffect[]): void {
  const deadlines = [livenessTickMs(view.liveness, nowMs)]
  for (const { sinceMs } of waitingHeads(view, heads))
    deadlines.push(
      sinceMs + patienceMs(view.pace),
      sinceMs + WORD_WITHIN_MS,
      Math.max(sinceMs, view.movedMs) + WORD_WITHIN_MS,
    )
  if (view.startEnd === undefined) deadlines.push(view.askedMs + ASK_AGAIN_MS)
  const atMs = Math.min(...deadlines.filter((deadline) => deadline > nowMs))
  if (atMs >= view.armedMs) return // the armed one comes first and arms again
  view.armedMs = atMs
  effects.push({ kind: 'arm', atMs })
}
