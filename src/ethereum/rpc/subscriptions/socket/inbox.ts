/**
 * Starts the messages of one WebSocket within two limits. The *gate* is the server's admission
 * control, which limits each caller's requests in flight. The *window* limits the messages that this
 * connection has in flight. Further messages wait here, and the server stops reading when they pile up. A
 * message's timeout starts when it is next in line.
 *
 * Reads start in order, and so do the messages with side effects, such as transactions with consecutive nonces. The
 * latter go first, so that they do not wait behind calls to an overloaded node. Transactions and *light reads*, which
 * are cheap, also use the gate's spare slots, and then need no place in the window.
 *
 * The window works like TCP's congestion window. It grows with each response, and shrinks if responses are
 * large or slow, so that a burst neither fills the memory with responses nor times out in the queues behind
 * the gateway.
 */
import type { Clock, Timer } from '#base/io/clock.ts'
import type { ServedWebSocket } from '#base/io/net/web-socket.ts'
import { methodOf } from '#ethereum/rpc/methods/method-table.ts'
import type { GateEntry, MessageGate } from '#ethereum/rpc/server/gate.ts'
import { methodsIn } from '#ethereum/rpc/server/request-slots.ts'

export const WINDOW_INITIAL = 64
const WINDOW_MIN = 16
/** The largest window. It is above any sensible `--max-in-flight-per-caller`, which is the real limit. */
const WINDOW_MAX = 4_096
/** The size limit for the responses of a whole window, assuming that each is as large as the last one. */
const WINDOW_BYTES = 32 * 1024 * 1024
/** A response that takes longer halves the window. */
const SLOW_MS = 5_000
/**
 * After this long without a response the window doubles, because the calls in flight wait for something else,
 * such as a block.
 */
const STALL_MS = 1_000
/**
 * After this long without a request the window is reset, because the next burst may consist of different
 * calls.
 */
const IDLE_MS = 1_000
/**
 * The time after which starting waiting messages yields to the event loop. Nothing else would yield if the
 * handler responds synchronously.
 */
const SLICE_MS = 10
/** The memory of a waiting message beyond its bytes. */
const MESSAGE_BYTES = 128

export interface InboxDeps {
  readonly socket: Pick<ServedWebSocket, 'setBacklog' | 'unreadBytes'>
  readonly gate: Pick<MessageGate, 'enter' | 'enterSpare'>
  readonly clock: Clock
  /** Aborted when the connection is lost. */
  readonly signal: AbortSignal
  /**
   * Handles a message, leaves the gate, and returns the size of its response. It must not throw or reject.
   *
   * @param entry undefined if the message has timed out at the gate
   */
  handle(message: Uint8Array, entry: GateEntry | undefined): number | Promise<number>
  /** Called when the last message has been handled. */
  onIdle(): void
}

export class Inbox {
  readonly #deps: InboxDeps
  readonly #reads = new Queue<Uint8Array>()
  readonly #sideEffects = new Queue<{ readonly message: Uint8Array; readonly methods: readonly string[] }>()
  #waitingBytes = 0

  #inFlight = 0
  #window = WINDOW_INITIAL
  /** True while the next message waits at the gate or for a new time slice. */
  #isPaused = false
  /** True while a message with side effects waits at the gate, so that no later one may start. */
  #hasSideEffectAtGate = false
  #isClosed = false
  #respondedMs = 0
  #sliceEndsMs = 0
  #stallTimer: Timer | undefined

  constructor(deps: InboxDeps) {
    this.#deps = deps
  }

  get isIdle(): boolean {
    return this.#inFlight === 0 && this.#waitingBytes === 0
  }

