/**
 * Decides whether what a cluster uses is level in the second half of a run, by comparing the last quarter with the third.
 *
 * A quarter is represented by its lower quartile. A leak raises that as much as the mean, but garbage, a segment that
 * awaits its trim and a busy moment of the machine do not.
 *
 * CPU time is compared only between moments at which the machine was equally fast. A shared machine's speed varies
 * severalfold, and a block's cost more than that, because it includes the idle work of a longer time.
 */
import { percentile } from '#test/bench/load.ts'

/** The share by which the last quarter may exceed the third. */
const GROWTH_MAX = { memory: 0.05, descriptors: 0.05, disk: 0.05, cost: 0.15 }
/** How many samples of the third quarter stand for one speed of the machine. */
const NEIGHBOURS = 5

export type Resource = keyof typeof GROWTH_MAX

export interface Sample {
  readonly block: number
  /** The test's own CPU time for a block. Its work is constant, so this shows how fast the machine was. */
  readonly ownCpuMs: number
  /** By role: anonymous memory and disk in MiB, and the CPU time for a block (`cost`) in ms. */
  readonly roles: Readonly<Record<string, Partial<Record<Resource, number>>>>
}

export interface Level {
  readonly role: string
  readonly resource: Resource
  readonly third: number
  readonly last: number
  readonly isLevel: boolean
}

/** Returns the levels of each role's resources. None is level if the samples end before `blocks`. */
export function levelsOf(samples: readonly Sample[], blocks: number): Level[] {
  const quarter = (n: number): Sample[] =>
    samples.filter(({ block }) => Math.ceil((4 * block) / blocks) === n)
  const isComplete = samples.at(-1)?.block === blocks

  return Object.entries(samples[0]?.roles ?? {}).flatMap(([role, used]) =>
    (Object.keys(used) as Resource[]).map((resource) => {
      const valueOf = ({ roles }: Sample): number => roles[role]?.[resource] ?? Number.NaN
      const third = percentile(quarter(3).map(valueOf), 0.25)
      const last =
        resource === 'cost'
          ? third * costGrowth(quarter(3), quarter(4), valueOf)
          : percentile(quarter(4).map(valueOf), 0.25)
      const isLevel = isComplete && last <= (1 + GROWTH_MAX[resource]) * third
      return { role, resource, third, last, isLevel }
    }),
  )
}

/** Returns the median factor by which a later sample costs more than the earlier ones that are nearest in speed. */
function costGrowth(
  earlier: readonly Sample[],
  later: readonly Sample[],
  costOf: (sample: Sample) => number,
): number {
  const relativeCost = (sample: Sample): number => costOf(sample) / sample.ownCpuMs

  const factors = later.map((sample) => {
    const distance = ({ ownCpuMs }: Sample): number => Math.abs(ownCpuMs - sample.ownCpuMs)
    const nearest = earlier.toSorted((a, b) => distance(a) - distance(b)).slice(0, NEIGHBOURS)
    return relativeCost(sample) / percentile(nearest.map(relativeCost), 0.5)
  })
  return percentile(factors, 0.5)
}

export function describeLevel({ role, resource, third, last }: Level): string {
  const unit = { memory: ' MiB', descriptors: '', disk: ' MiB', cost: ' ms a block' }[resource]
  const change = (100 * (last / third - 1)).toFixed(1)
  return `${resource} of the ${role}: ${third.toFixed(1)}${unit} in the third quarter and ${last.toFixed(1)} in the last (${change} %)`
}
