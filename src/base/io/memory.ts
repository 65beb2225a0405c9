/**
 * The sources of memory limits. `system` is the machine's memory, `option` is `--max-memory`, and `heap` is
 * V8's limit for one thread. `process` stands in for `system` where /proc/meminfo is missing, and counts only
 * this process.
 *
 * Use is measured as the kernel and V8 count it, because either one kills a process that exceeds its limit.
 */
export const MEMORY_SOURCES = ['cgroup v2', 'cgroup v1', 'system', 'option', 'heap', 'process'] as const

/** The current use under one memory limit. */
export interface MemoryUse {
  readonly source: (typeof MEMORY_SOURCES)[number]
  /**
   * Excludes the cached pages of files, such as a store's memory-mapped database, because the system can
   * reclaim them.
   */
  readonly usedBytes: number
  readonly limitBytes: number
}

export interface Memory {
  /** Returns the current use of every limit that applies to this process or thread. */
  read(): readonly MemoryUse[]
  /** Collects garbage. Takes tens of milliseconds. */
  reclaim(): void
}
