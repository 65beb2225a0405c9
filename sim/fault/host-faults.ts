/**
 * The faults of the `hosts` scenario, each with what callers may still expect of the cluster while it lasts. A run
 * has one of them. `random` draws its own, and promises no more than every fault does.
 */
import type { Prng } from '#base/lib/prng.ts'
import type { Cluster } from '#sim/cluster/cluster.ts'
import type { Network } from '#sim/net/network.ts'
import { type Packet, reversed } from '#sim/net/topology.ts'
import type { SimProcess } from '#sim/world/process.ts'
import type { World } from '#sim/world/world.ts'

/** Hosts are numbered like their gateways. */
export interface Stage {
  readonly world: World
  readonly network: Network
  readonly cluster: Cluster
  readonly random: Prng
  /** The processes of each host. The feed's host is the last. */
  readonly hosts: readonly (readonly SimProcess[])[]
  readonly coordinator: number
  /** The two hosts that have a gateway other than the coordinator, in random order. */
  readonly follower: number
  readonly third: number
}

export interface Outage {
  /** Gateways that may fail reads which depend on the head. */
  readonly affected: readonly number[]
  /** Gateways that may also fail reads of finalized blocks. */
  readonly withoutReplicas?: readonly number[]
  /** How long the other gateways may hold a read. Default: as long as in a takeover. */
  readonly holdMsMax?: number
  readonly stopsHead?: boolean
  /** Retransmissions have no upper bound, so no deadline applies while packets are lost at random. */
  readonly isLossy?: boolean
  readonly heal: () => void
}

export interface HostFault {
  /** The host that is made to lead the control store beforehand. */
  readonly storeLeader?: 'coordinator' | 'follower' | 'third'
  readonly durationMs?: number
  readonly inject: (stage: Stage) => Outage
}

type Side = readonly SimProcess[]
type Heal = () => void

const ALL = [0, 1, 2]
const FEED_HOST = 3

/** The ways in which a host is lost. */
const LOSSES = {
  cut: (stage, host) => partition(stage, on(stage, host), outside(stage, host)),
  deaf: (stage, host) => drop(stage, between(outside(stage, host), on(stage, host))),
  mute: (stage, host) => drop(stage, between(on(stage, host), outside(stage, host))),
  moved: (stage, host) => replace(stage, on(stage, host)),
} satisfies Record<string, (stage: Stage, host: number) => Heal>

function hostLosses(name: string, lose: (stage: Stage, host: number) => Heal): [string, HostFault][] {
  const of = (victim: 'coordinator' | 'follower', storeLeader: HostFault['storeLeader'] & {}): HostFault => ({
    storeLeader,
    inject: (stage) => ({
      affected: [stage[victim]],
      withoutReplicas: name === 'moved' ? [stage[victim]] : [],
      ...(victim === 'follower' && storeLeader !== victim && { holdMsMax: headSwitchMs(stage) }),
      heal: lose(stage, stage[victim]),
    }),
  })
  return [
    [`${name}-leaders-host`, of('coordinator', 'coordinator')],
    [`${name}-coordinator-host`, of('coordinator', 'follower')],
    [`${name}-store-leader-host`, of('follower', 'follower')],
    [`${name}-follower-host`, of('follower', 'third')],
    [
      `${name}-feed-host`,
      { inject: (stage) => ({ ...unnoticed(stage, lose(stage, FEED_HOST)), stopsHead: true }) },
    ],
  ]
}

