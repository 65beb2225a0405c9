/** The steps of which faults consist. Each records what it impairs, and registers what heals it. */
import { setTimeout as sleep } from 'node:timers/promises'
import { SETTLE_MS } from '#gateway/head/machine/follow-node.ts'
import { USUAL_PORTS } from '#cluster/net/options.ts'
import type { Drop } from '#test/chaos/hosts/network.ts'
import { SERVICE_PORTS } from '#test/chaos/hosts/services.ts'
import { BLOCK_MS, type Cluster, type Role, rolesOn, until } from './cluster.ts'
import { type Impairment, type Machine, MACHINES, NODE_MACHINES } from './judge.ts'

/** HAProxy uses a server again after two checks, which are a second apart. */
export const RISE_MS = 2_200
/** Long enough to lose a lease and an election. A gateway that stays paused is cut off from its group. */
const GATEWAY_PAUSE_MS = 3_000
const NODE_DELAY_MS = 2_500
const FAST_BLOCK_MS = BLOCK_MS / 4
const IMPORT_MS = 180_000

export interface Scene {
  readonly cluster: Cluster
  /** Registers a step of the healing. All steps run at once. */
  onHeal(step: () => unknown): void
  /** Starts further callers, directly at a gateway that the fault must not affect. */
  addBystander(machine: Machine): void
  /** Forgets the head of a replica that has moved to a new feed, which starts at the finalized block. */
  forgetHead(machine: Machine): void
}

type Process = readonly [Machine, Role]

/** Ends a process, and keeps it from starting again. */
export async function takeDown(
  scene: Scene,
  [machine, role]: Process,
  signal: 'SIGKILL' | 'SIGTERM',
): Promise<void> {
  const { cluster } = scene
  const release = cluster.keepDown(machine, role)
  const dead = role === 'gateway' && signal === 'SIGKILL' ? [`${machine} gateway dead` as const] : []
  impairUntil(scene, [`${machine} ${role} down`, ...dead], () => {
    release()
    return waitUntilLive(cluster, [machine, role])
  })
  await cluster.signal(machine, role, signal)
}

/** Kills a process, and waits until `drover run` has restarted it. */
export async function crash({ cluster }: Scene, [machine, role]: Process): Promise<void> {
  const restore = cluster.impair(`${machine} ${role} down`)
  await cluster.signal(machine, role, 'SIGKILL')
  await waitUntilLive(cluster, [machine, role]).finally(restore)
}

/** Kills all gateways at once. Without replicas, a new group takes `SETTLE_MS` longer than usual to find its first head. */
export async function crashGroup(scene: Scene): Promise<void> {
  const restore = scene.cluster.impair(...MACHINES.map((name) => `${name} gateway down` as const))
  const restarts = MACHINES.map((name) => crash(scene, [name, 'gateway']))
  const settled = Promise.race(restarts).then(() => sleep(SETTLE_MS))
  await Promise.all([...restarts, settled.finally(restore)])
}

/** Kills each gateway once HAProxy uses the previous one again. One that does not return does not spare the others. */
export async function crashGatewaysInTurn({ cluster }: Scene): Promise<void> {
  const errors: unknown[] = []
  for (const machine of MACHINES) {
    await cluster.signal(machine, 'gateway', 'SIGKILL')
    await waitUntilInService(cluster, machine).catch((error) => errors.push(error))
  }
  if (errors.length > 0) throw errors[0]
}

export async function waitUntilInService(cluster: Cluster, machine: Machine): Promise<void> {
  await until(
    `the gateway on ${machine} to be ready`,
    () => cluster.responds(machine, 'gateway', '/ready'),
    20_000,
  )
  await sleep(RISE_MS)
}

