/**
 * Measures the CPU time of operations in this thread, and reports p50, p99 and the maximum over many runs.
 * Wall-clock time is unreliable on a shared machine.
 */
import type { BenchRow } from '#test/bench/bench.ts'

export interface Meters {
  time(what: string, server: string, work: () => void): void
  /** Returns one row for each pair of operation and server, in the order of their first run. */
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
          // System time within the mean. Most of it is spent on the first write to a page after its last
          // sync.
          system_us: Math.round(systemUs / us.length),
          times: us.length,
        }
      }),
  }
}

function threadCpu(since?: NodeJS.CpuUsage): NodeJS.CpuUsage {
  // Linux updates a thread's CPU time only at scheduler ticks, every 4 ms. Querying the process's usage
  // forces an update.
  process.cpuUsage()
  return process.threadCpuUsage(since)
}
