/**
 * The samples of a soak test, and the check for leaks in them.
 *
 * The processes of a role are added up, because connections, the coordinator's duty and the turn to take a snapshot move
 * between them. Each third is represented by its lower quartile. A leak raises that as much as the mean, but garbage
 * does not. A scheduled job may be running in any share of the samples, so its processes count with their minimum, which
 * is what they hold between two runs.
 */
import { percentile } from '#test/bench/load.ts'

/** The last third may exceed the second by this factor. */
const GROWTH_MAX = 1.1
const JOBS = ['snapshot create', 'snapshot retain']
const RESOURCES = ['memoryBytes', 'descriptors'] as const
export type Resource = (typeof RESOURCES)[number]

export interface Sample {
  /** Since the traffic began. */
  readonly seconds: number
  /** The part of the run, from 1 to 3. */
  readonly third: number
  /** The operations that began since the previous sample. */
  readonly events: readonly string[]
  readonly block: number
  /** From a node's new head to its notification. Absent if there was none since the previous sample. */
  readonly headDelayMs?: Percentiles | undefined
  readonly readMs?: Percentiles | undefined
  readonly processes: readonly ProcessSample[]
  /** By owner, over all machines. */
  readonly diskBytes: Readonly<Record<string, number>>
  /** The resident memory of the test itself. */
  readonly ownMemoryBytes: number
}

export interface Percentiles {
  readonly p50: number
  readonly p99: number
}

export interface ProcessSample {
  readonly machine: string
  /** The process's command, such as `gateway` or `snapshot create`. */
  readonly role: string
  /** Anonymous resident memory. */
  readonly memoryBytes: number
  readonly descriptors: number
  readonly cpuSeconds: number
}

/** A role's use of a resource in the second and the last third. It is NaN in a third without samples. */
export interface Growth {
  readonly role: string
  readonly resource: Resource
  readonly second: number
  readonly last: number
}

export function compareThirds(samples: readonly Sample[]): Growth[] {
  return RESOURCES.flatMap((resource) =>
    rolesIn(samples).map((role) => {
      const levelIn = (third: number): number => {
        const part = samples.filter((one) => one.third === third)
        if (part.length === 0) return Number.NaN
        if (JOBS.includes(role)) return sumOfMinima(part, role, resource)
        const totals = part.map((one) => totalOf(one, role, resource))
        return percentile(totals, 0.25)
      }
      return { role, resource, second: levelIn(2), last: levelIn(3) }
    }),
  )
}

function sumOfMinima(samples: readonly Sample[], role: string, resource: Resource): number {
  const minima = new Map<string, number>()
  for (const sample of samples) {
    const own = sample.processes.filter((one) => one.role === role)
    for (const [machine, processes] of Map.groupBy(own, (one) => one.machine)) {
      const total = totalOf({ ...sample, processes }, role, resource)
      minima.set(machine, Math.min(total, minima.get(machine) ?? total))
    }
  }
  return [...minima.values()].reduce((sum, minimum) => sum + minimum, 0)
}

/** Returns true unless the samples show that the growth is within the limit. */
export function isLeak({ second, last }: Growth): boolean {
  return !(last > 0 && last <= GROWTH_MAX * second)
}

export function describeGrowth({ role, resource, second, last }: Growth): string {
  const [name, show] =
    resource === 'descriptors'
      ? ['file descriptors', String]
      : ['memory', (bytes: number) => `${Math.round(bytes / 2 ** 20)} MiB`]
  const percent = (100 * (last / second - 1)).toFixed(1)
  return `${name} of ${role}: ${show(second)} in the second third and ${show(last)} in the last, a change of ${percent} %`
}

export function rolesIn(samples: readonly Sample[]): string[] {
  return [...new Set(samples.flatMap(({ processes }) => processes.map(({ role }) => role)))].sort()
}

export function totalOf({ processes }: Sample, role: string, resource: Resource): number {
  return processes.reduce((sum, one) => sum + (one.role === role ? one[resource] : 0), 0)
}
