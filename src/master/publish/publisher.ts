/**
 * The publisher appends a master's records to the feed: frames, *head events*, which report the node's head,
 * and *heartbeats*, which report the master's status. It follows the rules in
 * `cluster/feed/fork-choice/publish-queue.ts`.
 *
 * Every master derives each frame, but normally only one appends it. That is the first master to *claim* the
 * block on the feed, or else the first by *rank*, a master's place in the publishing order. Any other master
 * waits one *grace period* for each master ahead of it, and appends the frame only if it is still missing.
 * The grace period follows from how long the master's appends take to be *read back* from the feed.
 *
 * Frames are appended together with the head event that follows them. Only the newest heartbeat is queued,
 * replacing any that could not be appended, and it never waits for a frame's grace period.
 */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { configText } from '#ethereum/chain/fork/later-forks.ts'
import { messageOf } from '#base/lib/fault.ts'
import type { Clock, Timer } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import { ReadBackTimes } from '#cluster/feed/fork-choice/grace.ts'
import { type QueueItem, PublishQueue, type PublishContext } from '#cluster/feed/fork-choice/publish-queue.ts'
import type { HeadEvent, Heartbeat, FeedRecord, RecordBody } from '#cluster/feed/records/records.ts'
import { splitFrame } from '#cluster/feed/codec/frame.ts'
import { encodeRecord } from '#cluster/feed/codec/record.ts'
import { orAborted } from '#base/lib/abort.ts'
import type { Notify } from '#base/lib/notify.ts'
import { type FeedLink, isTransient } from '#master/feed/feed-link.ts'
import type { EncodedFrame } from '#master/execute/messages.ts'
import type { MasterMetrics } from '#master/metrics.ts'
import type { ReadBack } from '#master/feed/read-back.ts'
import type { RecentBlocks } from '#master/status/recent-blocks.ts'

/** Maximum number of appends whose read-back latency is being measured. Beyond it the oldest is dropped. */
const AWAITED_MAX = 64
/**
 * The most records from `append`, such as maintenance requests, that may wait for the feed. Further ones are
 * rejected.
 */
const MAINTENANCE_QUEUE_MAX = 16

export interface PublisherDeps {
  readonly link: FeedLink
  /** This master's view of the feed, built from the records that it has read. */
  readonly readBack: ReadBack
  /** Notified for each record that is read back. */
  readonly work: Notify
  readonly clock: Clock
  readonly log: Logger
  readonly metrics: MasterMetrics
  readonly recentBlocks?: RecentBlocks | undefined
  /** Returns the estimated block time, if there is one. */
  readonly blockTimeMs?: () => number | undefined
  readonly partBytesMax?: number | undefined
  /** Returns when the node's head was received, in Unix milliseconds, or undefined if it is no longer the head. */
  readonly receivedAtMs?: (head: BlockRef) => number | undefined
  /** Returns the head from which the node moved straight to `head`, if that is known. */
  readonly previousHead?: (head: BlockRef) => BlockHash | undefined
  /** Returns the priority fee that the node suggests at a head. */
  readonly suggestedTip?: (head: BlockRef) => number | undefined
}

/** Queues a master's records, and appends them while `run` is running. */
export class Publisher {
  readonly #deps: PublisherDeps
  readonly #capacity = createWaiters()
  readonly #readBacks: ReturnType<typeof createReadBackWatch>

  #queue = new PublishQueue<EncodedFrame>()
  #waitingHeartbeat: Heartbeat | undefined
  /**
   * Records queued by `append`. They are resent if the outcome is unknown; readers count only the first copy.
   */
  #queuedRecords: readonly { readonly body: RecordBody; readonly onAppended: () => void }[] = []

  /**
   * The forks that the last appended heartbeat has announced, and the valid block that it has reported as
   * failing execution, as JSON.
   */
  #announcedForks = '{}'
  /** Wakes the publisher when a queued frame or a claim is due. */
  #timer: Timer | undefined

  constructor(deps: PublisherDeps) {
    this.#deps = deps
    this.#readBacks = createReadBackWatch(deps)
  }

  /**
   * Reports that the proof of the node's new head has begun, so that the block can be claimed while it is
   * being proven.
   */
  expectFrame(block: BlockRef): void {
    this.#queue.expectFrame(block, this.#deps.clock.nowMs())
    this.#deps.work.notify()
  }

  /**
   * Queues a block's frame. If `role` is `head`, a head event follows in the same append, whereas `passed`
   * marks a block on the way to a later head. Resolves when there is capacity for the next frame.
   */
  async frame(frame: EncodedFrame, role: 'head' | 'passed'): Promise<void> {
    const { clock, readBack, metrics, work } = this.#deps
    this.#queue.addFrame(frame, clock.nowMs())

    // Count the frame as deferred if another master may publish it first.
    const turn = readBack.turn(frame)
    if (readBack.needs(frame.block, frame.deltaHash) && turn?.rank !== 0 && !turn?.isClaimable)
      metrics.framesDeferred.add(1)

    if (role === 'head') this.#queue.addHead(frame.block)
    work.notify()
    await this.#capacity.until(() => !this.#queue.isFull(this.#deps.blockTimeMs?.()))
  }

