/**
 * Delivers chain events to *consumers*, which are subscriptions and polled filters. Each *move* of the served
 * head, with the blocks that it removes and adds, goes into a state machine (machine/subscriptions.ts), which
 * turns it into events. A block's events are sent only after its head is served.
 *
 * Heads and new subscriptions wait in an *inbox*, and are processed in arrival order. If the blocks between
 * two heads are unknown, their headers are read first and later inputs wait.
 *
 * Each event has a *cursor*, which marks its place among all events. A consumer can resume after a cursor,
 * and the events that it has missed are then *replayed*. Only a few replays run at once, each with a
 * *permit*.
 */
import { cacheBytesWithin, type MemoryBudget } from '#base/io/memory-budget.ts'
import { LRUCache } from 'lru-cache'
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { compareHeads, isNodeHead } from '#ethereum/chain/block/decided-head.ts'
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import type { HeadMove } from '#ethereum/chain/block/head-move.ts'
import { orAborted } from '#base/lib/abort.ts'
import { utf8 } from '#base/lib/bytes.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import { Semaphore } from '#base/lib/semaphore.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import { afterGrace } from '#base/io/pauses.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { EventResult } from '#ethereum/rpc/subscriptions/machine/event-queue.ts'
import {
  type ServedMove,
  type ServedPosition,
  servedPositionOf,
} from '#ethereum/rpc/subscriptions/machine/served-move.ts'
import {
  CACHE_BYTES_MAX,
  createSubscriptions,
  type SubscriptionEffect,
  type SubscriptionFilter,
  type LossReason,
  type SubscriptionInput,
} from '#ethereum/rpc/subscriptions/machine/subscriptions.ts'
import { type Backpressure, Broadcast, type BroadcastEvent, type OwnerQueue } from './broadcast.ts'
import { type Cursor, cursorAt, isAheadOf, isFinalizedPast, NO_EVENT } from './resume/cursor.ts'
import { RESUME_RESPONSE_MS, subscriptionLimits } from './limits.ts'
import { blockDataFrom, createMachine, type ReadBlockData } from './machine.ts'
import type { EventMetrics } from './metrics.ts'
import { type BodyRequester, type BlockReader, createBlockReader } from './read-block.ts'
import { replay } from './resume/replay.ts'
import { type SharedReads, shareReads } from './resume/shared-reads.ts'
import { createHeadPaths, type HeadPaths } from './head-paths.ts'
import { StateStream } from './state-changes/stream.ts'

const RESUMING_MAX = subscriptionLimits.resumingMax.value
const REPLAY_MS_MAX = subscriptionLimits.replayTimeMaxMs.value
/**
 * The number of blocks after which the subscriptions that want cursors receive a fresh one, even without an
 * event.
 */
export const CURSOR_AGE_BLOCKS_MAX = 64

/** A subscription or a polled filter. */
export interface Consumer {
  /** Receives one event as JSON. The bytes are shared among all consumers of the event. */
  readonly notify: (result: Uint8Array, at: Cursor) => Backpressure
  /** Called when the consumer is closed because it would miss an event. Its user must be notified. */
  readonly onLost: (reason: LossReason) => void
  /** The connection that the consumer shares with others. */
  readonly owner?: object
  readonly callerKey?: CallerKey
  /**
   * If true, the consumer also receives `NO_EVENT`, an empty result with a cursor, at the start and
   * periodically. It then always has a recent cursor.
   */
  readonly wantsCursors?: boolean
}

type ResumeOutcome = 'resumed' | 'later' | 'unknown'

interface Resumption {
  readonly filter: SubscriptionFilter
  readonly cursor: Cursor
  /**
   * The replay calls `onWait` if it takes long or has to wait. `resume` then resolves with `resumed` at once,
   * so that the caller gets its response, and the replay continues.
   */
  readonly consumer: Consumer & { readonly owner: object; readonly onWait: () => void }
}

