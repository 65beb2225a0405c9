/**
 * Shares the process's memory use between threads: one thread reads the system's files, and the others read
 * its results.
 */
import { assert } from '#base/lib/assert.ts'
import type { MemoryUse } from '#base/io/memory.ts'
import type { ProcessMemory } from './memory.ts'

const SOURCES: readonly MemoryUse['source'][] = ['cgroup v2', 'cgroup v1', 'system', 'option', 'process']
/** The number of limits that a process can have: `--max-memory`, and that of its cgroup or machine. */
const USES_MAX = 2
/** Numbers per limit: the source (from 1; 0 means none), the bytes used, and the limit. */
const NUMBERS = 3

export const SHARED_MEMORY_BYTES = USES_MAX * NUMBERS * 8

/** Samples the process's memory use and writes it to the shared buffer. */
export function shareMemory(memory: ProcessMemory, buffer: SharedArrayBuffer): void {
  const numbers = new Float64Array(buffer)
  const uses = memory.read()
  assert(uses.length <= USES_MAX, 'a process has at most two memory limits')

  for (let i = 0; i < USES_MAX; i++) {
    const use = uses[i]
    const row =
      use === undefined ? [0, 0, 0] : [SOURCES.indexOf(use.source) + 1, use.usedBytes, use.limitBytes]
    numbers.set(row, i * NUMBERS)
  }
}

/** Returns the memory use that was last written to the buffer. Aligned 8-byte numbers are never torn. */
export function readShared(buffer: SharedArrayBuffer): readonly MemoryUse[] {
  const numbers = new Float64Array(buffer)
  const uses: MemoryUse[] = []
  for (let at = 0; at < numbers.length; at += NUMBERS) {
    const source = SOURCES[(numbers[at] as number) - 1]
    if (source !== undefined)
      uses.push({ source, usedBytes: numbers[at + 1] as number, limitBytes: numbers[at + 2] as number })
  }
  return uses
}
