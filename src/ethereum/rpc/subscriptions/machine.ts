/**
 * Drives the state machine that turns changes of the served head into events for subscribers
 * (machine/subscriptions.ts). The machine does no I/O, but returns *effects*, which this file performs:
 * reading a block, notifying subscribers, and reporting those that were closed because they would miss an
 * event.
 */
import { unreachable } from '#base/lib/assert.ts'
import type { Scope } from '#base/lib/scope.ts'
import {
  isWaiting,
  step,
  type SubscriptionEffect,
  type SubscriptionInput,
  type Subscriptions,
} from '#ethereum/rpc/subscriptions/machine/subscriptions.ts'
import type { BlockReader } from './read-block.ts'

export interface MachineEvents {
  readonly notify: (effect: SubscriptionEffect & { readonly kind: 'notify' }) => void
  readonly lose: (effect: SubscriptionEffect & { readonly kind: 'lose' }) => void
  /** Called after an input if no event is waiting for its block to be read. */
  readonly idle?: () => void
}

/** Returns the function that feeds an input to the state machine, and performs the resulting effects. */
export function createMachine(
  state: Subscriptions,
  { blocks, scope }: { readonly blocks: Pick<BlockReader, 'part'>; readonly scope: Scope },
  events: MachineEvents,
): (input: SubscriptionInput) => void {
  const inputs: SubscriptionInput[] = []

  const perform = (effect: SubscriptionEffect): void => {
    switch (effect.kind) {
      case 'read': {
        const { block, part } = effect
        return scope.spawn(`read the ${part} of a block`, async (signal) => {
          const json = await blocks.part(block.hash, part)
          signal.throwIfAborted() // a read that a shutdown has interrupted does not mean that the block is unreadable
          const of = { block: block.hash, part }
          dispatch(json === undefined ? { kind: 'unreadable', ...of } : { kind: 'read', ...of, json })
        })
      }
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

    for (let next: SubscriptionInput | undefined = input; next !== undefined; next = inputs[0]) {
      for (const effect of step(state, next)) perform(effect)
      inputs.shift()
    }

    if (!isWaiting(state)) events.idle?.()
  }

  return dispatch
}
