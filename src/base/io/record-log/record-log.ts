/**
 * The storage interface of the feed: an append-only log of opaque records with consecutive positions. A
 * record becomes readable only once it is durable.
 *
 * The implementations are Drover's own log on a feed host, Kafka, and a simulated log for tests. All pass the
 * same contract tests. A log is stored in *segments*: runs of consecutive records, which are deleted as a
 * whole.
 */
export interface RecordLog {
  /** Appends the records contiguously and in order. Resolves to their positions once they are durable. */
  append(records: readonly Uint8Array[]): Promise<readonly number[]>
  /**
   * Reads about `maxBytes` of records starting at `from`. The result is empty only if the log ends at or before
   * `from`: a log that cannot return an existing record waits for it, or throws.
   *
   * @throws Fault feed/too-old if `from` is below the first retained position, feed/lost
   */
  read(from: number, options: { readonly maxBytes: number }): Promise<readonly LogRecord[]>
  /**
   * Yields records starting at `from` as they become readable. Ends when the signal is aborted, and throws if
   * the log is lost.
   */
  tail(from: number, signal: AbortSignal): AsyncIterable<readonly LogRecord[]>
  bounds(): Promise<LogBounds>
  /** Returns an ID that distinguishes this log from any other that ever had the same address. */
  identity(): Promise<string>
  /** Calls `listener` periodically until the log is closed. A log without quotas omits this method. */
  watchQuota?(listener: QuotaListener): void
  close(): Promise<void>
}

/** Receives the name of the quota that has recently delayed a log's requests, or undefined if none has. */
export type QuotaListener = (quota: string | undefined) => void

/** A RecordLog with the retention operations that operators use. */
export interface TrimmableLog extends RecordLog {
  /**
   * Drops whole segments below `before`, so the log then begins at or below that position. Returns the new
   * bounds.
   * @throws Fault feed/trim if `before` is past the end
   */
  trim(before: number): Promise<LogBounds>
  /** Returns the segments in ascending order, or none if their sizes are unknown. A segment can only be dropped as a whole. */
  segments(): Promise<readonly LogSegment[]>
}

export interface LogRecord {
  readonly position: number
  readonly bytes: Uint8Array
}

export interface LogBounds {
  /** The first readable position. */
  readonly first: number
  /** One past the last readable position: equal to `first` when empty. */
  readonly next: number
}

export interface LogSegment extends LogBounds {
  /** The size on disk. */
  readonly bytes: number
  /** The creation time in Unix milliseconds, by the clock of the log's host. Undefined if unknown. */
  readonly startedMs: number | undefined
}
