/**
 * Tracks the open WebSockets of a server: pings the idle ones, and keeps their messages within the memory budget.
 *
 * It counts three kinds of memory for each WebSocket. *Unfinished* bytes belong to an incoming message that is
 * not complete yet. The *backlog* is the complete messages that the application has not handled yet. These two
 * share one limit. *Unsent* bytes, which belong to outgoing messages that wait for a slow caller, have another.
 *
 * Reading pauses while a backlog can shrink without the caller's help. If the caller is not reading, it may be
 * blocked in a write, so the server reads on for as long as it has the memory.
 */
import type { MemoryBudget } from '#base/io/memory-budget.ts'
import { everyTick } from '#base/io/node/clock/clock.ts'
import { createSweeper } from '#base/io/node/clock/sweeper.ts'
import { keepHeapSmall } from '#base/io/node/memory/memory.ts'
import { type ByteParts, sizeOf } from '#base/lib/bytes.ts'
import { checkIdle, markActive, type MonitoredCaller } from './idle-callers.ts'
import { webSocketLimits } from './limits.ts'
import type { MessageSender } from './message-sender.ts'

const RECEIVED_FLOOR_BYTES = webSocketLimits.receivedMessagesBytesMax.value
const UNSENT_FLOOR_BYTES = webSocketLimits.unsentMessagesBytesMax.value
const BACKLOG_BYTES_MAX = webSocketLimits.backlogBytesMax.value
const DEADLOCK_MS_MAX = webSocketLimits.deadlockTimeMaxMs.value
/** The share of the limit that backlogs may fill. The rest is for messages that have begun to arrive. */
const BACKLOG_SHARE = 3 / 4
/**
 * A part of an unsent message counts only once, however many callers wait for it, if it has at least this
 * size.
 */
const SHARED_PART_BYTES_MIN = 4_096
const SWEEP_MS = 1_000
/**
 * A socket that is closed within a frame gets a copy of the rest, so that a close frame can follow. Each socket may
 * have a short rest. Longer ones share an allowance for each sweep, because thousands may wait for the same message.
 */
const SHORT_REST_BYTES = 128 * 1024
const LONG_RESTS_BYTES = 8 * 1024 * 1024
/**
 * The number of WebSockets from which they take up most of the heap, so that V8 is tuned for a small heap.
 */
const MANY_SOCKETS = 2_000
/**
 * The memory that is counted for each piece of data besides its bytes, for the objects that hold it. It
 * dominates for a message that arrives byte by byte.
 */
export const PIECE_BYTES = 256

/** The state that the server keeps for each open WebSocket. */
export interface TrackedSocket extends MonitoredCaller {
  readonly sender: MessageSender
  /** Stops or resumes reading. */
  readonly setSuspended: (isSuspended: boolean) => void
  /**
   * Frees all that the socket holds, and closes it with a reason.
   *
   * @param unwritten the rest of a frame that is partly written, or undefined to cut the connection instead
   */
  readonly shed: (unwritten: ByteParts | undefined) => void
  /** The memory used by data received since the last complete message. */
  unfinishedBytes: number
  /** The memory used by complete messages that wait to be handled. */
  backlogBytes: number
  /** True while that backlog keeps the socket from being read. */
  isSuspended: boolean
}

/** The open WebSockets of a server, and the memory that their messages take together. */
export class OpenSockets {
  readonly #budget: Pick<MemoryBudget, 'isExceeded'>
  readonly #sockets = new Set<TrackedSocket>()
  /** The unfinished bytes and the backlogs of all sockets together. */
  #receivedBytes = 0

  #unsentBytes = 0
  /** What is left of `LONG_RESTS_BYTES` until the next sweep. */
  #restBytes = LONG_RESTS_BYTES
  /** The number of waiting messages that contain each large part. */
  readonly #sharedParts = new Map<Uint8Array, number>()

