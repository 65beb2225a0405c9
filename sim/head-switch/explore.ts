/**
 * Model checker for the head switch (model.ts) and the coordinator's authority (authority-model.ts): an exhaustive search over all interleavings within
 * small bounds, and random walks within large bounds.
 */
import type { World } from '#sim/world/world.ts'
import { type AuthorityBounds, authoritySpec } from './authority-model.ts'
import { type Bounds, headSwitchSpec } from './model.ts'
import type { Action, Spec } from './spec.ts'

/** The bounds of the smallest head switch, which each search varies. */
export const SMALL: Bounds = {
  gateways: 2,
  leased: 2,
  zeroLease: [],
  voters: [],
  voterChanges: 0,
  terms: 1,
  heads: 1,
  followsNode: false,
  ticks: 2,
  leaseTicks: 1,
  requests: 1,
  reopenings: 0,
  inFlight: 2,
  isCoarse: true,
  hasThreads: false,
}

/** The smallest bounds in which a worker can read a torn lease. */
export const WITH_THREADS: Partial<Bounds> = { hasThreads: true, requests: 0 }

/** The bounds of the smallest group, which each search varies. */
export const SMALL_GROUP: AuthorityBounds = {
  gateways: 2,
  voters: 2,
  storeUsers: [0, 1],
  ticks: 3,
  heartbeats: 1,
  writes: 2,
  restarts: 0,
  departures: 0,
  hasDuplicates: false,
}

type Search = (world: World) => { readonly states: number }
export const ofHeadSwitch =
  (bounds: Partial<Bounds>): Search =>
  (world) =>
    search(world, headSwitchSpec({ ...SMALL, ...bounds }))
const ofAuthority =
  (bounds: Partial<AuthorityBounds>): Search =>
  (world) =>
    search(world, authoritySpec({ ...SMALL_GROUP, ...bounds }))

/** The exhaustive searches. The first three run with the tests. */
export const SEARCHES: readonly (readonly [name: string, search: Search])[] = [
  ['one head switch', ofHeadSwitch({})],
  ['a new gateway alone reaches the store', ofAuthority({ gateways: 3, storeUsers: [2], heartbeats: 2 })],
  ['a worker reads during a head switch', ofHeadSwitch(WITH_THREADS)],
  ['two voters compete', ofAuthority({ heartbeats: 2 })],
  ['a gateway becomes a voter', ofAuthority({ voters: 1 })],
  ['a voter restarts', ofAuthority({ restarts: 1, heartbeats: 2, writes: 1 })],
  ['a voter withdraws and returns', ofAuthority({ restarts: 1, departures: 1, writes: 1, ticks: 2 })],
  ['a coordinator transfers its term and withdraws', ofAuthority({ departures: 2, writes: 1, ticks: 2 })],
  [
    'the sender records a transfer to a gateway that is not a voter',
    ofAuthority({ voters: 1, departures: 1, writes: 2, ticks: 2 }),
  ],
  ['head switch, reopening, head switch', ofHeadSwitch({ heads: 2, reopenings: 1, requests: 0 })],
  ['only zero-length leases', ofHeadSwitch({ zeroLease: [0, 1], heads: 2, requests: 2, ticks: 1 })],
  ['one gateway with zero-length leases', ofHeadSwitch({ zeroLease: [1], reopenings: 1 })],
  ['a worker reads zero-length leases', ofHeadSwitch({ hasThreads: true, zeroLease: [0] })],
  ['a third gateway joins', ofHeadSwitch({ gateways: 3 })],
  ['to the node and back', ofHeadSwitch({ followsNode: true, heads: 2, requests: 0 })],
  [
    'two terms that follow the node',
    ofHeadSwitch({ followsNode: true, gateways: 1, leased: 1, heads: 2, terms: 2, ticks: 3 }),
  ],
  ['two terms', ofHeadSwitch({ terms: 2, ticks: 3 })],
  ['a cold start and two terms', ofHeadSwitch({ leased: 0, terms: 2, requests: 2, ticks: 2 })],
  ['two terms, both gateways report', ofHeadSwitch({ terms: 2, requests: 2, ticks: 1 })],
  ['a voter takes over', ofHeadSwitch({ voters: [0], terms: 2, requests: 0, ticks: 3 })],
  [
    'a voter is removed and returns',
    ofHeadSwitch({ gateways: 1, leased: 1, voters: [0], voterChanges: 2, heads: 2 }),
  ],
]

