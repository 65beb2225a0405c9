/**
 * Runs one seed of the control store simulation in up to three setups ("worlds"): bare Raft state machines,
 * complete members with their clients, and the etcd client against a model of etcd. Each has a fault phase
 * and must recover after it.
 */
import { openEtcdControl } from '#cluster/control/etcd/client.ts'
import { faultCode } from '#base/lib/fault.ts'
import type { Control } from '#cluster/control/control.ts'
import type { Driver } from '#sim/scenario/run-seed.ts'
import type { Incarnation } from '#sim/world/incarnation.ts'
import { SimProcess } from '#sim/world/process.ts'
import type { World } from '#sim/world/world.ts'
import { ControlCluster, TIMEOUTS } from './cluster.ts'
import { EtcdModel } from './etcd-model.ts'
import { RaftWalk } from './raft-walk.ts'
import { type User, Workload } from './workload.ts'

const FAULTS_MS = 1_500
const RECOVERY_MS_MAX = 30_000

type Counts = Readonly<Record<string, number>>

export const CONTROL_WORLDS = { machines: runRaftWalk, members: runMembers, etcd: runEtcd }

/**
 * Starts an idle process and returns its incarnation, which provides the caller with a clock and a network
 * identity.
 */
export function startIdleProcess(world: World, name: string): Incarnation {
  const process = new SimProcess(name, world, () => new Promise(() => {}))
  process.start()
  return process.incarnation() as Incarnation
}

async function runRaftWalk(world: World): Promise<Counts> {
  const walk = new RaftWalk(world)
  walk.run()
  return { elections: walk.checker.elections, entries: walk.checker.commit }
}

async function runMembers(world: World, drive: Driver): Promise<Counts> {
  const { random, scheduler } = world
  const cluster = new ControlCluster(world, random.pick([1, 3, 3, 3, 3, 3, 5]))
  const counts = { faults: random.between(2, 8), orders: 0 }
  const sometime = (act: () => void): unknown =>
    scheduler.after(random.between(150, FAULTS_MS), undefined, act)
  for (let i = 0; i < counts.faults; i++) sometime(() => cluster.injectFault())
  const operator = cluster.client(startIdleProcess(world, 'operator'))
  const sendAdminCommand = async (): Promise<void> => {
    const command = cluster.randomAdminCommand()
    world.trace.line('operator', JSON.stringify(command))
    try {
      await operator.admin(command)
      counts.orders++
    } catch (error) {
      if (faultCode(error) !== 'control/members' && faultCode(error) !== 'control/unavailable') throw error
    }
  }
  for (let i = random.between(0, 3); i > 0; i--) sometime(() => void sendAdminCommand())
  return { ...(await runWorkload(world, drive, cluster)), ...counts, elections: cluster.checker.elections }
}

function runEtcd(world: World, drive: Driver): Promise<Counts> {
  const gateway = new EtcdModel(world)
  gateway.faultChance = world.random.pick([0.03, 0.15])
  world.scheduler.after(FAULTS_MS, undefined, () => (gateway.faultChance = 0))
  const client = (incarnation: Incarnation): Control =>
    openEtcdControl({ ...TIMEOUTS, addresses: ['a', 'b'], namespace: 'd' }, { ...incarnation, gateway })
  return runWorkload(world, drive, { client, checkInvariants() {}, hasConverged: () => true })
}

async function runWorkload(
  world: World,
  drive: Driver,
  store: { client(incarnation: Incarnation): Control; checkInvariants(): void; hasConverged(): boolean },
): Promise<Counts> {
  const { random, scheduler } = world
  const workload = new Workload({
    keys: random.pick([1, 2, 8]),
    pauseMs: random.pick([100, 250]),
    leaseMs: 200,
    nowMs: () => scheduler.nowMs(),
  })
  const userOf = (name: string): User => {
    const incarnation = startIdleProcess(world, name)
    return { ...incarnation, control: store.client(incarnation) }
  }
  const first = userOf('user1')
  const second = userOf('user2')
  const third = userOf('user3')
  let isSettled = false
  void workload.watch(first)
  void Promise.all([
    workload.runOperations(first),
    workload.runOperations(second),
    workload.lock(first),
    workload.lock(second),

    workload.observe(third),
  ])
    .then(() => workload.settle(userOf('auditor')))
    .then(() => (isSettled = true))
  scheduler.after(FAULTS_MS, undefined, () => workload.stop())
  const isOver = (): boolean => isSettled && store.hasConverged()
  await drive(() => {
    store.checkInvariants()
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
