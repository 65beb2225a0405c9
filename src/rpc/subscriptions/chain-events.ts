/**
 * Event system for subscriptions and filters: feeds moves of the served head into the state machine
 * (machine/subscriptions.ts) and delivers its events to consumers. A block's events are sent only after its
 * head is served.
 *
 * Heads and new subscriptions are processed in arrival order. If the path between two heads is unknown, its
 * headers are read first and later inputs wait.
 */
import type { BlockRef } from '#chain/block/block-ref.ts'
import type { HeadContext } from '#chain/block/head-context.ts'
import type { HeadMove } from '#chain/block/head-move.ts'
import { utf8 } from '#lib/bytes.ts'
import { type CallerKey, FairShareQuota } from '#lib/fairness/fair-share-quota.ts'
import type { Clock } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import type { Scope } from '#lib/scope.ts'
import type { ServedMove, ServedPosition } from '#rpc/subscriptions/machine/served-move.ts'
import {
  createSubscriptions,
  type SubscriptionFilter,
  type LossReason,
  type SubscriptionInput,
} from '#rpc/subscriptions/machine/subscriptions.ts'
import { createBroadcast, type OwnerQueue } from './broadcast.ts'
import { type Cursor, cursorAt, NO_EVENT } from './resume/cursor.ts'
import { subscriptionLimits } from './limits.ts'
import { createMachine } from './machine.ts'
import type { EventMetrics } from './metrics.ts'
import { type BodyRequester, type BlockReader, createBlockReader } from './read-block.ts'
import { replay } from './resume/replay.ts'
import { shareReads } from './resume/shared-reads.ts'
import { createHeadPaths } from './head-paths.ts'

const RESUMING_MAX = subscriptionLimits.resumingMax.value
/** Blocks without an event after which a subscription receives a fresh cursor. */
export const CURSOR_AGE_BLOCKS_MAX = 64

/** A subscription or a polled filter. */
export interface Consumer {
  /** Receives one event as JSON. The bytes are shared among all consumers of the event. */
  readonly notify: (result: Uint8Array, at: Cursor) => void
  /** Called when the consumer is closed because it would miss an event. Its user must be notified. */
  readonly onLost: (why: LossReason) => void
  /** The connection that the consumer shares with others. */
  readonly owner?: object
  readonly client?: CallerKey
  /**
   * If true, the consumer also receives `NO_EVENT` at the start and periodically, so that it always has a
   * recent cursor.
   */
  readonly wantsCursors?: boolean
}

export interface ChainEvents {
  /** Records a move of the cluster's head that a replica reported. */
  addMove(move: HeadMove): void
  served(head: HeadContext): void
  /** Returns the finalized block of the served head, or undefined before the first head. */
  finalized(): BlockRef | undefined
  /**
   * Returns the move from one served head to a later one, or undefined if it can no longer be reconstructed.
   */
  findMove(from: ServedPosition, to: ServedPosition): Promise<ServedMove | undefined>
  /** Registers a consumer for the events of every head that is served from now on. */
  open(id: string, filter: SubscriptionFilter, consumer: Consumer): void
  /**
   * Registers a consumer and first replays the events after `cursor`, which may come from another gateway.
   *
   * @returns `later` if the cursor's head is not served here yet, too many consumers are resuming, or no
   *   member responds; `unknown` if the missed events are too many or no longer available. In both cases the
   *   consumer is not registered.
   */
  resume(
    id: string,
    filter: SubscriptionFilter,
    consumer: Consumer,
    cursor: Cursor,
  ): Promise<'resumed' | 'later' | 'unknown'>
  close(id: string): void
}

export interface ChainEventsDeps {
  readonly request: BodyRequester
  readonly clock: Clock
  readonly log: Logger
  readonly metrics: EventMetrics
}

/**
 * A consumer with its queue, as passed to the broadcast, so that a notification costs only one lookup of its
 * id.
 */
interface Entry extends Pick<Consumer, 'notify' | 'onLost' | 'wantsCursors'> {
  readonly id: string
  /** Undefined once the consumer is closed. */
  queue: OwnerQueue<Entry | undefined, Cursor> | undefined
}

type Input =
  | ServedPosition
  | (SubscriptionInput & { readonly kind: 'closed' })
  /** `onStart` receives the last head that precedes the consumer's events. */
  | (SubscriptionInput & { readonly kind: 'opened'; onStart?(at: ServedPosition | undefined): void })

/**
 * Creates the event system of a gateway or replica. It reads headers and receipts through `request`, and runs
 * until `scope` closes.
 */