  /**
   * Queues a head event for a frame that was queued earlier. Resolves when there is capacity for the next
   * one.
   */
  async head(head: BlockRef): Promise<void> {
    this.#queue.addHead(head)
    this.#deps.work.notify()
    await this.#capacity.until(() => !this.#queue.isFull(this.#deps.blockTimeMs?.()))
  }

  /** Sets the node's safe and finalized blocks. A change is published together with the last head. */
  setFinality(safe: BlockRef | undefined, finalized: BlockRef | undefined): void {
    this.#queue.setFinality(safe, finalized)
    this.#deps.work.notify()
  }

  /**
   * Queues a heartbeat, in place of any that has not been appended yet. Unless the feed starts at genesis,
   * the heartbeat also reports the start block, which moves when the feed skips a gap. `readTo` tells readers
   * up to which position that report is current.
   */
  heartbeat(heartbeat: Heartbeat): void {
    const { readBack, link, work } = this.#deps
    const startBlockNumber = readBack.startBlockNumber()
    this.#waitingHeartbeat =
      startBlockNumber === undefined ? heartbeat : { ...heartbeat, startBlockNumber, readTo: link.position() }
    work.notify()
  }

  /**
   * Appends a record such as an operator's request. Resolves with true once it is on the feed, or immediately
   * with false if too many are queued.
   */
  append(body: RecordBody): Promise<boolean> {
    const { promise, resolve } = Promise.withResolvers<boolean>()
    if (this.#queuedRecords.length >= MAINTENANCE_QUEUE_MAX) return Promise.resolve(false)

    this.#queuedRecords = [...this.#queuedRecords, { body, onAppended: () => resolve(true) }]
    this.#deps.work.notify()
    return promise
  }

  /**
   * Drops the queued frames and head events, after the feed has skipped a gap or while one is being healed.
   * Blocks that are still needed are proven again.
   */
  restart(): void {
    this.#queue = new PublishQueue()
    this.#capacity.wake()
  }

  /** Publishes until the signal is aborted. */
  async run(signal: AbortSignal): Promise<void> {
    try {
      while (!signal.aborted) {
        await this.#deps.work.wait(signal)
        await this.#publishAll(signal)
      }
    } finally {
      this.#timer?.cancel()
      this.#capacity.close()
    }
  }

  /** Resolves when nothing is left to publish. */
  flushed(): Promise<void> {
    return this.#capacity.until(() => this.#queue.isEmpty() && this.#waitingHeartbeat === undefined)
  }

  /** Appends until nothing is left that may be published now, and reconnects if the feed is lost. */
  async #publishAll(signal: AbortSignal): Promise<void> {
    for (let more = true; more && !signal.aborted;) {
      try {
        more = (await orAborted(this.#publishSome(), signal)) === true
      } catch (error) {
        if (signal.aborted) return
        if (!isTransient(error)) throw error

        this.#deps.log.debug('lost feed connection while publishing; missing records will be resent', {
          reason: messageOf(error),
        })
        await this.#deps.link.recover(signal)
        this.#deps.readBack.resumeSequence()
        this.#queue.lost()
        this.#readBacks.lost()
      }
    }
  }

  /**
   * Appends everything that may be published now, with the newest heartbeat. Returns false if there was
   * nothing to append.
   */
  async #publishSome(): Promise<boolean> {
    const { metrics, link, clock, work } = this.#deps
    this.#readBacks.sample()
    this.#timer?.cancel()

