/**
 * Memory budget: how much of a process's memory the callers of WebSockets, subscriptions and filters may take.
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
    what: 'memory budget, as a share of the lowest memory limit (--max-memory, cgroup, system). Workers and RPC threads divide it, and each kind of use below has its own',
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
   * Returns true if one kind of buffer holds too much: more than its floor, and either more than the budget or
   * memory that is short.
   *
   * @param addedBytes the part of `bytes` that has just been allocated
   */
  isExceeded(bytes: number, floorBytes: number, addedBytes?: number): boolean
}

/** The budget where memory is not measured, as in a simulation: buffers get only their floors. */
export const FIXED_BUDGET: MemoryBudget = {
  retainedBytesMax: 64 * 1024 * 1024,
  isExceeded: (bytes, floorBytes) => bytes > floorBytes,
}

/**
 * Derives the budget of one thread from its memory limits.
 *
 * @param sharersOf returns how many threads or processes have a budget below the same limit
 */
export function createMemoryBudget(
  uses: readonly MemoryUse[],
  guard: MemoryGuard,
  sharersOf: (source: MemoryUse['source']) => number,
): MemoryBudget {
  const shareOf = ({ source, limitBytes }: MemoryUse): number =>
    source === 'heap' ? HEAP_SHARE * limitBytes : (SHARE * limitBytes) / sharersOf(source)
  const bufferedBytesMax = Math.min(...uses.filter(({ source }) => source !== 'heap').map(shareOf))

  return {
    retainedBytesMax: Math.floor(Math.min(...uses.map(shareOf))),
    isExceeded: (bytes, floorBytes, addedBytes) =>
      bytes > floorBytes && (bytes > bufferedBytesMax || guard.isLowOnMemory(addedBytes)),
  }
}