  add(message: Uint8Array): void {
    if (this.#isClosed) return

    if (this.#waitingBytes === 0) {
      const nowMs = this.#deps.clock.nowMs()
      if (this.#inFlight === 0 && nowMs - this.#respondedMs > IDLE_MS) this.#window = WINDOW_INITIAL
      if (this.#inFlight < this.#window) return this.#admit(message, nowMs)
      this.#sliceEndsMs = nowMs + SLICE_MS
    }

    const methods = methodsIn(message)
    const isRead = areReads(methods)
    const mayOvertake = isRead || (this.#sideEffects.isEmpty && !this.#hasSideEffectAtGate)
    if (mayOvertake && this.#overtake(message, methods)) return

    if (isRead) this.#reads.push(message)
    else this.#sideEffects.push({ message, methods })
    this.#count(message, 1)
    this.#watchForStall()
  }

  /** Discards the waiting messages. */
  close(): void {
    this.#isClosed = true
    this.#reads.clear()
    this.#sideEffects.clear()
    this.#stallTimer?.cancel()
    this.#waitingBytes = 0
    this.#deps.socket.setBacklog?.(0)
  }

  /** Starts a message on a spare slot. Returns false if it has to wait like any other. */
  #overtake(message: Uint8Array, methods: readonly string[]): boolean {
    const entry = this.#deps.gate.enterSpare(message, methods)
    if (entry !== undefined) this.#start(message, entry, this.#deps.clock.nowMs())
    return entry !== undefined
  }

  /** Starts the waiting transactions for as long as there are spare slots. */
  #pumpTransactions(): void {
    while (!this.#hasSideEffectAtGate) {
      const next = this.#sideEffects.peek()
      if (next === undefined || !this.#overtake(next.message, next.methods)) return
      this.#sideEffects.shift()
      this.#count(next.message, -1)
    }
  }

  /** Starts waiting messages until the window is full, the gate delays one, or the time slice ends. */
  #pump(): void {
    const { clock } = this.#deps
    this.#pumpTransactions()

    while (this.#waitingBytes > 0 && !this.#isPaused && this.#inFlight < this.#window) {
      const nowMs = clock.nowMs()
      if (nowMs > this.#sliceEndsMs) {
        this.#isPaused = true
        clock.after(0, () => this.#resume())
        return
      }

      const message = this.#sideEffects.shift()?.message ?? (this.#reads.shift() as Uint8Array)
      this.#count(message, -1)
      this.#admit(message, nowMs)
    }
    this.#watchForStall()
  }

  #resume(): void {
    this.#isPaused = false
    this.#sliceEndsMs = this.#deps.clock.nowMs() + SLICE_MS
    this.#pump()
  }

  /** Starts a message if the gate admits it at once. Otherwise pauses the inbox until the gate has decided. */
  #admit(message: Uint8Array, nowMs: number): void {
    const entry = this.#deps.gate.enter(message, this.#deps.signal)
    if (!(entry instanceof Promise)) return this.#start(message, entry, nowMs)

    this.#isPaused = true
    this.#hasSideEffectAtGate = !areReads(methodsIn(message))
    this.#count(message, 1)
    void entry.then((late) => {
      if (this.#isClosed) return late?.leave()
      this.#hasSideEffectAtGate = false
      this.#count(message, -1)
      this.#start(message, late, this.#deps.clock.nowMs())
      this.#resume()
    })
  }

  #start(message: Uint8Array, entry: GateEntry | undefined, startMs: number): void {
    // Count even a message that is handled at once until this turn ends, so that the window bounds the work of one read.
    this.#inFlight++
    void Promise.resolve(this.#deps.handle(message, entry)).then((responseBytes) => {
      this.#inFlight--
      this.#respondedMs = this.#deps.clock.nowMs()

      // Halve the window after a slow response, and otherwise grow it by one. Then limit it to as many
      // responses of this size as fit in `WINDOW_BYTES`.
      const next = this.#respondedMs - startMs > SLOW_MS ? this.#window / 2 : this.#window + 1
      this.#window = Math.max(WINDOW_MIN, Math.min(next, WINDOW_BYTES / responseBytes, WINDOW_MAX))

      if (this.#waitingBytes > 0) this.#pump()
      else if (this.#inFlight === 0) this.#deps.onIdle()
    })
  }

  /**
   * While messages wait for a full window, sets a timer that doubles the window if no call completes. It does
   * not if the caller has yet to read earlier responses.
   */
  #watchForStall(): void {
    if (this.#waitingBytes === 0 || this.#inFlight < this.#window) return

    const { clock, socket } = this.#deps
    this.#stallTimer ??= clock.after(STALL_MS, () => {
      this.#stallTimer = undefined
      const isStalled = clock.nowMs() - this.#respondedMs >= STALL_MS && socket.unreadBytes() === 0
      if (isStalled) this.#window = Math.min(2 * Math.max(this.#window, this.#inFlight), WINDOW_MAX)
      this.#pump()
    })
  }

  /** Adds a message to the waiting bytes or subtracts it, and reports the new total to the socket. */
  #count({ length }: Uint8Array, sign: 1 | -1): void {
    this.#waitingBytes += sign * (MESSAGE_BYTES + length)
    this.#deps.socket.setBacklog?.(this.#waitingBytes)
  }
}

/** Returns true if a message is known to have no side effect. A large one has no `methods`, and may be a blob transaction. */
function areReads(methods: readonly string[]): boolean {
  return methods.length > 0 && methods.every((name) => methodOf(name)?.repeatable === true)
}

/** A FIFO queue whose operations take constant amortized time, however long a burst is. */
class Queue<Item> {
  /** The items are those of `#front`, which is reversed, and then those of `#back`. */
  #front: Item[] = []
  #back: Item[] = []

  get isEmpty(): boolean {
    return this.#front.length + this.#back.length === 0
  }

  push(item: Item): void {
    this.#back.push(item)
  }

  peek(): Item | undefined {
    return this.#front.at(-1) ?? this.#back[0]
  }

  shift(): Item | undefined {
    if (this.#front.length === 0) [this.#front, this.#back] = [this.#back.reverse(), this.#front]
    return this.#front.pop()
  }

  clear(): void {
    this.#front = []
    this.#back = []
  }
}
