/**
 * What a cluster keeps in its control store, on any engine:
 *   config/settings/ROLE/FLAG   an option of all processes of a role
 *   config/generations/N        the feed of a generation, and the settings that its first record gets
 *   config/generation           the number of the generation that starting processes join
 *   keys/NAME                   an API key (api-keys.ts)
 */
import * as v from 'valibot'
import { Fault } from '#lib/fault.ts'
import type { Control, Item } from '#control/control.ts'
import { boundedString, findProblem, integer } from '#lib/schema.ts'

/** One list reads all of it at one revision. */
export const CONFIG = 'config/'
export const SETTINGS = `${CONFIG}settings/`
const GENERATIONS = `${CONFIG}generations/`
const CURRENT = `${CONFIG}generation`

export interface GenerationPlan {
  readonly feed: string
  /** Replicas never read it here. A master writes it into the first record of the feed. */
  readonly agree?: number | undefined
}

export interface Generations {
  readonly current: number | undefined
  readonly plans: ReadonlyMap<number, GenerationPlan>
}

const planShape = v.strictObject({ feed: boundedString(1, 4_096), agree: v.optional(integer(1)) })

/** The values below a prefix, by the rest of their keys. */
export function below(prefix: string, items: readonly Item[]): [name: string, value: string][] {
  return items
    .filter(({ key }) => key.startsWith(prefix))
    .map(({ key, value }) => [key.slice(prefix.length), value])
}

/** Leaves out a row that is no plan, and fields of a later release: neither may stop processes that do not need them. */
export function generationsIn(config: readonly Item[]): Generations {
  const current = config.find(({ key }) => key === CURRENT)?.value
  const plans = below(GENERATIONS, config).flatMap(([name, value]) => {
    const plan = planIn(value)
    return plan !== undefined && /^\d+$/.test(name) ? [[Number(name), plan] as const] : []
  })
  return {
    current: current === undefined ? undefined : Number(current),
    plans: new Map(plans.sort(([a], [b]) => a - b)),
  }
}

function planIn(value: string): GenerationPlan | undefined {
  try {
    const { feed, agree } = (JSON.parse(value) ?? {}) as GenerationPlan
    const plan = agree === undefined ? { feed } : { feed, agree }
    return v.is(planShape, plan) ? plan : undefined
  } catch (thrown) {
    if (thrown instanceof SyntaxError) return undefined
    throw thrown
  }
}

/** Gives its number. The first generation becomes the current one. A plan never changes. @throws Fault control/* */
export async function addGeneration(control: Control, plan: GenerationPlan): Promise<number> {
  const { current, plans } = generationsIn((await control.list(CONFIG)).items)
  const wrong = findProblem(planShape, plan)
  if (wrong !== undefined) throw invalid(`the generation${wrong}`)
  if ([...plans.values()].some(({ feed }) => feed === plan.feed))
    throw invalid(`${plan.feed} is the feed of a generation already`)
  const number = Math.max(0, ...plans.keys()) + 1
  const puts = [{ key: GENERATIONS + number, value: JSON.stringify(plan) }]
  if (current === undefined) puts.push({ key: CURRENT, value: String(number) })
  const { kind } = await control.write(
    puts,
    puts.map(({ key }) => ({ key, revision: 0 })),
  )
  if (kind !== 'done') throw conflict(`another operator has just added the generation ${number}`)
  return number
}

/** @throws Fault control/* */
export async function useGeneration(control: Control, number: number): Promise<void> {
  const plan = await control.get(GENERATIONS + number)
  const written =
    plan &&
    (await control.write(
      [{ key: CURRENT, value: String(number) }],
      [{ key: plan.key, revision: plan.revision }],
    ))
  if (written?.kind !== 'done') throw invalid(`there is no generation ${number}`)
}

const invalid = (message: string): Fault => new Fault('control/invalid', message)
const conflict = (message: string): Fault => new Fault('control/conflict', message)