  constructor(budget: Pick<MemoryBudget, 'isExceeded'>) {
    this.#budget = budget

    const sweep = createSweeper(this.#sockets, (tracked) => this.#check(tracked))
    everyTick(SWEEP_MS, () => {
      this.#restBytes = LONG_RESTS_BYTES

      // Check the limit here too, because memory may become low while no message is sent.
      this.#shedUnsent()
      sweep()
    })
  }

  add(tracked: TrackedSocket): void {
    this.#sockets.add(tracked)
    if (this.#sockets.size === MANY_SOCKETS) keepHeapSmall()
  }

  delete(tracked: TrackedSocket): void {
    if (this.#sockets.delete(tracked)) this.#receivedBytes -= receivedBy(tracked)
  }

  /**
   * Changes the memory that is counted for a socket's incomplete message. Above the limit, the socket that
   * uses the most is closed.
   */
  hold(tracked: TrackedSocket, changeBytes: number): void {
    if (!this.#sockets.has(tracked)) return
    tracked.unfinishedBytes += changeBytes
    this.#receivedBytes += changeBytes
    if (changeBytes > 0) this.#shedReceived(changeBytes)
  }

  /** Records the size of a socket's backlog. */
  setBacklog(tracked: TrackedSocket, bytes: number): void {
    if (!this.#sockets.has(tracked)) return
    this.#receivedBytes += bytes - tracked.backlogBytes
    tracked.backlogBytes = bytes
    this.pace(tracked)
  }

  /** Decides whether a socket is read. Call it when the socket's sender becomes blocked. */
  pace(tracked: TrackedSocket): void {
    const isSuspended = this.#mustSuspend(tracked)
    if (isSuspended === tracked.isSuspended || !this.#sockets.has(tracked)) return
    tracked.isSuspended = isSuspended
    tracked.setSuspended(isSuspended)
  }

  /**
   * Counts the parts of outgoing messages that start (1) or stop (-1) waiting for a caller. Above the limit,
   * the callers with the most unsent bytes are closed.
   */
  holdUnsent(parts: ByteParts, change: 1 | -1): void {
    const bytesBefore = this.#unsentBytes
    for (const part of parts) {
      // Count a large part only when its first message arrives or its last one leaves, because callers share it.
      if (typeof part !== 'string' && part.length >= SHARED_PART_BYTES_MIN) {
        const before = this.#sharedParts.get(part) ?? 0
        const after = before + change
        if (after === 0) this.#sharedParts.delete(part)
        else this.#sharedParts.set(part, after)
        if (before > 0 && after > 0) continue
      }
      this.#unsentBytes += change * (PIECE_BYTES + part.length)
    }

    // Close them in a microtask, because clearing a sender's queue in the middle of its own write would
    // corrupt it.
    const addedBytes = this.#unsentBytes - bytesBefore
    if (addedBytes > 0 && this.#budget.isExceeded(this.#unsentBytes, UNSENT_FLOOR_BYTES, addedBytes))
      queueMicrotask(() => this.#shedUnsent())
  }

  #mustSuspend({ backlogBytes, sender }: TrackedSocket): boolean {
    if (backlogBytes === 0) return false
    if (backlogBytes > BACKLOG_BYTES_MAX && !sender.isBlocked) return true

    // Let a backlog grow only to the size of what is still free, so that a large one leaves room for smaller ones.
    return this.#budget.isExceeded((this.#receivedBytes + backlogBytes) / BACKLOG_SHARE, RECEIVED_FLOOR_BYTES)
  }

  /** Pings or disconnects a socket that is idle, and closes one on which each side waits for the other. */
  #check(tracked: TrackedSocket): void {
    const nowMs = performance.now()
    if (tracked.backlogBytes > 0) this.#shedReceived()
    this.pace(tracked)

    // Treat a socket as active while only the server is behind, because its pong would not be read.
    if (tracked.isSuspended && !tracked.sender.isBlocked) markActive(tracked, nowMs)
    checkIdle(tracked, nowMs)

    if (tracked.isSuspended && nowMs - tracked.lastActiveMs > DEADLOCK_MS_MAX) this.#shed(tracked)
  }

  #shedReceived(addedBytes = 0): void {
    if (this.#budget.isExceeded(this.#receivedBytes, RECEIVED_FLOOR_BYTES, addedBytes))
      this.#shed(this.#largest(receivedBy))
  }

  #shedUnsent(): void {
    while (this.#budget.isExceeded(this.#unsentBytes, UNSENT_FLOOR_BYTES)) {
      const slowest = this.#largest(({ sender }) => sender.queuedBytes)
      if (slowest === undefined) return
      this.#shed(slowest)
    }
  }

  #shed(tracked: TrackedSocket | undefined): void {
    if (tracked === undefined || !this.#sockets.has(tracked)) return
    this.delete(tracked)

    const unwritten = tracked.sender.restOfFrames(Math.max(SHORT_REST_BYTES, this.#restBytes))
    this.#restBytes -= sizeOf(unwritten ?? [])
    tracked.shed(unwritten)
  }

  /** Returns the socket with the most bytes, or undefined if none has any. */
  #largest(bytesOf: (tracked: TrackedSocket) => number): TrackedSocket | undefined {
    let found: TrackedSocket | undefined
    for (const tracked of this.#sockets)
      if (bytesOf(tracked) > (found === undefined ? 0 : bytesOf(found))) found = tracked
    return found
  }
}

function receivedBy({ unfinishedBytes, backlogBytes }: TrackedSocket): number {
  return unfinishedBytes + backlogBytes
}
