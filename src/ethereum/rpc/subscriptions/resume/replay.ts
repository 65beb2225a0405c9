/**
 * Replays the events that a resuming subscriber has missed: those after its *cursor*, which marks the last
 * event that it received, up to a served head. The replay runs its own instance of the state machine that
 * produces live events. A block is read only when the subscriber has taken the events of the previous one.
 */
import type { Backpressure } from '#ethereum/rpc/subscriptions/broadcast.ts'
import { createMachine, type ReadBlockData } from '#ethereum/rpc/subscriptions/machine.ts'
import type { Clock } from '#base/io/clock.ts'
import type { HeadPaths } from '#ethereum/rpc/subscriptions/head-paths.ts'
import { subscriptionLimits } from '#ethereum/rpc/subscriptions/limits.ts'
import { utf8 } from '#base/lib/bytes.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { ServedPosition } from '#ethereum/rpc/subscriptions/machine/served-move.ts'
import {
  createSubscriptions,
  type SubscriptionFilter,
} from '#ethereum/rpc/subscriptions/machine/subscriptions.ts'
import { type Cursor, isAfter } from './cursor.ts'

export interface ReplayDeps {
  readonly read: ReadBlockData
  readonly clock: Clock
  readonly paths: Pick<HeadPaths, 'find'>
  readonly scope: Scope
}

const BLOCKS_MAX = subscriptionLimits.replayBlocksMax.value
/** Id of the only consumer of the replay's state machine. */
const ID = ''

/**
 * Passes each missed event to `notify`, in order.
 *
 * @returns false if the blocks since the cursor are too many, or one of them is no longer available
 */
export async function replay(
  missed: { readonly filter: SubscriptionFilter; readonly cursor: Cursor; readonly until: ServedPosition },
  notify: (result: Uint8Array, at: Cursor) => Backpressure,
  { read, paths, clock, scope }: ReplayDeps,
): Promise<boolean> {
  const { filter, cursor, until } = missed
  if (until.head.number - cursor.from.head.number > BLOCKS_MAX) return false

  // Find the removed and added blocks of two changes of the head: the one during which the cursor's event was
  // sent, and the one from there to `until`.
  const first = await paths.find(cursor.from, cursor.to)
  const second = first && (await paths.find(cursor.to, until))
  if (first === undefined || second === undefined) return false

  const changed = [first, second].flatMap(({ change }) => [...change.removed, ...change.added])
  if (changed.length > BLOCKS_MAX) return false

  const { promise, resolve } = Promise.withResolvers<boolean>()
  let areMovesQueued = false
  let sending = Promise.resolve()
  const readNext: ReadBlockData = async (...of) => {
    await sending
    return read(...of)
  }

  const dispatch = createMachine(
    createSubscriptions(0),
    { read: readNext, clock, scope },
    {
      notify({ event, results }) {
        sending = sending.then(async () => {
          for (const { json, logIndex = 0 } of results) {
            const at = { ...event, logIndex }

            // Of the first change, skip the events up to the cursor. The subscriber has missed all of the
            // second.
            const isMissed = event.to !== first.to || isAfter(at, cursor)
            if (isMissed) await notify(utf8(json), at)
          }
        })
      },
      lose: () => resolve(false),
      idle() {
        if (areMovesQueued) resolve(sending.then(() => true))
      },
    },
  )

  dispatch({ kind: 'opened', id: ID, filter })
  dispatch({ kind: 'moved', ...first })
  areMovesQueued = true
  dispatch({ kind: 'moved', ...second })
  return promise
}
