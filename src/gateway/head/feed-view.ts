/**
 * One feed as this gateway sees it. It gives the statuses of replicas and masters and the time to the machine of the served head, and
 * carries out its effects. It reads the time when something happens and never keeps it.
 */
import { unreachable } from '#lib/assert.ts'
import type { Clock, Timer } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import {
  createServedHead,
  type HeadEffect,
  type HeadInput,
  type HeldWhy,
  holders,
  type ServedHead,
  step,
} from '#gateway/head/machine/served-head.ts'
import type { GatewayConditions, GatewayMetrics } from '#gateway/metrics.ts'

export interface FeedView {
  /** To be read only. */
  readonly state: ServedHead
  /** Why its head stands still; undefined while it does not. */
  held(): Held | undefined
  take(input: FeedInput): void
  close(): void
}

type Held = { readonly position: number; readonly why: string }

export type FeedInput = Timeless<HeadInput>
type Timeless<T> = T extends { readonly nowMs: number } ? Omit<T, 'nowMs'> : never

export interface FeedViewParts {
  readonly clock: Clock
  readonly log: Logger
  readonly metrics: GatewayMetrics
  readonly conditions: GatewayConditions
  readonly askFeedEnd: (address: string, nonce: number) => void
  /** Requests under way at this address are asked elsewhere. */
  readonly giveUp: (address: string) => void
}

const WHY_HELD = {
  disputed:
    'replicas name different heads for one feed position, and no master confirms one: compare their releases and options',
  unconfirmed: 'too few replicas have reached it, and no master confirms it: see why the others lag',
  refused: 'its finalized block is below the one that was served, or no trusted replica holds it',
} satisfies Record<HeldWhy, string>

/** @param changed called after each input, also if that has changed nothing */
export function createFeedView(nonce: number, parts: FeedViewParts, changed: () => void): FeedView {
  const { clock } = parts
  const state = createServedHead(nonce)
  /** Silent, and perhaps only slow: their requests stay with them until another replica can be asked. */
  const silent = new Set<string>()
  let timer: Timer | undefined
  let held: Held | undefined

  const perform = createEffects(parts, {
    evicted: (address) => silent.add(address),
    held: (now) => (held = now),
    arm(atMs) {
      timer?.cancel()
      timer = clock.after(atMs - clock.nowMs(), () => take({ kind: 'tick' }))
    },
  })
  const leaveSilent = (): void => {
    const able = holders(state)
    if (able.length === 0) return
    for (const address of silent) if (!able.includes(address)) parts.giveUp(address)
    silent.clear()
  }
  const take = (input: FeedInput): void => {
    for (const effect of step(state, { ...input, nowMs: clock.nowMs() })) perform(effect)
    if (silent.size > 0) leaveSilent()
    changed()
  }
  return { state, take, held: () => held, close: () => timer?.cancel() }
}

/** @param held of the feed that is served: a dispute in another one is no alarm */
export function showHeld({ conditions, metrics }: FeedViewParts, held: Held | undefined): void {
  const isHeld = held !== undefined
  if (conditions.has('gateway/head-held') === isHeld) return
  conditions.set('gateway/head-held', isHeld, held)
  metrics.headStalled.set(Number(isHeld))
}

/** Carries out one effect: logs and counts it, and tells the parts of the gateway that it concerns. */
function createEffects(
  { log, metrics, ...parts }: FeedViewParts,
  own: {
    readonly evicted: (address: string) => void
    readonly held: (held: Held | undefined) => void
    readonly arm: (atMs: number) => void
  },
): (effect: HeadEffect) => void {
  return (effect) => {
    switch (effect.kind) {
      case 'serve':
        return // `changed` follows, when the holders are known
      case 'askFeedEnd':
        return parts.askFeedEnd(effect.id, effect.nonce)
      case 'evict':
        log.warn('a replica is silent and is not asked any more', { address: effect.id })
        metrics.linkEvictions.add(1)
        return own.evicted(effect.id)
      case 'distrust':
        log.error('a replica or master names another head than most replicas', {
          code: 'gateway/wrong-replica',
          address: effect.group,
          position: effect.position,
        })
        metrics.headMismatches.add(1)
        return effect.streams.forEach(parts.giveUp)
      case 'trust':
        log.info('a replica or master has agreed for long enough and is trusted again', {
          address: effect.group,
        })
        return
      case 'held':
        return own.held({ position: effect.position, why: WHY_HELD[effect.why] })
      case 'released':
        return own.held(undefined)
      case 'arm':
        return own.arm(effect.atMs)
      default:
        return unreachable(effect, 'effects of the served head')
    }
  }
}