export interface ChainEvents {
  /** Records a move of the cluster's head that a replica reported. */
  addMove(move: HeadMove): void
  /** Records a node's recent blocks, newest first, so that the path to its head takes no reads. */
  addChain(blocks: readonly BlockRef[]): void
  served(head: HeadContext): void
  /** Returns the finalized block of the served head, or undefined before the first head. */
  finalized(): BlockRef | undefined
  /** Returns the number of the last served head that has been taken from the inbox, or 0. */
  headNumber(): number
  /**
   * Returns the move from one served head to a later one, or undefined if it can no longer be reconstructed.
   */
  findMove(from: ServedPosition, to: ServedPosition): Promise<ServedMove | undefined>
  /** Registers a consumer for the events of every head that is served from now on. */
  open(id: string, filter: SubscriptionFilter, consumer: Consumer): void
  /**
   * Registers a consumer and first replays the events after `cursor`, which may come from another gateway.
   * Resolves when the replay ends, takes long, or has to wait for the consumer. `onLost` reports later failures.
   *
   * @returns `later` if the cursor's head is not served here yet, the process is stopping, or a
   *   member that may have a block does not respond; `unknown` if the missed blocks are too many or no longer available. In both cases the
   *   consumer is not registered.
   */
  resume(id: string, filter: SubscriptionFilter, consumer: Consumer, cursor: Cursor): Promise<ResumeOutcome>
  close(id: string): void
  readonly stateChanges: Pick<StateStream, 'open' | 'resume' | 'close'>
}

export interface ChainEventsDeps {
  readonly request: BodyRequester
  /** Returns true while an unavailable member may have a block that the other members lack. */
  readonly hasOutage?: () => boolean
  /** Returns true if masters differ about a block of the served feed. */
  readonly isStateSuspect?: () => boolean
  /** How much later than its head a move may arrive. It is awaited for this long, before headers are read instead. */
  readonly moveDelayMs?: number
  readonly budget?: MemoryBudget | undefined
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
export function createChainEvents(deps: ChainEventsDeps, scope: Scope): ChainEvents {
  const events = new EventSystem(deps, scope)
  // A plain object, because wrappers copy the methods that they do not change.
  return {
    addMove: (move) => events.addMove(move),
    addChain: (blocks) => events.addChain(blocks),
    served: (head) => events.served(head),
    finalized: () => events.finalized(),
    headNumber: () => events.headNumber(),
    findMove: (from, to) => events.findMove(from, to),
    open: (id, filter, consumer) => events.open(id, filter, consumer),
    resume: (id, filter, consumer, cursor) => events.resume(id, filter, consumer, cursor),
    close: (id) => events.close(id),
    stateChanges: events.stateChanges,
  }
}

class EventSystem implements ChainEvents {
  readonly stateChanges: StateStream
  readonly #deps: ChainEventsDeps
  readonly #scope: Scope

  readonly #blocks: BlockReader
  /**
   * The reader for open subscriptions. It waits during an outage, because a failed read closes them. Cursors
   * and filters use `#blocks`, since their callers can try again.
   */
  readonly #liveBlocks: BlockReader
  readonly #missedBlocks: SharedReads
  readonly #paths: HeadPaths

