/**
 * Memory implementations for the whole process (cgroup or system limits) and for one thread's heap (V8's
 * limit), and the tuning of V8's garbage collector.
 */
import { join } from 'node:path'
import { totalmem } from 'node:os'
import { getHeapStatistics, setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import type { Memory, MemoryUse } from '#base/io/memory.ts'
import { createMemoryCheck, type MemoryCheck, freeBytes } from '#base/io/memory-guard.ts'
import { numericFields, findCgroups, tryReadText } from './cgroup.ts'

/** The memory of a whole process. It has no `reclaim`, because garbage is collected per thread. */
export type ProcessMemory = Pick<Memory, 'read'>

/**
 * Creates a reader for the memory that the kernel counts: that of the process's cgroups if one has a limit,
 * and otherwise that of the whole system.
 *
 * @param options.maxBytes an additional limit set by the operator
 * @param root `/` except in tests
 */
export function createProcessMemory(
  options: { readonly maxBytes: number | undefined },
  root = '/',
): ProcessMemory {
  const groups = findCgroups(root)
  return {
    read() {
      const uses: MemoryUse[] = []
      if (options.maxBytes !== undefined)
        uses.push({ source: 'option', usedBytes: processBytes(root), limitBytes: options.maxBytes })

      // Report only the cgroup with the least free memory, or the whole system if no cgroup has a limit.
      const groupUses = groups.map((group) => group()).filter((use) => use !== undefined)
      const [tightest] = groupUses.toSorted(
        (a, b) => a.limitBytes - a.usedBytes - (b.limitBytes - b.usedBytes),
      )
      uses.push(tightest ?? systemUse(root))
      return uses
    },
  }
}

/**
 * Creates a Memory for this thread's heap. V8 terminates the whole process when any thread's heap reaches its
 * limit.
 */
export function createHeapMemory(): Memory {
  return {
    read() {
      const { used_heap_size, heap_size_limit } = getHeapStatistics()
      return [{ source: 'heap', usedBytes: used_heap_size, limitBytes: heap_size_limit }]
    },
    reclaim: collectGarbage,
  }
}

/** Combines the limits of this thread's heap and of its process into one Memory. */
export function joinMemories(heap: Memory, process: ProcessMemory): Memory {
  return { read: () => [...process.read(), ...heap.read()], reclaim: () => heap.reclaim() }
}

/**
 * Creates a function that checks for free memory within the limits of this thread's heap and of its process.
 */
export function createThreadMemoryCheck(maxBytes?: number): MemoryCheck {
  return createMemoryCheck(joinMemories(createHeapMemory(), createProcessMemory({ maxBytes })))
}

/** Returns the memory that the process may use: the lowest of `maxBytes`, its cgroup's limit and the machine's RAM. */
export function memoryLimitBytes(maxBytes = Infinity): number {
  return Math.min(maxBytes, process.constrainedMemory() || Infinity, totalmem())
}

/** Returns the system's memory use. Without /proc/meminfo, it returns this process's use instead. */
function systemUse(root: string): MemoryUse {
  const kilobytes = numericFields(tryReadText(join(root, 'proc/meminfo')))
  const limitBytes = kilobytes('MemTotal') * 1_024
  if (limitBytes === 0)
    return { source: 'process', usedBytes: process.memoryUsage.rss(), limitBytes: totalmem() }
  return { source: 'system', usedBytes: limitBytes - kilobytes('MemAvailable') * 1_024, limitBytes }
}

/** Returns this process's resident memory, without file pages if the system reports them separately. */
function processBytes(root: string): number {
  const kilobytes = numericFields(tryReadText(join(root, 'proc/self/status')))
  const bytes = (kilobytes('RssAnon') + kilobytes('RssShmem')) * 1_024
  return bytes === 0 ? process.memoryUsage.rss() : bytes
}

/** With less free memory than this, V8's frequent collections are worth their pauses. */
const AMPLE_BYTES = 1024 * 1024 * 1024

/**
 * Returns true if the process can grow by at least 1 GiB before it counts as low on memory and delays
 * requests.
 */
export function hasAmpleMemory(memory: ProcessMemory): boolean {
  return freeBytes(memory.read()) >= AMPLE_BYTES
}

/**
 * Lets each heap of this process grow to three times its live size before a full collection, if memory is
 * ample.
 *
 * V8 itself allows up to four times, but grants a 20 MB heap only about 8 MB more. Large responses fill that
 * every second or two, and each collection occupies four helper threads at normal priority.
 *
 * This also postpones the collections that shrink an idle heap, from seconds to ten minutes. They discard
 * optimized code, and the requests after a pause would cost a quarter more while that code is compiled again.
 */
export function reduceGcFrequency(memory: ProcessMemory): void {
  if (!hasAmpleMemory(memory)) return
  // V8 reads these flags at each collection, so they may change while V8 runs. Most flags may not.
  setFlagsFromString('--heap-growing-percent=200')
  shrinkIdleHeapAfter(600_000)
}

/**
 * Tunes V8 for a small heap, in a process with many connections. Their objects are long-lived, so V8 would
 * grow the young generation to 128 MB and let a large old generation triple before collecting. V8 reads these
 * flags on each use.
 */
export function keepHeapSmall(): void {
  setFlagsFromString('--semi-space-growth-factor=1')
  shrinkIdleHeapAfter(8_000)
  limitHeapGrowth()
}

/** Sets both delays of V8's memory reducer: that of its first collection, and that of the later ones. */
function shrinkIdleHeapAfter(delayMs: number): void {
  setFlagsFromString(`--gc-memory-reducer-start-delay-ms=${delayMs}`)
  setFlagsFromString(`--memory-reducer-delay-ms=${delayMs}`)
}

/**
 * Runs a full collection whenever a heap of this process has grown by half of its live size, or by V8's minimum step.
 *
 * V8 would choose a factor of up to four from the recent speed of collections, so the memory of a process with
 * constant live data would follow the load of its machine.
 */
export function limitHeapGrowth(): void {
  setFlagsFromString('--heap-growing-percent=50')
}

const SWEPT_BYTES = 2 * 1024 * 1024

/**
 * Creates a function that counts the bytes of short-lived buffers and collects the young generation after
 * every 2 MiB. V8 would let tens of megabytes pile up, which the allocator then never returns.
 */
export function createBufferSweeper(): (bytes: number) => void {
  let unswept = 0
  return (bytes) => {
    unswept += bytes
    if (unswept < SWEPT_BYTES) return
    unswept = 0
    collector()({ type: 'minor' })
  }
}

type Collector = (options?: { readonly type: 'minor' }) => void
let collect: Collector | undefined

/**
 * Runs a full garbage collection in this thread. Request and response bodies are outside V8's heap, so V8
 * would not collect them before memory runs out.
 */
export function collectGarbage(): void {
  collector()()
}

/**
 * Collects the garbage from loading the program, about 10 MB per thread, which an idle thread would keep for
 * hours.
 *
 * Does nothing if the machine or cgroup has ample memory, because this collection and those that V8 then adds
 * take a third of the startup CPU time. It ignores `--max-memory`, because a process that gets close to that
 * limit collects garbage anyway (memory-guard.ts).
 */
export function collectAfterLoading(): void {
  if (!hasAmpleMemory(createProcessMemory({ maxBytes: undefined }))) collectGarbage()
}

/** Returns V8's `gc` function for this thread, and exposes it on first use. */
function collector(): Collector {
  if (collect === undefined) {
    // Never reset the flag: it applies to all threads, and another thread may be between this line and the
    // next.
    setFlagsFromString('--expose-gc')
    collect = runInNewContext('gc') as Collector
  }
  return collect
}
