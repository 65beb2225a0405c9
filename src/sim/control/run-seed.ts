/**
 * Runs one seed of the control store simulation in up to three setups ("worlds"): bare Raft state machines,
 * complete members with their clients, and the etcd client against a model of etcd. Each has a fault phase
 * and must recover after it.
 */
import { openEtcdControl } from '#control/etcd/client.ts'
import { faultCode } from '#lib/fault.ts'
import type { Control } from '#control/control.ts'
import type { Host } from '#sim/scenario/run-seed.ts'
import type { Life } from '#sim/world/life.ts'
import { SimProcess } from '#sim/world/process.ts'
import type { World } from '#sim/world/world.ts'
import { ControlCluster, PATIENCE } from './cluster.ts'
import { EtcdModel } from './etcd-model.ts'
import { MachineWalk } from './machine-walk.ts'
import { type User, Workload } from './workload.ts'

const FAULTS_MS = 1_500
const RECOVERY_MS_MAX = 30_000

type Counts = Readonly<Record<string, number>>

export const CONTROL_WORLDS = { machines: walkMachines, members: runMembers, etcd: runEtcd }

/**
 * Starts an idle process and returns its incarnation, which provides the caller with a clock and a network
 * identity.
 */
export function lifeIn(world: World, name: string): Life {
  const process = new SimProcess(name, world, () => new Promise(() => {}))
  process.start()
  return process.life() as Life
}

async function walkMachines(world: World): Promise<Counts> {
  const walk = new MachineWalk(world)
  walk.run()
  return { elections: walk.checker.elections, entries: walk.checker.commit }
}

async function runMembers(world: World, host: Host): Promise<Counts> {
  const { random, scheduler } = world
  const cluster = new ControlCluster(world, random.pick([1, 3, 3, 3, 3, 3, 5]))
  const counts = { faults: random.between(2, 8), orders: 0 }
  const sometime = (act: () => void): unknown =>
    scheduler.after(random.between(150, FAULTS_MS), undefined, act)
  for (let i = 0; i < counts.faults; i++) sometime(() => cluster.disturb())
  const operator = cluster.client(lifeIn(world, 'operator'))
  const order = async (): Promise<void> => {
    const wish = cluster.wish()
    world.trace.line('operator', JSON.stringify(wish))
    try {
      await operator.steer(wish)
      counts.orders++
    } catch (thrown) {
      if (faultCode(thrown) !== 'control/members' && faultCode(thrown) !== 'control/unavailable') throw thrown
    }
  }
  for (let i = random.between(0, 3); i > 0; i--) sometime(() => void order())
  return { ...(await serveUsers(world, host, cluster)), ...counts, elections: cluster.checker.elections }
}

function runEtcd(world: World, host: Host): Promise<Counts> {
  const gateway = new EtcdModel(world)
  gateway.trouble = world.random.pick([0.03, 0.15])
  world.scheduler.after(FAULTS_MS, undefined, () => (gateway.trouble = 0))
  const client = (life: Life): Control =>
    openEtcdControl({ ...PATIENCE, addresses: ['a', 'b'], namespace: 'd' }, { ...life, gateway })
  return serveUsers(world, host, { client, look() {}, hasConverged: () => true })
}

async function serveUsers(
  world: World,
  host: Host,
  store: { client(life: Life): Control; look(): void; hasConverged(): boolean },
): Promise<Counts> {
  const { random, scheduler } = world
  const workload = new Workload({
    keys: random.pick([1, 2, 8]),
    pauseMs: random.pick([100, 250]),
    leaseMs: 200,
    nowMs: () => scheduler.nowMs(),
  })
  const userOf = (name: string): User => {
    const life = lifeIn(world, name)
    return { ...life, control: store.client(life) }
  }
  const [first, second, third] = [userOf('user1'), userOf('user2'), userOf('user3')]
  let isSettled = false
  void workload.watch(first)
  void Promise.all([
    workload.use(first),
    workload.use(second),
    workload.lock(first),
    workload.lock(second),

    workload.observe(third),
  ])
    .then(() => workload.settle(userOf('auditor')))
    .then(() => (isSettled = true))
  scheduler.after(FAULTS_MS, undefined, () => workload.stop())
  const isOver = (): boolean => isSettled && store.hasConverged()
  await host(() => {
    store.look()
    return world.violation() === undefined && !isOver() && scheduler.turn(FAULTS_MS + RECOVERY_MS_MAX)
  })
  for (const violation of workload.violations()) world.violate('control', violation)
  if (!isOver())
    world.violate(
      'live',
      isSettled
        ? 'a member did not catch up'
        : 'the store did not resume serving, or a watch did not catch up',
    )
  return workload.counts
}
