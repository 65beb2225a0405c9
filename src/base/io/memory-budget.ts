/**
 * Memory budget: how much of a process's memory the callers of its JSON-RPC server may take.
 * It follows the process's real limits, so that nobody is refused or disconnected while memory is plentiful.
 *
 * *Buffers*, such as unread responses, can be freed by closing a connection, so they may grow until memory is low.
 * *Retained* objects, such as subscriptions, stay for as long as their caller likes. They must be refused earlier,
 * because a shortage that they caused would never end.
 */
import type { LimitTable } from '#base/lib/limit.ts'
import type { MemoryUse } from './memory.ts'
import type { MemoryGuard } from './memory-guard.ts'

export const budgetLimits = {
  memoryBudgetPercent: {
    value: 25,
    unit: 'percent',
    what: 'memory budget, as a share of the lowest memory limit (--max-memory, cgroup, system). Each kind of use has its own. Workers and RPC threads divide it, but each may buffer the sizes listed here',
    over: 'see the limits that name it',
  },
} as const satisfies LimitTable

const SHARE = budgetLimits.memoryBudgetPercent.value / 100
/** Retained objects are on V8's heap, whose limit is at most half of the machine's or cgroup's. */
const HEAP_SHARE = 2 * SHARE

export interface MemoryBudget {
  /** The memory that one kind of retained object may take. */
  readonly retainedBytesMax: number
  /**
   * Returns true if one kind of buffer holds more than the budget, or more than its floor while memory is low.
   *
   * @param floorBytes also what a thread may hold of a budget that it shares, because load is not spread evenly
   * @param addedBytes the part of `bytes` that has just been allocated
   */
  isExceeded(bytes: number, floorBytes: number, addedBytes?: number): boolean
}

/** The budget where memory is not measured, as in a simulation: buffers get only their floors. */
export const FIXED_BUDGET: MemoryBudget = {
  retainedBytesMax: 64 * 1024 * 1024,
  isExceeded: (bytes, floorBytes) => bytes > floorBytes,
}

/** Returns the size limit of a cache: `bytesMax`, or less if memory is scarce. */
export function cacheBytesWithin(bytesMax: number, budget: MemoryBudget = FIXED_BUDGET): number {
  return Math.ceil(Math.min(bytesMax, budget.retainedBytesMax / 2))
}

/** Returns how many threads or processes have a budget below the same limit. */
type SharerCount = (source: MemoryUse['source']) => number

/** Derives the budget of one thread from its memory limits. */
export function createMemoryBudget(
  uses: readonly MemoryUse[],
  guard: MemoryGuard,
  sharersOf: SharerCount,
): MemoryBudget {
  const processLimits = uses.filter(({ source }) => source !== 'heap')
  const wholeBytes = SHARE * Math.min(...processLimits.map(({ limitBytes }) => limitBytes))
  const ownBytes = Math.min(...processLimits.map((use) => shareOf(use, sharersOf)))

  return {
    retainedBytesMax: retainedBytesOf(uses, sharersOf),
    isExceeded(bytes, floorBytes, addedBytes) {
      if (bytes <= Math.min(floorBytes, ownBytes)) return false
      return bytes > Math.max(ownBytes, Math.min(floorBytes, wholeBytes)) || guard.isLowOnMemory(addedBytes)
    },
  }
}

/** Returns the part of a thread's budget that needs no guard: the memory for one kind of retained object. */
export function retainedBytesOf(uses: readonly MemoryUse[], sharersOf: SharerCount = () => 1): number {
  return Math.floor(Math.min(...uses.map((use) => shareOf(use, sharersOf))))
}

function shareOf({ source, limitBytes }: MemoryUse, sharersOf: SharerCount): number {
  return source === 'heap' ? HEAP_SHARE * limitBytes : (SHARE * limitBytes) / sharersOf(source)
}
