/**
 * Memory guard: sheds load before the kernel or V8 kills the process.
 *
 * A process has several memory limits, such as its cgroup's and that of V8's heap. Below each, the guard
 * keeps a *reserve* free: 15 % of the limit, but at most 512 MiB. A *shortage* begins when less than the
 * reserve is free under any limit. New requests then wait, caches are dropped and garbage is collected. To
 * avoid flapping, the shortage lasts until 1.5 times the reserve is free.
 */
import type { Clock } from './clock.ts'
import { waitForTick } from './ticks.ts'
import type { LimitTable } from '#base/lib/limit.ts'
import type { Logger } from './logger.ts'
import { type Memory, MEMORY_SOURCES, type MemoryUse } from './memory.ts'
import type { Meter } from './meter.ts'
import type { OptionTable } from '#base/lib/options.ts'
import type { Scope } from '#base/lib/scope.ts'

/** Options of every role that runs a memory guard. */
export const memoryOptions = {
  memoryMaxBytes: {
    flag: 'max-memory',
    type: 'bytes',
    min: 134_217_728,
    group: 'Limits',
    help: 'Memory limit of this process, in addition to the cgroup and system limits. Close to it, new requests wait',
  },
} as const satisfies OptionTable

export const memoryLimits = {
  memoryReservePercent: {
    value: 15,
    unit: 'percent',
    what: 'share of each memory limit (--max-memory, cgroup, system, V8 heap) that is kept free',
    over: 'new requests wait and caches are dropped, until 1.5 times the reserve is free',
  },
  memoryReserveBytesMax: {
    value: 512 * 1024 * 1024,
    unit: 'bytes',
    what: 'upper bound of that memory reserve',
    over: 'the reserve does not grow further',
  },
} as const satisfies LimitTable

const RESERVE_SHARE = memoryLimits.memoryReservePercent.value / 100
const RESERVE_BYTES_MAX = memoryLimits.memoryReserveBytesMax.value

/** How often memory usage is sampled near a limit, or while requests arrive. */
export const MEMORY_POLL_INTERVAL_MS = 100
/** An upper bound on how fast a process can allocate and fill memory. */
const GROWTH_BYTES_PER_MS = 2 * 1024 * 1024
/**
 * The guard samples early once the `wantedBytes` passed to `isLowOnMemory` since the last sample exceed this.
 */
const READ_EVERY_BYTES = 4 * 1024 * 1024
/** A shortage ends when this multiple of the reserve is free. */
const RECOVERY_FACTOR = 1.5
/** The minimum interval between garbage collections, which delay requests. */
const RECLAIM_EVERY_MS = 1_000
/** The minimum time from one log line to the next warning, because shortages come and go under heavy load. */
const LOG_EVERY_MS = 10_000

export interface MemoryGuard {
  /**
   * Returns true while memory is low and new work must wait.
   *
   * @param wantedBytes what the caller is about to allocate. A fast link can exhaust the reserve between two
   *   periodic samples, so large amounts trigger an early one.
   */
  isLowOnMemory(wantedBytes?: number): boolean
}

/**
 * Returns true if this many more bytes fit below each memory limit and its reserve. It samples the memory on
 * each call, so use it only before large allocations.
 */
export type MemoryCheck = (bytes: number) => boolean

/** Creates a `MemoryCheck`. If the bytes do not fit, it collects garbage and checks once more. */
export function createMemoryCheck(memory: Memory): MemoryCheck {
  return (bytes) => {
    if (freeBytes(memory.read()) >= bytes) return true
    memory.reclaim()
    return freeBytes(memory.read()) >= bytes
  }
}

