/** Who keeps a limit of memory. */
export const MEMORY_SOURCES = ['cgroup v2', 'cgroup v1', 'system', 'option', 'heap', 'process'] as const

/** Memory as the kernel and V8 count it: both end a process that uses too much. */
export interface MemoryUse {
  readonly source: (typeof MEMORY_SOURCES)[number]
  /** Without what the system takes back by itself when it needs it (file pages, the store's map among them). */
  readonly usedBytes: number
  readonly limitBytes: number
}

export interface Memory {
  /** Every limit that this process or thread stands under, now. */
  read(): readonly MemoryUse[]
  /** Collects garbage. Takes tens of milliseconds. */
  reclaim(): void
}