/** Makes each master's executor crash at every block, also after a restart. The healing restarts them in turn. */
export async function crashExecutors(scene: Scene): Promise<void> {
  const { cluster } = scene
  const releases = NODE_MACHINES.map((name) => cluster.keepDown(name, 'executor'))
  scene.onHeal(async () => {
    for (const release of releases) release()
    for (const name of NODE_MACHINES) {
      await cluster.signal(name, 'master', 'SIGTERM')
      await until(`the master on ${name} to be ready`, () => cluster.responds(name, 'master', '/ready'))
    }
  })
  await waitForNewMasters(cluster)
}

/** Waits until each master has exited by itself, and has been restarted. */
export async function waitForNewMasters(cluster: Cluster): Promise<void> {
  for (const [name, pid] of NODE_MACHINES.map((one) => [one, cluster.pid(one, 'master')] as const)) {
    await until(`the master on ${name} to exit`, () => cluster.pid(name, 'master') !== pid, 90_000)
    await waitUntilLive(cluster, [name, 'master'])
  }
}

export function pause(scene: Scene, [machine, role]: Process): Promise<void> {
  impairUntil(scene, [`${machine} ${role} down`], () => scene.cluster.signal(machine, role, 'SIGCONT'))
  return scene.cluster.signal(machine, role, 'SIGSTOP')
}

export async function pauseGateway({ cluster }: Scene, machine: Machine): Promise<void> {
  await cluster.signal(machine, 'gateway', 'SIGSTOP')
  await sleep(GATEWAY_PAUSE_MS)
  await cluster.signal(machine, 'gateway', 'SIGCONT')
}

/** Cuts the machine that has only a gateway off from everything but HAProxy. */
export function cutOffGateway(scene: Scene): Promise<void> {
  scene.addBystander('node1')
  const drops = ['node1', 'node2', 'services'].map((to) => ({ from: 'node3', to }))
  return drop(scene, drops, 'node3 gateway cut off')
}

export function blockMaster(scene: Scene, to: Machine): Promise<void> {
  return drop(scene, fromAll({ to, ports: [USUAL_PORTS.master] }), `${to} master down`)
}

export function blockFeed(scene: Scene): Promise<void> {
  const { broker, feedMachine } = scene.cluster
  const [to, port] = broker ? ['services', SERVICE_PORTS.kafka] : [feedMachine, USUAL_PORTS.feed]
  return drop(scene, fromAll({ to, ports: [port] }))
}

export function stopFeed(scene: Scene, signal: 'SIGKILL' | 'SIGTERM'): Promise<void> {
  const { broker, feedMachine } = scene.cluster
  if (broker === undefined) return takeDown(scene, [feedMachine, 'feed'], signal)
  scene.onHeal(() => broker.start())
  return broker.stop(signal)
}

/** Kills the feed, and starts it again. */
export async function crashFeed(scene: Scene): Promise<void> {
  const { broker, feedMachine } = scene.cluster
  if (broker === undefined) return crash(scene, [feedMachine, 'feed'])
  await broker.stop('SIGKILL')
  await broker.start()
}

export async function pauseFeed(scene: Scene): Promise<void> {
  const { broker, feedMachine } = scene.cluster
  if (broker === undefined) return pause(scene, [feedMachine, 'feed'])
  scene.onHeal(() => broker.resume())
  broker.pause()
}

/** Kills etcd. The members of the built-in store are part of the gateways, so their connections are cut instead. */
export async function stopStore(scene: Scene): Promise<void> {
  const { etcd } = scene.cluster
  if (etcd === undefined) {
    const drops = MACHINES.flatMap((to) => fromAll({ to, label: 'control' }))
    await drop(
      scene,
      drops.filter(({ from, to }) => from !== to),
      'control store down',
    )
  } else {
    impairUntil(scene, ['control store down'], () => {
      etcd.start()
      return until('etcd to start', () =>
        etcd.status().then(
          ({ id, leader }) => id === leader,
          () => false,
        ),
      )
    })
    etcd.signal('SIGKILL')
  }
}

export function pauseEtcd(scene: Scene): void {
  impairUntil(scene, ['control store down'], () => scene.cluster.etcd?.signal('SIGCONT'))
  scene.cluster.etcd?.signal('SIGSTOP')
}

