/**
 * Drives the state machine that turns changes of the served head into events for subscribers
 * (machine/subscriptions.ts). The machine does no I/O, but returns *effects*, which this file performs:
 * reading a block, pausing between time slices, notifying subscribers, and reporting those that were closed because they would miss an
 * event.
 */
import { unreachable } from '#base/lib/assert.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { Clock } from '#base/io/clock.ts'
import { TimeSlices } from '#base/io/time-slices.ts'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { BlockData } from '#ethereum/rpc/subscriptions/machine/block-data.ts'
import type { BlockPart } from '#ethereum/rpc/subscriptions/machine/event-queue.ts'
import {
  isWaiting,
  step,
  type SubscriptionEffect,
  type SubscriptionInput,
  type Subscriptions,
} from '#ethereum/rpc/subscriptions/machine/subscriptions.ts'
import type { BlockReader } from './read-block.ts'

/** Reads a block's header or receipts. Resolves with undefined if no member has them. */
export type ReadBlockData = (block: BlockHash, part: BlockPart) => Promise<BlockData | undefined>

export interface MachineEvents {
  readonly notify: (effect: SubscriptionEffect & { readonly kind: 'notify' }) => void
  readonly lose: (effect: SubscriptionEffect & { readonly kind: 'lose' }) => void
  /** Called after an input if no event is waiting to be read or matched. */
  readonly idle?: () => void
}

/** Returns the function that feeds an input to the state machine, and performs the resulting effects. */
export function createMachine(
  state: Subscriptions,
  { read, clock, scope }: { readonly read: ReadBlockData; readonly clock: Clock; readonly scope: Scope },
  events: MachineEvents,
): (input: SubscriptionInput) => void {
  const inputs: SubscriptionInput[] = []

  const perform = (effect: SubscriptionEffect, slices: TimeSlices): void => {
    switch (effect.kind) {
      case 'read': {
        const { block, part } = effect
        return scope.spawn(`read the ${part} of a block`, async (signal) => {
          const data = await read(block.hash, part)
          signal.throwIfAborted() // a read that a shutdown has interrupted does not mean that the block is unreadable
          const of = { block: block.hash, part }
          dispatch(data === undefined ? { kind: 'unreadable', ...of } : { kind: 'read', ...of, data })
        })
      }
      case 'pause':
        // Use up the time slice first, because a pause takes a millisecond, which may be more than the work did.
        if (!slices.isOver()) return dispatch({ kind: 'continued' })
        return scope.spawn('continue to match events', async (signal) => {
          await clock.sleep(0, signal)
          dispatch({ kind: 'continued' })
        })
      case 'notify':
        return events.notify(effect)
      case 'lose':
        return events.lose(effect)
      default:
        return unreachable(effect, 'subscription effect')
    }
  }

  /**
   * Processes an input. An input that arrives during delivery, as when a consumer closes another, is queued, so that no
   * event overtakes another.
   */
  const dispatch = (input: SubscriptionInput): void => {
    inputs.push(input)
    if (inputs.length > 1) return

    const slices = new TimeSlices(clock)
    for (let next: SubscriptionInput | undefined = input; next !== undefined; next = inputs[0]) {
      for (const effect of step(state, next)) perform(effect, slices)
      inputs.shift()
    }

    if (!isWaiting(state)) events.idle?.()
  }

  return dispatch
}

/** Adapts a reader of JSON text to the state machine. */
export function blockDataFrom(blocks: Pick<BlockReader, 'part'>): ReadBlockData {
  return async (block, part) => {
    const json = await blocks.part(block, part)
    return json === undefined ? undefined : new BlockData(json)
  }
}
