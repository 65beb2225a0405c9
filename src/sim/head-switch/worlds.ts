/**
 * The two setups ("worlds") of the head switch simulation: a random walk over the bare state machines, and a
 * group of three gateways that must recover from injected faults.
 */
import type { Prng } from '#lib/prng.ts'
import type { Host } from '#sim/scenario/run-seed.ts'
import type { World } from '#sim/world/world.ts'
import { walk } from './explore.ts'
import { GRANT_MS, Stage, type StageGateway } from './stage.ts'

const FAULTS_MS = 4 * GRANT_MS
const RECOVERY_MS_MAX = 40 * GRANT_MS
const LOOK_MS = 40

export const FLIP_WORLDS = { machines: async (world: World) => walk(world), gateways: runGateways }

async function runGateways(world: World, host: Host): Promise<Readonly<Record<string, number>>> {
  const { random, scheduler } = world
  const stage = new Stage(world)
  const every = (ms: number, work: () => unknown): void =>
    void scheduler.after(2 * ms * random.unit(), undefined, () => {
      work()
      every(ms, work)
    })
  for (let feeds = random.between(1, 2); feeds > 0; feeds--) stage.addFeed()
  for (const gateway of stage.gateways) {
    gateway.settings = { leaseDurationMs: random.chance(0.1) ? 2 * GRANT_MS : GRANT_MS }
    gateway.process.setClock(random.pick([1, 1.049]), 0)
    gateway.process.start()
  }
  every(random.pick([50, 120]), () => stage.block())
  every(LOOK_MS, () => stage.ask(random.pick(stage.gateways)))
  const faults = random.between(3, 9)
  let left = faults
  /**
   * Each gateway must eventually serve a block above this number, the chain's head when the last fault ended.
   */
  let healedAt = Infinity
  for (let i = 0; i < faults; i++)
    scheduler.after(random.unit() * FAULTS_MS, undefined, () => {
      const end = disturb(stage, world)
      scheduler.after(random.pick([0.3, 1.5, 3]) * GRANT_MS * random.unit(), undefined, () => {
        end()
        if (--left === 0) healedAt = stage.chain.headAt(0).head.number
      })
    })
  const behind = new Set(stage.gateways)
  every(LOOK_MS, () => {
    for (const gateway of left === 0 ? behind : [])
      void stage.ask(gateway).then((at) => at && at.head.number > healedAt && behind.delete(gateway))
  })
  await host(() => {
    stage.look()
    return world.violation() === undefined && behind.size > 0 && scheduler.turn(FAULTS_MS + RECOVERY_MS_MAX)
  })
  for (const { process } of behind)
    world.violate('live', `${process.name} did not resume following the chain`)
  return {
    ...stage.counts,
    faults,
    terms: Math.max(...stage.gateways.map(({ front }) => front?.status().term ?? 0)),
  }
}

type Fault = readonly [begin: () => unknown, end?: () => unknown]

/** Injects one random fault, and returns the function that heals it. */
function disturb(stage: Stage, { random, trace }: World): () => unknown {
  const victim = (random.chance(0.5) ? stage.coordinator() : undefined) ?? random.pick(stage.gateways)
  const faults = { ...processFaults(stage, victim, random), ...wayFaults(stage, victim, random) }
  const [name, [begin, end = () => {}]] = random.pick(Object.entries(faults))
  trace.line('fault', `${name} at ${victim.process.name}`)
  begin()
  return end
}

function processFaults(stage: Stage, victim: StageGateway, random: Prng): Record<string, Fault> {
  const { process } = victim
  const all = stage.gateways.map((gateway) => gateway.process)
  const feed = stage.feeds.find(({ name }) => name === stage.shown?.feed) ?? random.pick(stage.feeds)
  return {
    kill: [() => process.kill('is killed'), () => process.start()],
    stop: [() => process.stop(), () => process.start()],
    pause: [() => process.pause(), () => process.resume()],
    blackout: [() => all.forEach((one) => one.kill('is killed')), () => all.forEach((one) => one.start())],
    'clock jump': [() => process.setClock(process.clockFacts().rate, random.between(-1e6, 1e6))],
    'lagging replicas': [() => (victim.isLagging = true), () => (victim.isLagging = false)],
    'lost replicas': [() => victim.lost.add(feed), () => victim.lost.delete(feed)],
    'dead masters': [() => (feed.isStopped = true), () => (feed.isStopped = false)],
    switch: [() => stage.order({ generation: feed === stage.feeds[0] ? 2 : 1 })],
  }
}

function wayFaults(
  { network, store, gateways }: Stage,
  { process: { name } }: StageGateway,
  random: Prng,
): Record<string, Fault> {
  const names = gateways.map(({ process }) => process.name)
  const cut = (others: readonly string[], fromStore: readonly string[]): Fault => [
    () => [others.map((other) => network.cut(name, other)), fromStore.map((one) => store.cutOff.add(one))],
    () => [
      others.map((other) => network.heal(name, other)),
      fromStore.map((one) => store.cutOff.delete(one)),
    ],
  ]
  return {
    partition: cut(
      names.filter(() => random.chance(0.7)),
      [],
    ),
    isolation: cut(names, [name]),
    'no store': cut([], random.pick([[name], names])),
    'lost connection': [() => network.breakOne(random.between(0, 999))],
    'slow network': [
      () => network.setLatency({ min: 1, max: 60 }),
      () => network.setLatency({ min: 0.1, max: 1 }),
    ],
    'slow store': [() => (store.delayMsMax = 60), () => (store.delayMsMax = 2)],
  }
}
