/**
 * The cluster configuration in the control store. The key layout is the same on Raft and etcd:
 * - `config/generations/N`: the feed of a generation, and the settings for its first record
 * - `config/generation`: the number of the generation that starting processes join
 * - `keys/NAME`: an API key (api-keys.ts)
 */
import * as v from 'valibot'
import { Fault } from '#lib/fault.ts'
import type { Control, Item } from '#control/control.ts'
import { boundedString, findProblem, integer } from '#lib/schema.ts'

/** Prefix of the whole configuration, so that one list request reads it at a single revision. */
export const CONFIG = 'config/'
const GENERATIONS = `${CONFIG}generations/`
const CURRENT = `${CONFIG}generation`

export interface GenerationPlan {
  readonly feed: string
  /** A master copies this into the feed's first record. Replicas read it only from there. */
  readonly agree?: number | undefined
}

export interface Generations {
  readonly current: number | undefined
  readonly plans: ReadonlyMap<number, GenerationPlan>
}

const planShape = v.strictObject({ feed: boundedString(1, 4_096), agree: v.optional(integer(1)) })

/** Returns the values of all keys under `prefix`, each paired with the rest of its key. */
function valuesUnder(prefix: string, items: readonly Item[]): [name: string, value: string][] {
  return items
    .filter(({ key }) => key.startsWith(prefix))
    .map(({ key, value }) => [key.slice(prefix.length), value])
}

/**
 * Extracts the generations from the items under `config/`. Invalid rows and fields from a later release are
 * skipped, so that they cannot stop processes that do not need them.
 */
export function parseGenerations(config: readonly Item[]): Generations {
  const current = config.find(({ key }) => key === CURRENT)?.value
  const plans = valuesUnder(GENERATIONS, config).flatMap(([name, value]) => {
    const plan = parsePlan(value)
    return plan !== undefined && /^\d+$/.test(name) ? [[Number(name), plan] as const] : []
  })
  return {
    current: current === undefined ? undefined : Number(current),
    plans: new Map(plans.sort(([a], [b]) => a - b)),
  }
}

function parsePlan(value: string): GenerationPlan | undefined {
  try {
    const { feed, agree } = (JSON.parse(value) ?? {}) as GenerationPlan
    const plan = agree === undefined ? { feed } : { feed, agree }
    return v.is(planShape, plan) ? plan : undefined
  } catch (error) {
    if (error instanceof SyntaxError) return undefined
    throw error
  }
}

/**
 * Registers a new generation and returns its number. The first generation also becomes the current one. A
 * plan is immutable once added.
 *
 * @throws Fault control/*
 */
export async function addGeneration(control: Control, plan: GenerationPlan): Promise<number> {
  const { current, plans } = parseGenerations((await control.list(CONFIG)).items)
  const problem = findProblem(planShape, plan)
  if (problem !== undefined) throw invalid(`the generation${problem}`)
  if ([...plans.values()].some(({ feed }) => feed === plan.feed))
    throw invalid(`${plan.feed} already belongs to a generation`)
  const number = Math.max(0, ...plans.keys()) + 1
  const puts = [{ key: GENERATIONS + number, value: JSON.stringify(plan) }]
  if (current === undefined) puts.push({ key: CURRENT, value: String(number) })
  const { kind } = await control.write(
    puts,
    puts.map(({ key }) => ({ key, revision: 0 })),
  )
  if (kind !== 'done') throw conflict(`another operator added generation ${number} concurrently: try again`)
  return number
}

/**
 * Makes generation `number` the one that starting processes join.
 *
 * @throws Fault control/invalid if it does not exist, or another control/* Fault
 */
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
