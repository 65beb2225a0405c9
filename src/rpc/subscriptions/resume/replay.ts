/** Replays the events that a resuming consumer has missed: those after its cursor, up to a served head. */
import { createMachine } from '#rpc/subscriptions/machine.ts'
import type { BlockReader } from '#rpc/subscriptions/read-block.ts'
import type { Ways } from '#rpc/subscriptions/ways.ts'
import { subscriptionLimits } from '#rpc/subscriptions/limits.ts'
import { utf8 } from '#lib/bytes.ts'
import type { Scope } from '#lib/scope.ts'
import type { ServedPlace } from '#rpc/subscriptions/machine/served-move.ts'
import { createSubscriptions, type Interest } from '#rpc/subscriptions/machine/subscriptions.ts'
import { type Cursor, isAfter } from './cursor.ts'

export interface ReplayParts {
  readonly blocks: Pick<BlockReader, 'part'>
  readonly ways: Pick<Ways, 'find'>
  readonly scope: Scope
}

/** Id of the only consumer of the replay's state machine. */
const ID = ''

/**
 * Passes each missed event to `notify`, in order.
 *
 * @returns false if the path or one of its blocks is no longer available, or the replay exceeds its limits
 */
export async function replay(
  missed: { readonly interest: Interest; readonly cursor: Cursor; readonly until: ServedPlace },
  tell: (result: Uint8Array, at: Cursor) => void,
  { blocks, ways, scope }: ReplayParts,
): Promise<boolean> {
  const { interest, cursor, until } = missed
  const first = await ways.find(cursor.from, cursor.to)
  const second = first && (await ways.find(cursor.to, until))
  if (first === undefined || second === undefined) return false
  const changed = [first, second].flatMap(({ change }) => [...change.removed, ...change.added])
  if (changed.length > subscriptionLimits.replayBlocksMax.value) return false

  const { promise, resolve } = Promise.withResolvers<boolean>()
  let bytesLeft = subscriptionLimits.replayBytesMax.value
  let isWhole = false
  const take = createMachine(
    createSubscriptions(0),
    { blocks, scope },
    {
      tell({ event, result, logIndex = 0 }) {
        const at = { ...event, logIndex }
        if (bytesLeft < 0 || (event.to === first.to && !isAfter(at, cursor))) return
        const bytes = utf8(result)
        bytesLeft -= bytes.length
        if (bytesLeft >= 0) return tell(bytes, at)
        resolve(false)
        take({ kind: 'closed', id: ID })
      },
      lose: () => resolve(false),
      idle: () => isWhole && resolve(true),
    },
  )
  take({ kind: 'opened', id: ID, interest })
  take({ kind: 'moved', ...first })
  isWhole = true
  take({ kind: 'moved', ...second })
  return promise
}
