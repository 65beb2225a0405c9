/**
 * Model checker for the head switch protocol (model.ts): an exhaustive search over all interleavings within
 * small bounds, and random walks within large bounds.
 */
import type { World } from '#sim/world/world.ts'
import { act, type Action, actionsOf, type Bounds, copyOf, createModel, type Model } from './model.ts'

const SMALL: Bounds = {
  gateways: 2,
  leased: 2,
  zeroLease: [],
  terms: 1,
  heads: 1,
  ticks: 2,
  leaseTicks: 1,
  requests: 1,
  reopenings: 0,
  inFlight: 2,
  isCoarse: true,
}

/** The exhaustive searches, cheapest first. */
export const SEARCHES: readonly (readonly [name: string, bounds: Bounds])[] = [
  ['one head switch', SMALL],
  ['head switch, reopening, head switch', { ...SMALL, heads: 2, reopenings: 1, requests: 0 }],
  ['only zero-length leases', { ...SMALL, zeroLease: [0, 1], heads: 2, requests: 2, ticks: 1 }],
  ['one gateway with zero-length leases', { ...SMALL, zeroLease: [1], reopenings: 1 }],
  ['a third gateway joins', { ...SMALL, gateways: 3 }],
  ['two terms', { ...SMALL, terms: 2, ticks: 3 }],
  ['a cold start and two terms', { ...SMALL, leased: 0, terms: 2, requests: 2, ticks: 2 }],
  ['two terms, both gateways report', { ...SMALL, terms: 2, requests: 2, ticks: 1 }],
]

/** Explores all interleavings depth first. Two states count as equal if their 53-bit hashes match. */
export function search(world: World, bounds: Bounds): { readonly states: number } {
  const seen = new Set<number>()
  const path: Action[] = []
  const visit = (model: Model): string | undefined => {
    for (const action of actionsOf(model, bounds)) {
      const next = copyOf(model)
      const known = seen.size
      path.push(action)
      const violation =
        act(next, action, bounds) ?? (seen.add(hashOf(next)).size > known ? visit(next) : undefined)
      if (violation !== undefined) return violation
      path.pop()
    }
    return undefined
  }
  report(world, path, visit(createModel(bounds)))
  return { states: seen.size }
}

const WALK_STEPS = 250
/** Number of steps for which each actor keeps its speed: busy, slow or stopped. */
const SPEED_STEPS = 25
const SPEEDS = [0.001, 0.1, 1, 1, 1]
/**
 * Action weights, keyed by the first word of the description. Most steps of a walk should be message
 * deliveries.
 */
const WEIGHTS: Readonly<Record<string, number>> = {
  passes: 0.3,
  requests: 0.15,
  sees: 0.2,
  times: 0.3,
  begins: 0.5,
  'repeats:': 0.05,
}

export function walk(world: World): { readonly steps: number; readonly terms: number } {
  const { random } = world
  const bounds: Bounds = {
    gateways: random.pick([2, 3, 3, 4]),
    leased: random.pick([0, 2]),
    zeroLease: random.pick([[], [], [1]]),
    terms: random.pick([1, 8, 8]),
    leaseTicks: random.between(1, 2),
    inFlight: 10,
    isCoarse: false,
    heads: WALK_STEPS,
    ticks: WALK_STEPS,
    requests: WALK_STEPS,
    reopenings: WALK_STEPS,
  }
  const model = createModel(bounds)
  const speeds = new Map<string, number>()
  const weightOf = ({ actor, what }: Action): number => {
    if (!speeds.has(actor)) speeds.set(actor, random.pick(SPEEDS))
    return (speeds.get(actor) as number) * (WEIGHTS[what.split(' ', 1)[0] as string] ?? 1)
  }
  const path: Action[] = []
  let violation: string | undefined
  while (violation === undefined && path.length < WALK_STEPS) {
    if (path.length % SPEED_STEPS === 0) speeds.clear()
    const actions = actionsOf(model, bounds)
    const weights = actions.map(weightOf)
    let left = random.unit() * weights.reduce((sum, weight) => sum + weight)
    const action = actions.at(weights.findIndex((weight) => (left -= weight) < 0)) as Action
    path.push(action)
    violation = act(model, action, bounds)
  }
  report(world, path, violation)
  return { steps: path.length, terms: model.terms.length }
}

function report(world: World, path: readonly Action[], violation: string | undefined): void {
  if (violation !== undefined || world.isVerbose)
    for (const { actor, what } of path) world.trace.line(actor, what)
  if (violation !== undefined) world.violate('P3', violation)
}

/**
 * Hashes a state, ignoring message order and the coordinators of past terms. The random walks cover their
 * effects.
 */
function hashOf(model: Model): number {
  const messages = model.messages.map(hashOfValue).sort((a, b) => a - b)
  return hashOfValue({ ...model, messages: messages.join(), terms: model.terms.at(-1) })
}

function hashOfValue(root: unknown): number {
  let [low, high] = [0x811c9dc5, 0x9747b28c]
  const mix = (word: number): void => {
    low = Math.imul(low ^ word, 0x85ebca6b) ^ (low >>> 15)
    high = Math.imul(high ^ word, 0x5bd1e995) ^ (high >>> 13)
  }
  const visit = (value: unknown): void => {
    if (typeof value === 'number') mix(Math.round(100 * Math.max(value, -1)))
    else if (typeof value === 'string') for (let i = 0; i < value.length; i++) mix(value.charCodeAt(i))
    else if (typeof value !== 'object' || value === null) mix(value ? -2 : -3)
    else if ('position' in value) visit(value.position)
    else for (const part of value instanceof Map ? value : Object.values(value)) visit(part)
    mix(-4)
  }
  visit(root)
  return (high >>> 11) * 2 ** 32 + (low >>> 0)
}