export function createChainEvents(
  { request, clock, log, metrics }: ChainEventsDeps,
  scope: Scope,
): ChainEvents {
  const blocks = createBlockReader(request, clock, scope.signal)
  const missedBlocks = shareReads(blocks, clock)
  const paths = createHeadPaths(blocks)
  const consumers = new Map<string, Entry>()
  let last: ServedPosition | undefined
  let finalizedBlock: BlockRef | undefined
  let inbox: Input[] = []
  let isFinding = false
  let renewedAtNumber = Number.NEGATIVE_INFINITY
  const resuming = new FairShareQuota(RESUMING_MAX)

  /** Caches the entries for a list of ids, because the logs of a block share such lists. */
  const entriesOf = new WeakMap<readonly string[], readonly (Entry | undefined)[]>()
  const broadcast = createBroadcast<Entry | undefined, Cursor>(clock, {
    queueOf: (entry) => entry?.queue,
    deliver: (entry, result, at) => entry?.notify(result, at),
    onOverflow(entry) {
      const { id, onLost } = entry as Entry
      close(id)
      onLost('behind')
    },
  })
  const dispatch = createMachine(
    createSubscriptions(),
    { blocks, scope },
    {
      notify({ ids, result, event, logIndex = 0 }) {
        metrics.notifications.add(ids.length)
        const entries = entriesOf.get(ids) ?? ids.map((id) => consumers.get(id))
        entriesOf.set(ids, entries)
        broadcast.publish(entries, utf8(result), { ...event, logIndex })
      },
      lose({ ids, why }) {
        log.warn('closing subscriptions that would miss events', {
          subscriptions: ids.length,
          reason: why,
        })
        for (const id of ids) {
          const consumer = consumers.get(id)
          remove(id)
          consumer?.onLost(why)
        }
      },
      idle: () => renewCursors(),
    },
  )
  /**
   * Sends fresh cursors, but only while no event is waiting for its block: a cursor must not overtake an
   * event.
   */
  const renewCursors = (): void => {
    if (last === undefined || isFinding || inbox.length > 0) return
    if (last.head.number < renewedAtNumber + CURSOR_AGE_BLOCKS_MAX) return
    renewedAtNumber = last.head.number
    const recipients = [...consumers.values()].filter(({ wantsCursors }) => wantsCursors)
    if (recipients.length > 0) broadcast.publish(recipients, NO_EVENT, cursorAt(last))
  }
  const remove = (id: string): boolean => {
    const entry = consumers.get(id)
    if (entry !== undefined) entry.queue = undefined
    const isOpen = consumers.delete(id)
    metrics.subscriptions.set(consumers.size)
    return isOpen
  }

  const processInbox = (): void => {
    while (!isFinding) {
      const next = inbox.shift()
      if (next === undefined) return
      if ('kind' in next) {
        dispatch(next)
        if (next.kind === 'opened') next.onStart?.(last)
        continue
      }
      const from = last
      last = next
      if (from === undefined) renewCursors()
      if (from === undefined || consumers.size === 0) continue
      const known = paths.findCached(from, next)
      if (known !== undefined) dispatch({ kind: 'moved', ...known })
      else {
        isFinding = true
        scope.spawn('find the path between two heads', async () => {
          const found = await paths.find(from, next)
          dispatch(found === undefined ? { kind: 'jumped' } : { kind: 'moved', ...found })
          isFinding = false
          processInbox()
        })
      }
    }
  }
  const open = (
    id: string,
    filter: SubscriptionFilter,
    consumer: Consumer,
  ): Promise<ServedPosition | undefined> => {
    const { promise, resolve } = Promise.withResolvers<ServedPosition | undefined>()
    const { notify, onLost, wantsCursors = false, owner = consumer } = consumer
    consumers.set(id, { id, notify, onLost, wantsCursors, queue: broadcast.queueOf(owner) })
    metrics.subscriptions.set(consumers.size)
    const onStart = (at: ServedPosition | undefined): void => {
      if (at !== undefined && wantsCursors && consumers.has(id)) notify(NO_EVENT, cursorAt(at))
      resolve(at)
    }
    inbox.push({ kind: 'opened', id, filter, onStart })
    processInbox()
    return promise
  }
  const close = (id: string): void => {
    if (!remove(id)) return
    inbox.push({ kind: 'closed', id })
    processInbox()
  }

  scope.defer(() => {
    inbox = []
  })
  return {
    findMove: paths.find,
    close,
    addMove: paths.addMove,
    finalized: () => finalizedBlock,
    served({ position, head, finalized }) {
      finalizedBlock = finalized
      inbox.push({ position, head })
      processInbox()
    },
    open: (...of) => void open(...of),
    async resume(id, filter, consumer, cursor) {
      if (!resuming.admits(consumer.client)) return 'later'
      resuming.acquire(consumer.client)
      /** Live events that arrived during the replay. */
      let held: Parameters<Consumer['notify']>[] | undefined = []
      const notify: Consumer['notify'] = (...event) => {
        if (held === undefined) consumer.notify(...event)
        else held.push(event)
      }
      const now = await open(id, filter, { ...consumer, notify })
      const isEarly = now === undefined || now.position < cursor.to.position
      const missed = { filter, cursor, until: now ?? cursor.to }
      const timeouts = blocks.timeouts()
      // If the consumer is closed during the replay, stop at the next block and release its quota.
      const part: BlockReader['part'] = async (...of) =>
        consumers.has(id) ? missedBlocks.part(...of) : undefined
      const isReplayed =
        !isEarly && (await replay(missed, consumer.notify, { blocks: { part }, paths, scope }))
      resuming.release(consumer.client)
      if (!isReplayed) {
        close(id)
        return isEarly || blocks.timeouts() > timeouts ? 'later' : 'unknown'
      }
      for (const event of held) consumer.notify(...event)
      held = undefined
      return 'resumed'
    },
  }
}
