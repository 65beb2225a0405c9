/**
 * The gateway's view of one feed: which head could be served from it, and by which replicas. It drives the
 * served-head state machine with the status messages of replicas and masters and with the current time, and
 * executes the machine's effects. The clock is read for each input and never cached.
 *
 * Each RPC thread of a replica has its own address and sends its own statuses, and is called a *stream*.
 */
import { unreachable } from '#base/lib/assert.ts'
import type { Clock, Timer } from '#base/io/clock.ts'
import { afterGrace } from '#base/io/pauses.ts'
import type { Logger } from '#base/io/logger.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import {
  createServedHead,
  type HeadEffect,
  type HeadInput,
  type StallReason,
  holders,
  rollbacksOf,
  type ServedHead,
  servedHead,
  step,
} from '#gateway/head/machine/served-head.ts'
import type { GatewayConditions, GatewayMetrics } from '#gateway/metrics.ts'
import type { ReplicasView } from './machine/follow-node.ts'
import { holdersOf } from './machine/streams.ts'

/** How long no replica must have had the served head before a node serves its reads. */
export const STAND_IN_DELAY_MS = 400

export interface FeedView {
  /** The state machine's state. Only the view itself may change it. */
  readonly state: ServedHead
  /** Returns why the head is stalled, or undefined if it is not. */
  held(): Stall | undefined
  /**
   * Returns the replicas' head and state, for a choice between them and the nodes.
   *
   * @param load how many calls would be in flight at a node if it served all recent requests
   */
  replicas(load: number): ReplicasView
  take(input: FeedInput): void
  close(): void
}

type Stall = { readonly position: number; readonly reason: string }

/** An input of the state machine without its time, which the view adds. */
export type FeedInput = Timeless<HeadInput>
type Timeless<T> = T extends { readonly nowMs: number } ? Omit<T, 'nowMs'> : never

export interface FeedViewDeps {
  readonly clock: Clock
  readonly log: Logger
  readonly metrics: GatewayMetrics
  readonly conditions: GatewayConditions
  readonly requestFeedEnd: (address: string, nonce: number) => void
  /** Abandons the requests in flight at this address, so that they are retried elsewhere. */
  readonly giveUp: (address: string) => void
  /** Returns true if a node can take over the requests of silent replicas. */
  readonly hasStandIn?: () => boolean
}

const STALL_MESSAGES = {
  disputed:
    'replicas report different heads for the same feed position and no master confirms one: compare their releases and options',
  unconfirmed:
    'too few replicas have reached the newer head and no master confirms it: check why the others lag',
  rejected: 'the newer head has a lower finalized block than the served one, or no trusted replica has it',
} satisfies Record<StallReason, string>

/**
 * Creates the view of one feed.
 *
 * @param nonce a random number that identifies this view's requests for the end of the feed
 * @param changed called after every input, even one that changed nothing
 */
export function createFeedView(nonce: number, deps: FeedViewDeps, changed: () => void): FeedView {
  const { clock } = deps
  const state = createServedHead(nonce)
  /**
   * The streams that were evicted as unresponsive, and when. They may only be slow, so their requests are not
   * abandoned until another replica or a node can serve them.
   */
  const silent = new Map<string, number>()
  let timer: Timer | undefined
  let standInTimer: Timer | undefined
  let stall: Stall | undefined

  const perform = createEffects(deps, {
    evicted: (address) => silent.set(address, clock.nowMs()),
    setStall(current) {
      stall = current
    },
    arm(atMs) {
      timer?.cancel()
      timer = afterGrace(clock, atMs - clock.nowMs(), () => take({ kind: 'tick' }))
    },
  })

  /** Abandons the requests of the silent streams that a replica or a node can now replace. */
  const abandonSilent = (): void => {
    const serving = holders(state)
    const nowMs = clock.nowMs()
    for (const [address, sinceMs] of silent) {
      const isReplaceable =
        serving.length > 0 || (nowMs >= sinceMs + STAND_IN_DELAY_MS && deps.hasStandIn?.() === true)
      if (!isReplaceable) continue

      if (!serving.includes(address)) deps.giveUp(address)
      silent.delete(address)
    }
    if (silent.size === 0) return

    // Check the remaining streams again when a node may take over the next of them.
    const dueInMs = [...silent.values()].map((sinceMs) => Math.ceil(sinceMs + STAND_IN_DELAY_MS - nowMs))
    standInTimer ??= clock.after(Math.min(STAND_IN_DELAY_MS, ...dueInMs.filter((ms) => ms > 0)), () => {
      standInTimer = undefined
      abandonSilent()
    })
  }

  const take = (input: FeedInput): void => {
    for (const effect of step(state, { ...input, nowMs: clock.nowMs() })) perform(effect)
    if (silent.size > 0) abandonSilent()
    changed()
  }

  return {
    state,
    take,
    held: () => stall,
    replicas: (load) => ({
      head: servedHead(state),
      rollbacks: rollbacksOf(state),
      hold: (head) => holdersOf(state, head).length > 0,
      isDisputed: stall?.reason === STALL_MESSAGES.disputed,
      load,
    }),
    close() {
      timer?.cancel()
      standInTimer?.cancel()
    },
  }
}

/**
 * Returns the function that executes one effect: it logs the effect, counts it and notifies the affected
 * components.
 */
function createEffects(
  { log, metrics, ...deps }: FeedViewDeps,
  view: {
    readonly evicted: (address: string) => void
    readonly setStall: (stall: Stall | undefined) => void
    readonly arm: (atMs: number) => void
  },
): (effect: HeadEffect) => void {
  return (effect) => {
    switch (effect.kind) {
      case 'serve':
        return // nothing to do: the view calls `changed` after all effects
      case 'requestFeedEnd':
        return deps.requestFeedEnd(effect.id, effect.nonce)
      case 'evict':
        log.warn('replica is unresponsive, removed from routing', { address: effect.id })
        metrics.linkEvictions.add(1)
        return view.evicted(effect.id)
      case 'distrust':
        log.error('replica or master reports a different head than the majority of replicas', {
          code: 'gateway/wrong-replica' satisfies FaultCode,
          address: effect.group,
          position: effect.position,
        })
        metrics.headMismatches.add(1)
        return effect.streams.forEach(deps.giveUp)
      case 'trust':
        log.info('replica or master agrees with the majority again and is trusted', {
          address: effect.group,
        })
        return
      case 'held':
        return view.setStall({ position: effect.position, reason: STALL_MESSAGES[effect.reason] })
      case 'released':
        return view.setStall(undefined)
      case 'arm':
        return view.arm(effect.atMs)
      default:
        return unreachable(effect, 'effects of the served head')
    }
  }
}
