/**
 * Measures the CPU time of work in this thread, as medians and tails of many runs. Wall time is unreliable on
 * a shared machine.
 */
import type { BenchRow } from '#test/bench/bench.ts'

export interface Meters {
  time(what: string, server: string, work: () => void): void
  /** One row for each pair of work and server, in the order of their first run. */
  rows(): BenchRow[]
}

export function createMeters(): Meters {
  const kinds = new Map<string, { what: string; server: string; us: number[]; systemUs: number }>()
  return {
    time(what, server, work) {
      const before = threadCpu()
      work()
      const { user, system } = threadCpu(before)
      const key = `${what}/${server}`
      const kind = kinds.get(key) ?? { what, server, us: [], systemUs: 0 }
      kinds.set(key, kind)
      kind.us.push(user + system)
      kind.systemUs += system
    },
    rows: () =>
      [...kinds.values()].map(({ what, server, us, systemUs }) => {
        const sorted = us.toSorted((a, b) => a - b)
        const at = (part: number): number => sorted[Math.floor(part * (sorted.length - 1))] as number
        return {
          what,
          server,
          us: at(0.5),
          p99_us: at(0.99),
          max_us: at(1),
          mean_us: Math.round(us.reduce((sum, one) => sum + one, 0) / us.length),
          // The kernel's share of the mean. Most of it is for the first write to a page after its last sync.
          system_us: Math.round(systemUs / us.length),
          times: us.length,
        }
      }),
  }
}

function threadCpu(since?: NodeJS.CpuUsage): NodeJS.CpuUsage {
  // Linux counts a thread's time at its ticks, every 4 ms. Asking for the process brings it up to date.
  process.cpuUsage()
  return process.threadCpuUsage(since)
}