  readonly #consumers = new Map<string, Entry>()
  /** The last head that has been taken from the inbox. */
  #processedHead: ServedPosition | undefined
  /**
   * The recent node heads by hash. Node heads share one feed position, and are ordered by a counter, their
   * `step`. A cursor does not record it, so this cache is the only way to order such cursors after a reorg to
   * a shorter branch.
   */
  readonly #nodeHeads = new LRUCache<string, ServedPosition>({
    max: subscriptionLimits.replayBlocksMax.value,
  })
  /** The served head. `#processedHead` trails it while inputs wait. */
  #servedHead: HeadContext | undefined
  #inbox: Input[] = []
  /** True while headers are read to find the path between two heads. The inbox waits meanwhile. */
  #isFindingPath = false
  /** Set while a move is awaited. */
  #onReport: (() => void) | undefined
  /** The head's number when fresh cursors were last sent. */
  #renewedAtNumber = Number.NEGATIVE_INFINITY

  readonly #replayPermits = new Semaphore(RESUMING_MAX, { fairShare: true })
  /** The replays of each owner that were reported as resumed before they ended. */
  readonly #pausedReplays = new WeakMap<object, Set<string>>()
  /** Ends the wait of each consumer that is queued for a replay. */
  readonly #queuedResumes = new Map<string, AbortController>()

  /** Encodes a result once for all the deliveries that share it. */
  readonly #encoded = new WeakMap<EventResult, BroadcastEvent<Cursor>>()
  readonly #broadcast: Broadcast<Entry | undefined, Cursor>
  readonly #dispatch: (input: SubscriptionInput) => void

  constructor(deps: ChainEventsDeps, scope: Scope) {
    this.#deps = deps
    this.#scope = scope

    this.#blocks = createBlockReader(deps, scope.signal)
    this.#liveBlocks = createBlockReader(deps, scope.signal, 'wait')
    this.#missedBlocks = shareReads(blockDataFrom(this.#blocks), deps.clock, deps.budget)
    this.#paths = createHeadPaths(this.#blocks)

    // Create the stream of state changes. Its requests must go to a member that stores the `state`.
    const onCountChange = (): void => this.#countSubscriptions()
    const request: BodyRequester = (body, signal, callerKey) => deps.request(body, signal, callerKey, 'state')
    const blocks = createBlockReader({ ...deps, request }, scope.signal)
    const { budget, clock, metrics, isStateSuspect = () => false } = deps
    this.stateChanges = new StateStream(
      { request, blocks, budget, clock, metrics, isStateSuspect, onCountChange },
      scope,
    )

    this.#broadcast = new Broadcast<Entry | undefined, Cursor>(
      deps.clock,
      {
        queueOf: (entry) => entry?.queue,
        deliver: (entry, result, at) => entry?.notify(result, at),
        onOverflow: (entry) => {
          const { id, onLost } = entry as Entry
          this.close(id)
          onLost('slow')
        },
      },
      budget,
    )

    this.#dispatch = createMachine(
      createSubscriptions(cacheBytesWithin(CACHE_BYTES_MAX, budget)),
      { read: blockDataFrom(this.#liveBlocks), clock, scope },
      {
        notify: (effect) => this.#notify(effect),
        lose: (effect) => this.#lose(effect),
        idle: () => this.#renewCursors(),
      },
    )

    scope.defer(() => {
      this.#inbox = []
    })
  }

  /** Registers a consumer, and resolves with the last head that precedes its events. */
  #register(id: string, filter: SubscriptionFilter, consumer: Consumer): Promise<ServedPosition | undefined> {
    const { promise, resolve } = Promise.withResolvers<ServedPosition | undefined>()
    const { notify, onLost, wantsCursors = false, owner = consumer } = consumer
    this.#consumers.set(id, { id, notify, onLost, wantsCursors, queue: this.#broadcast.queueOf(owner) })
    this.#countSubscriptions()

    const onStart = (at: ServedPosition | undefined): void => {
      if (at !== undefined && wantsCursors && this.#consumers.has(id)) void notify(NO_EVENT, cursorAt(at))
      resolve(at)
    }
    this.#inbox.push({ kind: 'opened', id, filter, onStart })
    this.#processInbox()
    return promise
  }

  #remove(id: string): boolean {
    const entry = this.#consumers.get(id)
    if (entry !== undefined) entry.queue = undefined
    const isOpen = this.#consumers.delete(id)
    this.#countSubscriptions()
    return isOpen
  }

  #countSubscriptions(): void {
    this.#deps.metrics.subscriptions.set(this.#consumers.size + this.stateChanges.size)
  }

  #processInbox(): void {
    while (!this.#isFindingPath) {
      const next = this.#inbox.shift()
      if (next === undefined) return

      if ('kind' in next) {
        this.#dispatch(next)
        if (next.kind === 'opened') next.onStart?.(this.#processedHead)
      } else this.#moveTo(next)
    }
  }

  /** Passes the move to a served head to the state machine. If its path is unknown, pauses the inbox to find it. */
  #moveTo(next: ServedPosition): void {
    const from = this.#processedHead
    this.#processedHead = next
    if (isNodeHead(next)) this.#nodeHeads.set(next.head.hash, next)
    if (from === undefined) return this.#renewCursors()
    if (this.#consumers.size === 0) return

    const known = this.#paths.findCached(from, next)
    if (known !== undefined) return this.#dispatch({ kind: 'moved', ...known })

    this.#isFindingPath = true
    this.#scope.spawn('find the path between two heads', async (signal) => {
      await this.#awaitMove(from, next)
      const found = await this.#paths.find(from, next, this.#liveBlocks)
      signal.throwIfAborted()
      this.#dispatch(found === undefined ? { kind: 'jumped' } : { kind: 'moved', ...found })
      this.#isFindingPath = false
      this.#processInbox()
    })
  }

  /** Resolves once the path between two heads has been reported, or is no longer expected. */
  async #awaitMove(from: ServedPosition, to: ServedPosition): Promise<void> {
    const { moveDelayMs, clock } = this.#deps
    if (moveDelayMs === undefined) return

    const { promise, resolve } = Promise.withResolvers<void>()
    const timer = afterGrace(clock, moveDelayMs, resolve)
    this.#onReport = () => this.#paths.findCached(from, to) && resolve()
    await promise
    timer.cancel()
    this.#onReport = undefined
  }

  addMove(move: HeadMove): void {
    this.#paths.addMove(move)
    this.#onReport?.()
  }

  addChain(blocks: readonly BlockRef[]): void {
    this.#paths.addChain(blocks)
    this.#onReport?.()
  }

  served(head: HeadContext): void {
    this.#servedHead = head
    this.#missedBlocks.sweep()
    this.stateChanges.served(servedPositionOf(head))
    this.#inbox.push(servedPositionOf(head))
    this.#processInbox()
  }

  headNumber(): number {
    return this.#processedHead?.head.number ?? 0
  }

  finalized(): BlockRef | undefined {
    return this.#servedHead?.finalized
  }

  findMove(from: ServedPosition, to: ServedPosition): Promise<ServedMove | undefined> {
    return this.#paths.find(from, to)
  }

  open(id: string, filter: SubscriptionFilter, consumer: Consumer): void {
    void this.#register(id, filter, consumer)
  }

  resume(id: string, filter: SubscriptionFilter, consumer: Consumer, cursor: Cursor): Promise<ResumeOutcome> {
    const outcome = Promise.withResolvers<ResumeOutcome>()
    const { owner = {} } = consumer

    const onWait = (): void => {
      this.#pausedReplays.getOrInsertComputed(owner, () => new Set()).add(id)
      outcome.resolve('resumed')
    }

    // Start the replay synchronously, so that a `close` right after this call finds the consumer.
    const ended = this.#resume(
      id,
      { filter, cursor, consumer: { ...consumer, owner, onWait } },
      this.#scope.signal,
    )
    this.#scope.spawn('replay missed events', () => ended.then(outcome.resolve))
    return outcome.promise
  }

  /**
   * Takes a permit, registers the consumer and replays the events that it has missed. Returns `resumed` if the
   * replay is complete. Otherwise returns `later` if the cause may pass (the cursor is ahead of this process,
   * the process is stopping, or a member has not responded), and `unknown` if it will not.
   */
  async #resume(
    id: string,
    { filter, cursor, consumer }: Resumption,
    signal: AbortSignal,
  ): Promise<ResumeOutcome> {
    // If no permit is free, wait for one, unless the cursor cannot be served yet anyway.
    if (!this.#replayPermits.tryAcquire(consumer.callerKey)) {
      if (this.#processedHead === undefined || this.#isAhead(cursor, this.#processedHead)) return 'later'

      const hasPermit = await this.#waitToResume(id, consumer, signal)
      if (!hasPermit) return 'later'
    }

    // Register first, so that no event is missed. Until the replay has ended, `notifyLive` only waits, and then
    // calls the function that has replaced it below.
    const replayEnded = Promise.withResolvers<void>()
    let notifyLive: Consumer['notify'] = (...event) => replayEnded.promise.then(() => notifyLive(...event))
    const registered = this.#register(id, filter, {
      ...consumer,
      notify: (result, at) => notifyLive(result, at),
    })
    const liveStart = await orAborted(registered, signal)

    // Replay up to the head after which the live events begin.
    const isCursorAhead = liveStart === undefined || this.#isAhead(cursor, liveStart)
    const unansweredBefore = this.#blocks.unanswered()
    const isReplayed =
      !isCursorAhead &&
      (await orAborted(this.#replay(id, { filter, cursor, until: liveStart }, consumer), signal))
    this.#replayPermits.release(consumer.callerKey)

    const wasReportedAsResumed = this.#pausedReplays.get(consumer.owner)?.delete(id) === true
    if (!isReplayed) {
      // If `resume` has already resolved, only `onLost` can still inform the consumer.
      if (wasReportedAsResumed && this.#consumers.has(id) && !signal.aborted) consumer.onLost('unreadable')
      this.close(id)
    }

    // Release the live events that have waited, or drop them if the consumer is closed.
    notifyLive = this.#consumers.has(id) ? consumer.notify : () => undefined
    replayEnded.resolve()

    if (isReplayed) return 'resumed'

    // `unanswered` counts the reads that have timed out or failed in an outage, whose blocks may still exist.
    const maySucceedLater = isCursorAhead || signal.aborted || this.#blocks.unanswered() > unansweredBefore
    return maySucceedLater ? 'later' : 'unknown'
  }

  /** Returns true if a cursor is from a later head than `head`, as one from a faster gateway may be. */
  #isAhead(cursor: Cursor, head: ServedPosition): boolean {
    // A cursor whose heads the finalized block has reached is in the past, whatever its feed position. The
    // finalized block is known only for the served head.
    const served = this.#servedHead
    if (served?.head.hash === head.head.hash && isFinalizedPast(cursor, served.finalized)) return false

    // Node heads share one feed position, so compare two by their `step`, if this process has served both.
    const cursorHead = isNodeHead(head) ? this.#nodeHeads.peek(cursor.to.head.hash) : undefined
    if (cursorHead !== undefined) return compareHeads(cursorHead, head) > 0

    // Otherwise the feed position decides, and then the block number.
    return isAheadOf(head, cursor)
  }

  /** Waits for a permit to replay. Returns false if the consumer is closed first. */
  async #waitToResume(id: string, consumer: Resumption['consumer'], signal: AbortSignal): Promise<boolean> {
    const { callerKey, owner, onWait } = consumer

    // Report the subscription as resumed at once if another replay of the same connection is paused. Both may
    // be in one JSON-RPC batch. The paused replay would then keep its permit until the batch has its
    // response, which in turn would wait for this subscription.
    if ((this.#pausedReplays.get(owner)?.size ?? 0) > 0) onWait()

    const responseTimer = this.#deps.clock.after(RESUME_RESPONSE_MS, onWait)
    const closed = new AbortController()
    this.#queuedResumes.set(id, closed)
    const outcome = await orAborted(
      this.#replayPermits.acquire({ caller: callerKey, signal: closed.signal }),
      signal,
    )
    responseTimer.cancel()
    this.#queuedResumes.delete(id)

    if (outcome === 'acquired' && !closed.signal.aborted) return true
    if (outcome === 'acquired') this.#replayPermits.release(callerKey)
    this.#pausedReplays.get(owner)?.delete(id)
    return false
  }

  /**
   * Replays missed events for as long as the consumer is open and keeps up. Returns false if some could not
   * be read.
   */
  #replay(
    id: string,
    missed: Parameters<typeof replay>[0],
    { notify, onLost, onWait }: Resumption['consumer'],
  ): Promise<boolean> {
    const { clock } = this.#deps
    const startMs = clock.nowMs()
    const read: ReadBlockData = async (...of) =>
      this.#consumers.has(id) ? this.#missedBlocks.read(...of) : undefined

    const notifyOpen: Consumer['notify'] = (result, at) => {
      if (!this.#consumers.has(id)) return undefined

      const backpressure = notify(result, at)
      const tookMs = clock.nowMs() - startMs
      if (backpressure !== undefined || tookMs >= RESUME_RESPONSE_MS) onWait()
      if (backpressure === undefined || tookMs < REPLAY_MS_MAX) return backpressure

      // Close a consumer that is too slow, to free its permit for other replays. It can resume from its new cursor.
      this.close(id)
      onLost('slow')
      return undefined
    }

    return replay(missed, notifyOpen, { read, paths: this.#paths, clock, scope: this.#scope })
  }

  close(id: string): void {
    this.#queuedResumes.get(id)?.abort('the consumer was closed')
    if (!this.#remove(id)) return
    this.#inbox.push({ kind: 'closed', id })
    this.#processInbox()
  }

  #notify({ ids, results, event }: SubscriptionEffect & { readonly kind: 'notify' }): void {
    this.#deps.metrics.notifications.add(ids.length * results.length)
    const events = results.map((one) => {
      const encoded = this.#encoded.get(one) ?? {
        result: utf8(one.json),
        at: { ...event, logIndex: one.logIndex ?? 0 },
      }
      this.#encoded.set(one, encoded)
      return encoded
    })

    this.#broadcast.publish(
      ids.map((id) => this.#consumers.get(id)),
      events,
    )
  }

  #lose({ ids, reason }: SubscriptionEffect & { readonly kind: 'lose' }): void {
    this.#deps.log.warn('closing subscriptions that would miss events', {
      subscriptions: ids.length,
      reason,
    })

    for (const id of ids) {
      const consumer = this.#consumers.get(id)
      this.#remove(id)
      consumer?.onLost(reason)
    }
  }

  /**
   * Sends fresh cursors. Call it only while no event is waiting to be read or matched, because a cursor
   * must not overtake an event.
   */
  #renewCursors(): void {
    if (this.#processedHead === undefined || this.#isFindingPath || this.#inbox.length > 0) return
    if (this.#processedHead.head.number < this.#renewedAtNumber + CURSOR_AGE_BLOCKS_MAX) return

    this.#renewedAtNumber = this.#processedHead.head.number
    const recipients = [...this.#consumers.values()].filter(({ wantsCursors }) => wantsCursors)
    this.#broadcast.publish(recipients, [{ result: NO_EVENT, at: cursorAt(this.#processedHead) }])
  }
}
