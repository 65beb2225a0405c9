/**
 * Batches the I/O of a listener's connections in each turn of the event loop: it reads all sockets, serves all requests,
 * and then writes all responses. Each kind of work then finds its code in the CPU's caches, and a proxy or caller with
 * many connections is woken once instead of for each response.
 *
 * Batching must not add latency. So a read that finds the listener idle is served at once, connections whose last read
 * was slow to serve go last, and the responses so far are written before each of those, and at least every millisecond.
 */

/** The most reads that wait. One more starts serving. */
const READS_MAX = 64
/** The longest time for which a response waits while further requests are served. */
const WRITE_DELAY_MS_MAX = 1
/** A read that takes longer to serve counts as slow. */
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

export class Turn {
  readonly #nowMs: () => number
  #readers: TurnReader[] = []
  #writers: TurnWriter[] = []
  #servedMs = Number.NEGATIVE_INFINITY

  constructor(nowMs: () => number = () => performance.now()) {
    this.#nowMs = nowMs
  }

  /** Has a reader serve its read, at the latest once the event loop has polled all sockets. */
  serveSoon(reader: TurnReader): void {
    const count = this.#readers.push(reader)
    const isIdle = count === 1 && !reader.isSlow && this.#nowMs() - this.#servedMs > IDLE_MS

    if (isIdle || count > READS_MAX) this.#serveAll()
    else if (count === 1) setImmediate(this.#serveAll)
  }

  /** Flushes a writer before the event loop goes on. */
  flushSoon(writer: TurnWriter): void {
    if (this.#writers.push(writer) === 1) process.nextTick(this.#flushAll)
  }

  readonly #serveAll = (): void => {
    const readers = this.#readers
    this.#readers = []
    if (readers.length > 1) readers.sort((a, b) => Number(a.isSlow) - Number(b.isSlow))

    let startMs = this.#nowMs()
    let flushedMs = startMs
    for (const reader of readers) {
      if (reader.isSlow || startMs - flushedMs > WRITE_DELAY_MS_MAX) {
        this.#flushAll()
        flushedMs = startMs = this.#nowMs()
      }

      reader.serveRead()
      const endMs = this.#nowMs()
      reader.isSlow = endMs - startMs > SLOW_MS
      startMs = endMs
    }
    this.#servedMs = startMs
  }

  readonly #flushAll = (): void => {
    const writers = this.#writers
    this.#writers = []
    for (const writer of writers) writer.flush()
  }
}