/** Explores all interleavings depth first. Two states count as equal if their 53-bit hashes match. */
function search<M>(world: World, spec: Spec<M>): { readonly states: number } {
  const seen = new Set<number>()
  const path: Action<M>[] = []
  const visit = (model: M): string | undefined => {
    for (const action of spec.actions(model)) {
      const next = spec.copy(model)
      const known = seen.size
      path.push(action)
      const violation =
        spec.act(next, action) ??
        (seen.add(hashOf(spec.essence(next))).size > known ? visit(next) : undefined)
      if (violation !== undefined) return violation
      path.pop()
    }
    return undefined
  }
  report(world, path, visit(spec.create()))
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
  accepts: 0.2,
  requests: 0.15,
  sees: 0.2,
  times: 0.3,
  begins: 0.5,
  'repeats:': 0.05,
  restarts: 0.05,
  withdraws: 0.05,
  transfers: 0.05,
  resigns: 0.03,
  removes: 0.2,
  adds: 0.2,
}

type Walked = { readonly steps: number; readonly terms: number }

export function walkHeadSwitch(world: World): Walked {
  const { random } = world
  const voters = random.child('voters').pick([[], [], [0], [0, 1]])
  const bounds: Bounds = {
    voters,
    voterChanges: voters.length === 0 ? 0 : WALK_STEPS,
    gateways: random.pick([2, 3, 3, 4]),
    leased: random.pick([0, 2]),
    zeroLease: random.pick([[], [], [1]]),
    terms: random.pick([1, 8, 8]),
    leaseTicks: random.between(1, 2),
    inFlight: 10,
    isCoarse: false,
    hasThreads: random.child('threads').chance(0.5),
    heads: WALK_STEPS,
    followsNode: random.child('node').chance(0.5),
    ticks: WALK_STEPS,
    requests: WALK_STEPS,
    reopenings: WALK_STEPS,
  }
  return walk(world, headSwitchSpec(bounds))
}

export function walkAuthority(world: World): Walked {
  const gateways = world.random.between(2, 4)
  const all = Array.from({ length: gateways }, (_, i) => i)
  const bounds: AuthorityBounds = {
    gateways,
    voters: world.random.between(1, gateways),
    storeUsers: world.random.pick([all, all, all.slice(1)]),
    ticks: WALK_STEPS,
    heartbeats: WALK_STEPS,
    writes: WALK_STEPS,
    restarts: WALK_STEPS,
    departures: world.random.pick([0, 3, WALK_STEPS]),
    hasDuplicates: true,
  }
  return walk(world, authoritySpec(bounds))
}

function walk<M>(world: World, spec: Spec<M>): Walked {
  const { random } = world
  const model = spec.create()
  const speeds = new Map<string, number>()
  const weightOf = ({ actor, what }: Action<M>): number => {
    if (!speeds.has(actor)) speeds.set(actor, random.pick(SPEEDS))
    return (speeds.get(actor) as number) * (WEIGHTS[what.split(' ', 1)[0] as string] ?? 1)
  }
  const path: Action<M>[] = []
  let violation: string | undefined
  while (violation === undefined && path.length < WALK_STEPS) {
    if (path.length % SPEED_STEPS === 0) speeds.clear()
    const actions = spec.actions(model)
    const weights = actions.map(weightOf)
    let left = random.unit() * weights.reduce((sum, weight) => sum + weight)
    const action = actions.at(weights.findIndex((weight) => (left -= weight) < 0)) as Action<M>
    path.push(action)
    violation = spec.act(model, action)
  }
  report(world, path, violation)
  return { steps: path.length, terms: spec.terms(model) }
}

function report<M>(world: World, path: readonly Action<M>[], violation: string | undefined): void {
  if (violation !== undefined || world.isVerbose)
    for (const { actor, what } of path) world.trace.line(actor, what)
  if (violation !== undefined) world.violate('P3', violation)
}

/** Hashes a state, ignoring the order of its messages. */
function hashOf([state, messages]: ReturnType<Spec<unknown>['essence']>): number {
  return hashOfValue([
    state,
    messages
      .map(hashOfValue)
      .sort((a, b) => a - b)
      .join(),
  ])
}

function hashOfValue(root: unknown): number {
  let low = 0x811c9dc5
  let high = 0x9747b28c
  const mix = (word: number): void => {
    low = Math.imul(low ^ word, 0x85ebca6b) ^ (low >>> 15)
    high = Math.imul(high ^ word, 0x5bd1e995) ^ (high >>> 13)
  }
  const visit = (value: unknown): void => {
    if (typeof value === 'number') mix(Math.round(2 ** 24 * Math.min(Math.max(value, -1), 100)))
    else if (typeof value === 'string') for (let i = 0; i < value.length; i++) mix(value.charCodeAt(i))
    else if (typeof value !== 'object' || value === null) mix(value ? -2 : -3)
    else if ('position' in value) visit(value.position)
    else for (const part of value instanceof Map ? value : Object.values(value)) visit(part)
    mix(-4)
  }
  visit(root)
  return (high >>> 11) * 2 ** 32 + (low >>> 0)
}
