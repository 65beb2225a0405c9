/**
 * The table of faults of the availability rig. The chain also reorgs at every eighth head, whatever the fault.
 *
 * The two faults of a pair have different subjects, and begin in the order of the table. So services fail first, and the
 * second fault picks its victim among the processes that still run.
 */
import { createPrng } from '#base/lib/prng.ts'
import type { Stack } from '#test/chaos/chaos.ts'
import * as act from './actions.ts'
import type { Cluster } from './cluster.ts'
import { type Machine, MACHINES, NODE_MACHINES } from './judge.ts'
import * as routine from './routine.ts'

/** The machines on which a fault finds its victim. */
export interface Cast {
  readonly coordinator: Machine
  /** Has a gateway that is not the coordinator. */
  readonly follower: Machine
  /** Has the leading master. */
  readonly leader: Machine
  /** Has the other master. */
  readonly standby: Machine
}

export interface Fault {
  readonly name: string
  /** A fault without a subject is a combination or a procedure already, and is not drawn for pairs. */
  readonly subject?: 'feed' | 'control' | 'machine' | 'node' | 'master' | 'replica' | 'gateway'
  /** Left out where the stack has no such part. */
  readonly only?: Stack
  /** By itself, it is never an exception. */
  readonly isStrict?: true
  /** It leaves the chain's timestamps ahead of the clock, or the feed without its first blocks, so it runs after the pairs. */
  readonly isLast?: true
  inject(scene: act.Scene, cast: Cast): Promise<unknown> | void
}

/** More than the 128 blocks for which geth keeps the state. */
const LONG_OUTAGE_BLOCKS = 300

const allReplicasDown = (scene: act.Scene) =>
  Promise.all(NODE_MACHINES.map((name) => act.takeDown(scene, [name, 'replica'], 'SIGKILL')))
/** Combines steps that run one after another. */
const steps =
  (...all: readonly Fault['inject'][]): Fault['inject'] =>
  async (scene, cast) => {
    for (const step of all) await step(scene, cast)
  }
const feedKilled = (scene: act.Scene) => act.stopFeed(scene, 'SIGKILL')
const longOutage = (scene: act.Scene) => act.buildBlocks(scene, LONG_OUTAGE_BLOCKS)