/** Stops Drover on a machine. Its node keeps running. */
export function stopMachine(scene: Scene, machine: Machine): Promise<void> {
  bootAtHealing(scene, machine, [])
  return scene.cluster.stop(machine)
}

/** Kills Drover on a machine. Its node keeps running. */
export function killMachine(scene: Scene, machine: Machine): Promise<void> {
  const { network, chain } = scene.cluster
  bootAtHealing(scene, machine, [`${machine} gateway dead`])
  return network.host(machine).kill(chain.network.clients.flatMap(({ node }) => node.pid ?? []))
}

export function stopNode(scene: Scene, machine: Machine, signal: 'SIGKILL' | 'SIGINT'): Promise<void> {
  const client = scene.cluster.node(machine)
  impairNode(scene, machine, () => client.restart())
  return client.node.stop(signal)
}

/** Restarts a node at genesis. It imports the chain again after the healing. */
export function wipeNode(scene: Scene, machine: Machine): Promise<void> {
  stallNode(scene, machine)
  return scene.cluster.node(machine).kill({ wipe: true })
}

export function pauseNode(scene: Scene, machine: Machine): void {
  const { node } = scene.cluster.node(machine)
  impairNode(scene, machine, () => node.resume())
  node.pause()
}

export function delayNode(scene: Scene, machine: Machine): void {
  const client = scene.cluster.node(machine)
  scene.onHeal(() => (client.delayMs = 0))
  client.delayMs = NODE_DELAY_MS
}

/** Stops a node's consensus client. */
export function stallNode(scene: Scene, machine: Machine): void {
  const client = scene.cluster.node(machine)
  impairNode(scene, machine, () => client.release())
  client.hold()
}

export function waitForReorg({ cluster: { chain } }: Scene): Promise<void> {
  const { reorgs } = chain
  return until('a reorg', () => chain.reorgs > reorgs)
}

/** Lets the chain grow at four times its usual rate. */
export async function buildBlocks({ cluster: { chain } }: Scene, count: number): Promise<void> {
  const last = chain.height + count
  chain.network.blockTimeMs = FAST_BLOCK_MS
  await until(`${count} blocks`, () => chain.height >= last, count * BLOCK_MS)
  chain.network.blockTimeMs = BLOCK_MS
}

/** Records impairments, which last until `heal` has finished. */
function impairUntil(scene: Scene, impairments: readonly Impairment[], heal: () => unknown): void {
  const restore = scene.cluster.impair(...impairments)
  scene.onHeal(() => Promise.resolve(heal()).finally(restore))
}

function impairNode(scene: Scene, machine: Machine, heal: () => unknown): void {
  impairUntil(scene, [`${machine} node down`], async () => {
    await heal()
    await until(`the node on ${machine} to catch up`, () => scene.cluster.node(machine).isUpToDate, IMPORT_MS)
  })
}

function bootAtHealing(scene: Scene, machine: Machine, more: readonly Impairment[]): void {
  const roles = rolesOn(machine)
  impairUntil(scene, [...roles.map((role) => `${machine} ${role} down` as const), ...more], () => {
    scene.cluster.run(machine)
    return Promise.all(roles.map((role) => waitUntilLive(scene.cluster, [machine, role])))
  })
}

function drop(scene: Scene, drops: readonly Drop[], ...impairments: readonly Impairment[]): Promise<void> {
  impairUntil(scene, impairments, () => scene.cluster.network.heal())
  return scene.cluster.network.drop(...drops)
}

const fromAll = (rest: Omit<Drop, 'from'>): Drop[] => MACHINES.map((from) => ({ from, ...rest }))

async function waitUntilLive(cluster: Cluster, [machine, role]: Process): Promise<void> {
  if (role !== 'feed')
    await until(`the ${role} on ${machine} to start`, () => cluster.responds(machine, role, '/live'))
}