export const HOST_FAULTS: Readonly<Record<string, HostFault>> = {
  ...Object.fromEntries(Object.entries(LOSSES).flatMap(([name, lose]) => hostLosses(name, lose))),
  'gateway-from-replica': {
    inject: (stage) => ({
      affected: [],
      heal: partition(stage, one(stage, 'gateways'), one(stage, 'replicas')),
    }),
  },
  'gateway-from-replicas': { inject: (stage) => fromReplicas(stage, stage.follower) },
  'coordinator-from-replicas': { inject: (stage) => fromReplicas(stage, stage.coordinator) },
  'replica-from-feed': {
    inject: (stage) => ({ affected: [], heal: partition(stage, one(stage, 'replicas'), all(stage, 'feed')) }),
  },
  'master-from-feed': {
    inject: (stage) => unnoticed(stage, partition(stage, one(stage, 'masters'), all(stage, 'feed'))),
  },
  'master-from-client': {
    inject: (stage) => unnoticed(stage, partition(stage, one(stage, 'masters'), all(stage, 'clients'))),
  },
  'gateways-from-master': {
    inject: (stage) => unnoticed(stage, partition(stage, all(stage, 'gateways'), one(stage, 'masters'))),
  },
  bridge: {
    inject: (stage) => ({
      affected: [],
      heal: partition(stage, on(stage, stage.coordinator), on(stage, stage.follower)),
    }),
  },
  'coordinator-port': {
    inject(stage) {
      const isInbound = between(all(stage, 'gateways'), gatewayOn(stage, stage.coordinator))
      return { affected: [], heal: drop(stage, (packet) => isInbound(asDialled(packet))) }
    },
  },
  'follower-killed': { inject: (stage) => withoutGateway(stage, stage.follower, kill) },
  'follower-paused': { inject: (stage) => withoutGateway(stage, stage.follower, pause) },
  'coordinator-killed': { inject: (stage) => withoutGateway(stage, stage.coordinator, kill) },
  'coordinator-paused': { inject: (stage) => withoutGateway(stage, stage.coordinator, pause) },
  'masters-killed': {
    inject: (stage) => ({ ...unnoticed(stage, kill(all(stage, 'masters'))), stopsHead: true }),
  },
  'store-without-majority': {
    inject: (stage) => unnoticed(stage, partition(stage, all(stage, 'control'), all(stage, 'control'))),
  },
  'store-down': {
    durationMs: 60_000,
    inject: (stage) => unnoticed(stage, replace(stage, all(stage, 'control'))),
  },
  'store-and-gateway-down': {
    inject: (stage) => ({
      affected: ALL,
      withoutReplicas: [stage.follower],
      heal: both(kill(all(stage, 'control')), kill(gatewayOn(stage, stage.follower))),
    }),
  },
  'feed-and-leaders-hosts': {
    storeLeader: 'coordinator',
    // The lost coordinator may have served a head that only the lost replica has received.
    inject: (stage) => ({
      affected: ALL,
      heal: both(LOSSES.cut(stage, FEED_HOST), LOSSES.cut(stage, stage.coordinator)),
    }),
  },
  'loss-everywhere': {
    inject: (stage) => ({
      affected: [],
      isLossy: true,
      heal: both(...stage.hosts.map((host, i) => drop(stage, between(host, outside(stage, i)), 0.05))),
    }),
  },
  'loss-at-coordinator': {
    inject(stage) {
      const { coordinator } = stage
      const heal = partition(stage, on(stage, coordinator), outside(stage, coordinator), 0.2)
      return { affected: [coordinator], isLossy: true, heal }
    },
  },
  'clock-jump': {
    inject(stage) {
      const processes = on(stage, stage.random.pick(ALL))
      const jump = (offsetMs: number): void => processes.forEach((process) => process.setClock(1, offsetMs))
      jump(stage.random.pick([-3_600_000, 3_600_000]))
      return { affected: [], heal: () => jump(0) }
    },
  },
  random: {
    inject(stage) {
      const faults = Array.from({ length: stage.random.between(1, 3) }, () => drawFault(stage))
      const isLossy = faults.some(({ loss }) => loss < 1)
      return { affected: ALL, withoutReplicas: ALL, isLossy, heal: both(...faults.map(({ heal }) => heal)) }
    },
  },
}

/** Draws a fault between two roles or hosts: in both directions or one, total or partial, steady or intermittent. */
function drawFault(stage: Stage): { readonly loss: number; readonly heal: Heal } {
  const { random, world } = stage
  const drawSide = (): Side => {
    const role = random.pick(['gateways', 'gateways', 'replicas', 'masters', 'control', 'feed'] as const)
    return random.pick([on(stage, random.between(0, FEED_HOST)), all(stage, role), one(stage, role)])
  }
  const from = drawSide()
  const to = random.chance(0.3) ? stage.cluster.processes.filter((one) => !from.includes(one)) : drawSide()
  const isForward = between(from, to)
  const [direction, matches] = random.pick<[string, (packet: Packet) => boolean]>([
    ['packets in both directions', (packet) => isForward(packet) || between(to, from)(packet)],
    ['packets', isForward],
    ['packets of connections', (packet) => isForward(asDialled(packet))],
  ])
  const loss = random.pick([1, 1, 1, 0.1, 0.3])
  const periodMs = random.pick([Infinity, Infinity, 400, 1_500, 4_000])
  const names = (side: Side): string => side.map(({ name }) => name).join(', ')
  const rhythm = periodMs === Infinity ? '' : `, on and off for up to ${periodMs} ms`
  world.trace.line(
    'network',
    `drops ${100 * loss} % of ${direction} from ${names(from)} to ${names(to)}${rhythm}`,
  )
  let restore: Heal | undefined
  let isOver = false
  const toggle = (): void => {
    if (isOver) return
    restore?.()
    restore = restore === undefined ? drop(stage, matches, loss) : undefined
    if (periodMs < Infinity) world.scheduler.after(random.between(50, periodMs), undefined, toggle)
  }
  toggle()
  return {
    loss,
    heal() {
      isOver = true
      restore?.()
    },
  }
}

