/** The sources of memory limits. */
export const MEMORY_SOURCES = ['cgroup v2', 'cgroup v1', 'system', 'option', 'heap', 'process'] as const

/** Memory as the kernel and V8 count it: both end a process that uses too much. */
export interface MemoryUse {
  readonly source: (typeof MEMORY_SOURCES)[number]
  /** Excludes memory that the system can reclaim: file pages, including the store's map. */
  readonly usedBytes: number
  readonly limitBytes: number
}

export interface Memory {
  /** The current use of every limit that applies to this process or thread. */
  read(): readonly MemoryUse[]
  /** Collects garbage. Takes tens of milliseconds. */
  reclaim(): void
}