/** Starts a guard that samples memory use, and exports it as metrics, until the scope closes. */
export function startMemoryGuard(
  deps: {
    readonly memory: Memory
    readonly clock: Clock
    readonly log: Logger
    readonly meter: Meter
    /** Drops data that can be recomputed. */
    readonly shrink?: () => void
    /** Called when a shortage begins or ends. */
    readonly changed?: (short: boolean) => void
  },
  scope: Scope,
): MemoryGuard {
  const { memory, clock, log } = deps
  const metrics = declareMetrics(deps.meter)

  let short = false
  let sampledMs = 0
  let unsampledBytes = 0
  let intervalMs = MEMORY_POLL_INTERVAL_MS
  let reclaimedMs = Number.NEGATIVE_INFINITY
  let loggedMs = Number.NEGATIVE_INFINITY
  /** True if a shortage has been logged but its end has not. */
  let isShortageLogged = false

  /** Logs the start of a shortage unless a line was logged recently, and its end only if the start was logged. */
  const logChange = ({ source, usedBytes, limitBytes }: MemoryUse, nowMs: number): void => {
    if (short && nowMs - loggedMs < LOG_EVERY_MS) return
    if (!short && !isShortageLogged) return

    isShortageLogged = short
    loggedMs = nowMs
    const fields = { source, usedBytes, limitBytes }
    if (short) log.warn('memory is low: delaying new requests', fields)
    else log.info('memory has recovered', fields)
  }

  const sample = (): void => {
    sampledMs = clock.nowMs()
    unsampledBytes = 0
    const uses = memory.read()
    intervalMs = sampleIntervalMs(uses)
    for (const { source, usedBytes, limitBytes } of uses) {
      metrics.used.set(usedBytes, { source })
      metrics.limit.set(limitBytes, { source })
    }

    const tight = tightest(uses)
    const wasShort = short
    short = tight !== undefined && isLowOnMemory(tight, wasShort)

    const nowMs = clock.nowMs()
    if (short && nowMs - reclaimedMs >= RECLAIM_EVERY_MS) {
      deps.shrink?.()
      memory.reclaim()
      reclaimedMs = clock.nowMs()
    }

    if (short === wasShort) return
    metrics.pressure.set(short ? 1 : 0)
    if (short) metrics.pressureEvents.add(1)
    deps.changed?.(short)
    if (tight !== undefined) logChange(tight, nowMs)
  }

  metrics.pressure.set(0)
  sample()
  scope.spawn('memory guard', async (signal) => {
    for (;;) {
      await waitForTick(clock, intervalMs, signal)
      sample()
    }
  })

  return {
    isLowOnMemory(wantedBytes = 0) {
      unsampledBytes += wantedBytes
      // Sample here if the timer is overdue, because a busy thread runs its timers late and keeps allocating.
      if (clock.nowMs() - sampledMs > MEMORY_POLL_INTERVAL_MS || unsampledBytes > READ_EVERY_BYTES) sample()
      return short
    },
  }
}

/**
 * Returns how soon memory must be sampled again: in 1,000, 500 or 100 ms. It picks the longest interval
 * within which the process, growing at `GROWTH_BYTES_PER_MS`, cannot begin a shortage, and 100 ms if there is
 * none.
 */
export function sampleIntervalMs(uses: readonly MemoryUse[]): number {
  const leftMs = freeBytes(uses) / GROWTH_BYTES_PER_MS
  return [1_000, 500].find((ms) => ms <= leftMs) ?? MEMORY_POLL_INTERVAL_MS
}

/** Returns the bytes that are kept free below a limit. */
function reserveOf({ limitBytes }: MemoryUse): number {
  return Math.min(limitBytes * RESERVE_SHARE, RESERVE_BYTES_MAX)
}

/**
 * Returns the bytes left until the first limit reaches its reserve and the guard starts to delay work. The
 * result is negative if a limit already has.
 */
export function freeBytes(uses: readonly MemoryUse[]): number {
  return Math.min(...uses.map((use) => use.limitBytes - use.usedBytes - reserveOf(use)))
}

/** Returns true if less than the reserve is free, or during a shortage, less than it takes to recover. */
function isLowOnMemory(use: MemoryUse, wasShort: boolean): boolean {
  return use.limitBytes - use.usedBytes < reserveOf(use) * (wasShort ? RECOVERY_FACTOR : 1)
}

/**
 * Returns the limit with the least free memory relative to its reserve, or undefined if there is no limit.
 */
function tightest(uses: readonly MemoryUse[]): MemoryUse | undefined {
  const reserves = (use: MemoryUse): number => (use.limitBytes - use.usedBytes) / reserveOf(use)
  return uses.reduce<MemoryUse | undefined>(
    (found, use) => (found === undefined || reserves(use) < reserves(found) ? use : found),
    undefined,
  )
}

function declareMetrics(meter: Meter) {
  return {
    used: meter.gauge('drover_memory_used_bytes', 'Memory usage, as measured for each source of a limit.', {
      source: MEMORY_SOURCES,
    }),
    limit: meter.gauge('drover_memory_limit_bytes', 'Memory limit, by source.', {
      source: MEMORY_SOURCES,
    }),
    pressure: meter.gauge(
      'drover_memory_pressure',
      'Memory pressure: 1 while new requests wait because memory is low, otherwise 0.',
    ),
    pressureEvents: meter.counter(
      'drover_memory_pressure_events_total',
      'Memory pressure events: times that the process began to delay requests.',
    ),
  }
}