const TABLE: Readonly<Record<string, Omit<Fault, 'name'>>> = {
  'reorgs-only': { isStrict: true, inject: (scene) => act.waitForReorg(scene) },

  'feed-unreachable': { subject: 'feed', isStrict: true, inject: act.blockFeed },
  'feed-killed': { subject: 'feed', inject: feedKilled },
  'feed-stopped': { subject: 'feed', inject: (scene) => act.stopFeed(scene, 'SIGTERM') },
  'feed-paused': { subject: 'feed', inject: act.pauseFeed },
  'store-down': { subject: 'control', inject: act.stopStore },
  'store-paused': { subject: 'control', only: 'kafka', inject: act.pauseEtcd },

  'machine-restarted': {
    subject: 'machine',
    isStrict: true,
    inject: (scene) => act.stopMachine(scene, scene.cluster.feedMachine),
  },
  'machine-killed': { subject: 'machine', inject: (scene, { leader }) => act.killMachine(scene, leader) },

  'node-killed': { subject: 'node', inject: (scene, { leader }) => act.stopNode(scene, leader, 'SIGKILL') },
  'node-stopped': { subject: 'node', inject: (scene, { standby }) => act.stopNode(scene, standby, 'SIGINT') },
  'node-wiped': { inject: (scene, { leader }) => act.wipeNode(scene, leader) },
  'node-paused': { subject: 'node', inject: (scene, { leader }) => act.pauseNode(scene, leader) },
  'node-late': { subject: 'node', inject: (scene, { leader }) => act.delayNode(scene, leader) },
  'node-stalled': { subject: 'node', inject: (scene, { leader }) => act.stallNode(scene, leader) },

  'master-killed': {
    subject: 'master',
    inject: (scene, { leader }) => act.takeDown(scene, [leader, 'master'], 'SIGKILL'),
  },
  'master-stopped': {
    subject: 'master',
    inject: (scene, { leader }) => act.takeDown(scene, [leader, 'master'], 'SIGTERM'),
  },
  'master-paused': { subject: 'master', inject: (scene, { leader }) => act.pause(scene, [leader, 'master']) },
  'master-unreachable': { subject: 'master', inject: (scene, { leader }) => act.blockMaster(scene, leader) },

  'replica-killed': {
    subject: 'replica',
    inject: (scene, { leader }) => act.takeDown(scene, [leader, 'replica'], 'SIGKILL'),
  },
  'replica-paused': {
    subject: 'replica',
    inject: (scene, { leader }) => act.pause(scene, [leader, 'replica']),
  },
  'all-replicas-down': { subject: 'replica', isStrict: true, inject: allReplicasDown },

  'coordinator-killed': {
    subject: 'gateway',
    inject: (scene, { coordinator }) => act.takeDown(scene, [coordinator, 'gateway'], 'SIGKILL'),
  },
  'coordinator-stopped': {
    subject: 'gateway',
    inject: (scene, { coordinator }) => act.takeDown(scene, [coordinator, 'gateway'], 'SIGTERM'),
  },
  'coordinator-paused': {
    subject: 'gateway',
    inject: (scene, { coordinator }) => act.pauseGateway(scene, coordinator),
  },
  'gateway-crashed': {
    subject: 'gateway',
    inject: (scene, { follower }) => act.crash(scene, [follower, 'gateway']),
  },
  'gateway-paused': {
    subject: 'gateway',
    inject: (scene, { follower }) => act.pauseGateway(scene, follower),
  },
  'gateway-cut-off': { inject: act.cutOffGateway },

  'gateways-started-without-replicas': {
    isStrict: true,
    inject: steps(allReplicasDown, act.crashGatewaysInTurn),
  },
  'group-started-without-replicas': { inject: steps(allReplicasDown, act.crashGroup) },
  'gateway-stopped-without-store': {
    isStrict: true,
    inject: steps(act.stopStore, (scene, { follower }) =>
      act.takeDown(scene, [follower, 'gateway'], 'SIGTERM'),
    ),
  },
  'coordinator-stopped-without-store': {
    isStrict: true,
    inject: steps(act.stopStore, (scene, { coordinator }) =>
      act.takeDown(scene, [coordinator, 'gateway'], 'SIGTERM'),
    ),
  },
  'gateways-crashed-without-store': { isStrict: true, inject: steps(act.stopStore, act.crashGatewaysInTurn) },

  'upgrade-and-rollback': {
    isStrict: true,
    inject: (scene, { coordinator }) => routine.upgrade(scene, coordinator),
  },
  maintenance: { isStrict: true, inject: (scene) => routine.maintainNodes(scene) },
  'maintenance-master-killed': {
    isStrict: true,
    inject: (scene) => routine.maintainNodes(scene, (own) => act.crash(scene, [own, 'master'])),
  },
  'maintenance-other-master-killed': {
    inject: (scene) =>
      routine.maintainNodes(scene, (own) =>
        act.crash(scene, [own === 'node1' ? 'node2' : 'node1', 'master']),
      ),
  },
  'maintenance-feed-killed': {
    isStrict: true,
    inject: (scene) => routine.maintainNodes(scene, () => act.crashFeed(scene)),
  },
  'file-rejected': { isStrict: true, inject: steps(routine.reloadBadFile, act.crashGatewaysInTurn) },
  'credentials-rotated': { isStrict: true, inject: routine.rotateCredentials },
  'executors-crashing': { isStrict: true, inject: act.crashExecutors },
  'feed-wiped': { only: 'built-in', isStrict: true, isLast: true, inject: routine.wipeFeed },
  'feed-replaced': { isStrict: true, isLast: true, inject: routine.replaceFeed },

  'all-replicas-down-300-blocks': {
    isStrict: true,
    isLast: true,
    inject: steps(allReplicasDown, longOutage),
  },
  'feed-down-300-blocks': { isStrict: true, isLast: true, inject: steps(feedKilled, longOutage) },
}

export function faultsOf(stack: Stack): Fault[] {
  return Object.entries(TABLE)
    .map(([name, fault]) => ({ name, ...fault }))
    .filter(({ only = stack }) => only === stack)
}

/** Draws different pairs. A larger count extends the list of a smaller one. */
export function drawPairs(stack: Stack, seed: number, count: number): Fault[][] {
  const random = createPrng(`availability ${stack} ${seed}`)
  const faults = faultsOf(stack).filter(({ subject }) => subject !== undefined)
  const pairs = faults.flatMap((first, i) =>
    faults.slice(i + 1).flatMap((second) => (first.subject === second.subject ? [] : [[first, second]])),
  )
  return Array.from({ length: Math.min(count, pairs.length) }, () =>
    pairs.splice(random.between(0, pairs.length - 1), 1).flat(),
  )
}

/** Finds the victims. If a leader is down and has no successor yet, another process of its role takes its place. */
export async function castOf(cluster: Cluster): Promise<Cast> {
  const leaders = await cluster.leaders()
  const running = (role: 'gateway' | 'master', first: Machine | undefined): Machine[] =>
    MACHINES.filter((name) => cluster.pid(name, role) !== undefined).toSorted(
      (a, b) => Number(b === first) - Number(a === first),
    )
  const [coordinator = 'node1', follower = coordinator] = running('gateway', leaders.coordinator)
  const [leader = 'node1', standby = leader] = running('master', leaders.master)
  return { coordinator, follower, leader, standby }
}
