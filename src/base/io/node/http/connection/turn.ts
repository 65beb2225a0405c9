/**
 * Batches the work of a listener's connections in each turn of the event loop: it reads all sockets, parses all requests,
 * runs all handlers, and then frames and writes all responses. Each kind of work then finds its code in the CPU's caches,
 * which halves the cost of a small read. A proxy or caller with many connections is also woken once, not for each response.
 *
 * Batching must not add latency. So a read that finds the listener idle is served at once, connections whose last read
 * was slow to serve go last, and the responses so far are written before each of those, and every few milliseconds.
 */

/** The most reads that wait. One more starts serving. */
const READS_MAX = 64
/** The longest time for which a response waits while further requests are served. */
const WRITE_DELAY_MS_MAX = 4
/** A read counts as slow if one of its steps takes longer. */
const SLOW_MS = 0.5
/** A listener that has served nothing for this long is idle. */
const IDLE_MS = 1

export interface TurnReader {
  /** Whether its last read was slow to serve. The turn sets this. */
  isSlow: boolean
  /** Serves the read that waits, if there still is one. */
  serveRead(): void
}

export interface TurnWriter {
  flush(): void
}

/** The next step of a reader's request. */
interface Step {
  readonly reader: TurnReader
  readonly run: () => void
}

export class Turn {
  readonly #nowMs: () => number

  // The work that waits for each stage.
  #readers: TurnReader[] = []
  readonly #handlers: Step[] = []
  readonly #responders: Step[] = []
  #writers: TurnWriter[] = []

  // The reader whose bytes are being parsed, or whose handler is running.
  #parsing: TurnReader | undefined
  #handling: TurnReader | undefined
  /** When the last step of any stage ended. */
  #steppedMs = Number.NEGATIVE_INFINITY
  #writtenMs = 0

  constructor(nowMs: () => number = () => performance.now()) {
    this.#nowMs = nowMs
  }

  /** Has a reader serve its read, at the latest once the event loop has polled all sockets. */
  serveSoon(reader: TurnReader): void {
    const count = this.#readers.push(reader)
    const isIdle = count === 1 && !reader.isSlow && this.#nowMs() - this.#steppedMs > IDLE_MS

    if (isIdle || count > READS_MAX) this.#serveAll()
    else if (count === 1) setImmediate(this.#serveAll)
  }

  /** Runs a request's handler once the other reads of this turn are parsed, or at once outside a turn. */
  handleSoon(handle: () => void): void {
    if (this.#parsing === undefined) handle()
    else this.#handlers.push({ reader: this.#parsing, run: handle })
  }

  /** Frames a response once the other handlers of this turn have run, or at once outside a turn. */
  respondSoon(respond: () => void): void {
    if (this.#handling === undefined) respond()
    else this.#responders.push({ reader: this.#handling, run: respond })
  }

  /** Flushes a writer before the event loop goes on. */
  flushSoon(writer: TurnWriter): void {
    if (this.#writers.push(writer) === 1) process.nextTick(this.#flushAll)
  }

  readonly #serveAll = (): void => {
    const readers = this.#readers
    this.#readers = []
    if (readers.length > 1) readers.sort((a, b) => Number(a.isSlow) - Number(b.isSlow))

    this.#writtenMs = this.#steppedMs = this.#nowMs()
    for (const reader of readers) {
      if (reader.isSlow || this.#isOverdue) {
        this.#handleAll()
        this.#writeAll()
      }

      reader.isSlow = false
      this.#parsing = reader
      reader.serveRead()
      this.#parsing = undefined
      this.#endStep(reader)
    }

    this.#handleAll()
    this.#respondAll()
  }

  #handleAll(): void {
    for (const { reader, run } of this.#handlers.splice(0)) {
      if (this.#isOverdue) this.#writeAll()
      this.#handling = reader
      run()
      this.#handling = undefined
      this.#endStep(reader)
    }
  }

  #respondAll(): void {
    for (const { reader, run } of this.#responders.splice(0)) {
      run()
      this.#endStep(reader)
      if (this.#isOverdue) this.#write()
    }
  }

  #endStep(reader: TurnReader): void {
    const startMs = this.#steppedMs
    this.#steppedMs = this.#nowMs()
    reader.isSlow ||= this.#steppedMs - startMs > SLOW_MS
  }

  get #isOverdue(): boolean {
    return this.#steppedMs - this.#writtenMs > WRITE_DELAY_MS_MAX
  }

  /** Frames and writes the responses so far. */
  #writeAll(): void {
    this.#writtenMs = this.#steppedMs
    this.#respondAll()
    this.#write()
  }

  #write(): void {
    this.#flushAll()
    this.#writtenMs = this.#steppedMs = this.#nowMs()
  }

  readonly #flushAll = (): void => {
    const writers = this.#writers
    this.#writers = []
    for (const writer of writers) writer.flush()
  }
}