    // Drop the frames that the feed already has, and ask the queue what to do next.
    const context = this.#publishContext()
    metrics.framesSuppressed.add(this.#queue.dropPublished(context))
    this.#capacity.wake()
    const next = this.#queue.next(context)

    // Before publishing a frame that another master may have appended meanwhile, read the feed to its end.
    if (next.kind === 'catchUp') {
      await link.readToEnd()
      this.#queue.caughtUp(context.nowMs)
      return true
    }

    // Collect the frames and head events that are due, and the records from `append`.
    const bodies: RecordBody[] =
      next.kind === 'append' ? next.items.flatMap((item) => bodiesOf(item, this.#deps)) : []
    const sending = this.#queuedRecords
    bodies.push(...sending.map(({ body }) => body))

    // Add the heartbeat. It goes first if it announces a change of the forks, so that replicas learn of new
    // rules before they serve a block under them. It also goes first if it reports that a valid block has
    // failed execution, so that other masters learn of the failure before they see that block.
    const heartbeat = this.#waitingHeartbeat
    let forks = this.#announcedForks
    if (heartbeat !== undefined) {
      forks = configText({ forks: heartbeat.forks, failed: heartbeat.rules?.failed })
      if (forks === this.#announcedForks) bodies.push(heartbeat)
      else bodies.unshift(heartbeat)
    }

    if (bodies.length === 0) {
      if (next.kind === 'wait' && next.untilMs < Number.POSITIVE_INFINITY)
        this.#timer = clock.after(next.untilMs - context.nowMs, work.notify)
      return false
    }

    const last = await link.append(bodies.map((body) => encodeRecord(this.#toRecord(body))))

    // Remove what was sent from the queues. A newer heartbeat and further records may have arrived during the append.
    this.#readBacks.appended(last, context.nowMs)
    this.#queue.appended()
    this.#announcedForks = forks
    if (this.#waitingHeartbeat === heartbeat) this.#waitingHeartbeat = undefined
    this.#queuedRecords = this.#queuedRecords.slice(sending.length)
    for (const { onAppended } of sending) onAppended()

    countPublished(bodies, metrics)
    const startedAtWallMs = clock.wallMs() - (clock.nowMs() - context.nowMs)
    this.#deps.recentBlocks?.onAppended(bodies, startedAtWallMs)
    this.#capacity.wake()
    return true
  }

  /** Returns the inputs to the queue's next decision, and updates the metric of this master's rank. */
  #publishContext(): PublishContext {
    const { readBack, metrics, clock, link } = this.#deps
    metrics.rank.set(readBack.rank())
    return {
      nowMs: clock.nowMs(),
      turn: (frame) => readBack.turn(frame),
      graceMs: this.#readBacks.graceMs(this.#deps.blockTimeMs?.()),
      openSinceMs: link.openSinceMs(),
      needs: (block, deltaHash) => readBack.needs(block, deltaHash),
    }
  }

  /** Wraps a body in a record from this master, with the current time. */
  #toRecord(body: RecordBody): FeedRecord {
    const { readBack, clock } = this.#deps
    const annotated = body.kind === 'headEvent' ? this.#annotate(body) : body
    return { ...readBack.envelope(annotated), writtenAtMs: Math.floor(clock.wallMs()) }
  }

  /** Adds what the node has reported about a head to its event. */
  #annotate(event: HeadEvent): HeadEvent {
    const receivedAtMs = this.#deps.receivedAtMs?.(event.head)
    const suggestedTip = this.#deps.suggestedTip?.(event.head)
    const previousHead = this.#deps.previousHead?.(event.head)
    return {
      ...event,
      ...(receivedAtMs !== undefined && { receivedAtMs }),
      ...(suggestedTip !== undefined && { suggestedTip }),
      ...(previousHead !== undefined && { previousHead }),
    }
  }
}

/** Creates a condition variable for callers that wait for queue capacity. Closing it releases them all. */
function createWaiters() {
  let waiting: (() => void)[] = []
  let closed = false

  const wake = (): void => {
    const woken = waiting
    waiting = []
    for (const resolve of woken) resolve()
  }

  return {
    wake,
    async until(condition: () => boolean): Promise<void> {
      while (!closed && !condition()) await new Promise<void>((resolve) => waiting.push(resolve))
    },
    close() {
      closed = true
      wake()
    },
  }
}

/** Measures how long appends take to be read back, and derives the grace period from those times. */
function createReadBackWatch({ link, clock, metrics }: PublisherDeps) {
  const times = new ReadBackTimes()
  /** The last position of each append that has not been read back yet, and when that append began. */
  let awaited: { readonly position: number; readonly startedMs: number }[] = []

  /** Records the times of the appends that have been read back since the last call. */
  const sample = (): void => {
    if (awaited.every(({ position }) => position >= link.position())) return

    for (const { position, startedMs } of awaited)
      if (position < link.position()) times.add(clock.nowMs() - startedMs)
    awaited = awaited.filter(({ position }) => position >= link.position())
    metrics.feedRoundTripP99.set(times.p99Ms() / 1_000)
  }

  return {
    sample,
    appended(position: number, startedMs: number): void {
      awaited = [...awaited.slice(1 - AWAITED_MAX), { position, startedMs }]
    },
    /** Drops pending measurements: they would show the length of the outage, not the feed's speed. */
    lost(): void {
      awaited = []
    },
    graceMs: (blockTimeMs: number | undefined) => times.graceMs(blockTimeMs),
  }
}

/** Returns the records for a queued item: one for a head event, and one for each part of a frame. */
function bodiesOf(
  item: QueueItem<EncodedFrame>,
  { partBytesMax, readBack }: Pick<PublisherDeps, 'partBytesMax' | 'readBack'>,
): readonly RecordBody[] {
  if (item.kind === 'head') return [item.event]

  const contradicts = readBack.contradictedBy(item.frame.block, item.frame.deltaHash)
  const parts = splitFrame(item.frame, partBytesMax)
  return parts.map((part) => (contradicts && part.index === 0 ? { ...part, contradicts } : part))
}

/** Adds appended records to the metrics. */
function countPublished(bodies: readonly RecordBody[], metrics: MasterMetrics): void {
  for (const body of bodies) {
    if (body.kind === 'heartbeat') metrics.heartbeatsPublished.add(1)
    if (body.kind !== 'framePart') continue
    metrics.publishedBytes.add(body.bytes.length)
    if (body.index === body.count - 1) metrics.framesPublished.add(1)
  }
}