/** The time for which a head switch may pause reads if a gateway does not respond, and the read itself. */
function headSwitchMs({ network }: Stage): number {
  return 400 + 5 * network.topology.roundTripMs
}

/** Describes a fault that delays no read by more than an ordinary head switch and a hedge. */
function unnoticed({ network }: Stage, heal: Heal): Outage {
  return { affected: [], holdMsMax: 100 + 4 * network.topology.roundTripMs, heal }
}

function fromReplicas(stage: Stage, host: number): Outage {
  const heal = partition(stage, gatewayOn(stage, host), all(stage, 'replicas'))
  return { affected: [host], withoutReplicas: [host], heal }
}

function withoutGateway(stage: Stage, host: number, lose: (side: Side) => Heal): Outage {
  return {
    affected: [host],
    withoutReplicas: [host],
    ...(host !== stage.coordinator && { holdMsMax: headSwitchMs(stage) }),
    heal: lose(gatewayOn(stage, host)),
  }
}

function partition(stage: Stage, a: Side, b: Side, loss = 1): Heal {
  const isForward = between(a, b)
  const isBackward = between(b, a)
  return drop(stage, (packet) => isForward(packet) || isBackward(packet), loss)
}

function drop({ network }: Stage, matches: (packet: Packet) => boolean, loss = 1): Heal {
  return network.impair({ matches, loss })
}

/** Kills processes without a reset, and restarts them at a new address. */
function replace({ network }: Stage, side: Side): Heal {
  for (const { name } of side) network.unplug(name)
  return both(() => side.forEach(({ name }) => network.plugIn(name)), kill(side))
}

/** Kills processes until the fault is healed. */
export function kill(side: Side): Heal {
  for (const process of side) process.kill('is killed')
  return () => side.forEach((process) => process.start())
}

/** Pauses processes until the fault is healed. */
export function pause(side: Side): Heal {
  for (const process of side) process.pause()
  return () => side.forEach((process) => process.resume())
}

function both(...heals: readonly Heal[]): Heal {
  return () => heals.forEach((heal) => heal())
}

/** Matches the packets from one side to the other. A caller always reaches its own gateway. */
function between(from: Side, to: Side): (packet: Packet) => boolean {
  const namesOf = (side: Side) =>
    new Set(side.map(({ name }) => name).filter((name) => !name.startsWith('caller')))
  const sources = namesOf(from)
  const targets = namesOf(to)
  return (packet) => sources.has(packet.from) && targets.has(packet.to)
}

/** Turns a packet in the direction in which its connection was dialled, as a stateful firewall sees it. */
function asDialled(packet: Packet): Packet {
  return packet.isReply ? reversed(packet) : packet
}

type Role = 'gateways' | 'replicas' | 'masters' | 'clients' | 'control' | 'feed'

/** Returns the processes of a role. */
export function all({ cluster }: Stage, role: Role): Side {
  if (role === 'feed') return [cluster.feed]
  if (role === 'control') return cluster.control.members
  return role === 'gateways' ? cluster.gateways : cluster[role].map(({ process }) => process)
}

/** Draws one process of a role. */
export function one(stage: Stage, role: Role): Side {
  return [stage.random.pick(all(stage, role))]
}

function gatewayOn({ cluster }: Stage, host: number): Side {
  return cluster.gateways.slice(host, host + 1)
}

function on({ hosts }: Stage, host: number): Side {
  return hosts[host] ?? []
}

function outside({ hosts }: Stage, host: number): Side {
  return hosts.filter((_, i) => i !== host).flat()
}
