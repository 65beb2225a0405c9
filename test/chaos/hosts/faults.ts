/** The faults of the rig of several hosts, each with what it may cost: a fixed list, and faults that are drawn from a seed. */
import { setTimeout as sleep } from 'node:timers/promises'
import { createPrng } from '#base/lib/prng.ts'
import { rpcCall } from '#test/support/json-rpc.ts'
import { waitFor } from '#test/support/wait.ts'
import { holder } from './chain.ts'
import { type Cast, type HostCluster, STALE_AFTER_MS } from './cluster.ts'
import { type Cut, describeEnd, type End } from './cuts.ts'
import type { Expectation } from './judge.ts'
import { hostsWith, type Layout, type Role, WEB_SOCKET_HOST } from './layout.ts'

export interface Plan extends Expectation {
  /** Describes the fault, where its name does not. */
  readonly detail?: string
  /** The host that must lead the control store when the fault begins. */
  readonly storeLeader?: string
  /** A host whose processes are killed behind the cuts, and started again after the healing. */
  readonly kills?: string
  /** The round trip between zones. */
  readonly roundTripMs?: number
  /** The least duration. Otherwise the fault lasts until its effects have been seen. */
  readonly holdMs?: number
  /** Does more than the cuts. `signal` is aborted at the healing. */
  inject?(cluster: HostCluster, signal: AbortSignal): Promise<void> | void
  /** The killed host returns with a new address. */
  readonly moves?: boolean
}

export interface Fault {
  readonly name: string
  /** Further options of the gateways. They stay in effect, so such a fault comes last. */
  readonly gatewayOptions?: object
  plan(cast: Cast): Plan
}

const DRAWS = 6
const HOUR_SECONDS = 3_600
const RETURN_MS = 120_000

/** Returns all faults that apply to a layout, in the order in which they run. */
export function faultsOf(layout: Layout, seed: number): Fault[] {
  const hosts = Object.keys(layout.hosts)
  const gateways = hostsWith(layout, 'gateway')
  const every = (role: Role): End[] => hostsWith(layout, role).map((host) => ({ host, role }))
  const at = (role: Role, ...some: readonly string[]): End[] => some.map((host) => ({ host, role }))
  const isolate = (host: string, more: Partial<Cut> = {}): Cut[] =>
    between(
      [{ host }],
      hosts.flatMap((other) => (other === host ? [] : { host: other })),
      more,
    )
  const lose = (host: string): Plan => ({
    cuts: isolate(host),
    mayFail: gateways.filter((each) => each === host),
    mayStall: hostsWith(layout, 'feed').join() === host,
    // Its members also disappear from each other's reports.
    suspects: [host],
  })
  const storeCuts = between(every('control'), every('control')).filter(
    ({ from, to }) => from.host !== to.host,
  )
  const clock = (host: string, offsetSeconds: number): Plan => ({
    detail: host,
    suspects: [host], // its new connections may fail on the dates of the certificates
    inject: (cluster) => cluster.setClock(host, offsetSeconds),
  })
  const feedHost = hostsWith(layout, 'feed')[0] as string
  const feedOutage = {
    holdMs: STALE_AFTER_MS + 10_000,
    allMayFailAfterMs: STALE_AFTER_MS - 5_000,
    mayStall: true,
  }

  const plans: Record<string, Fault['plan']> = {
    none: () => ({}),
    'gateway-from-one-replica': ({ followers: [one] }) => ({
      cuts: between(at('gateway', one), at('replica', one)),
    }),
    'gateway-from-all-replicas': ({ followers: [one] }) => ({
      cuts: between(at('gateway', one), every('replica')),
      mayFail: [one],
    }),
    'coordinator-from-all-replicas': ({ coordinator }) => ({
      cuts: between(at('gateway', coordinator), every('replica')),
      mayFail: [coordinator],
    }),
    'replica-from-feed': ({ coordinator }) => ({ cuts: between(at('replica', coordinator), every('feed')) }),
    'leading-master-from-feed': ({ leadingMaster }) => ({
      cuts: between(at('master', leadingMaster), every('feed')),
    }),
    'master-from-geth': () => ({
      cuts: between(at('master', WEB_SOCKET_HOST), at('client', WEB_SOCKET_HOST)),
    }),
    'gateways-from-master': ({ leadingMaster }) => ({
      cuts: between(every('gateway'), at('master', leadingMaster)),
    }),
    'gossip-blocked': () => {
      const all = hosts.map((host) => ({ host }))
      return { cuts: between(all, all, { service: 'gossip' }) }
    },
    'store-leader-host': ({ followers: [one] }) => ({ ...lose(one), storeLeader: one }),
    'coordinator-host': ({ coordinator }) => ({ ...lose(coordinator), storeLeader: coordinator }),
    'coordinator-deaf': ({ coordinator }) => ({
      ...lose(coordinator),
      cuts: isolate(coordinator, { direction: 'back' }),
      storeLeader: coordinator,
    }),
    'coordinator-mute': ({ coordinator }) => ({
      ...lose(coordinator),
      cuts: isolate(coordinator, { direction: 'out' }),
      storeLeader: coordinator,
    }),
    bridge: ({ coordinator, followers: [one] }) => ({
      cuts: between([{ host: coordinator }], [{ host: one }]),
    }),
    'coordinator-from-gateways': ({ coordinator, followers }) => ({
      cuts: between(at('gateway', ...followers), at('gateway', coordinator), { service: 'head-switch' }),
      mayFail: [coordinator],
    }),
    'coordinator-from-group': ({ coordinator, followers }) => {
      const own = at('gateway', coordinator)
      const others = at('gateway', ...followers)
      const group = { service: 'head-switch' } as const
      return {
        cuts: [...between(own, others, group), ...between(others, own, group)],
        mayFail: [coordinator],
      }
    },
    'control-without-majority': () => ({ cuts: storeCuts, suspects: gateways }),
    'control-down': () => ({
      cuts: [...storeCuts, ...between(every('gateway'), every('control'))].filter((cut) =>
        isPath(cut, layout),
      ),
      holdMs: 60_000,
    }),
    ...(layout.stack === 'kafka'
      ? {
          'all-brokers': () => ({
            cuts: between([...every('master'), ...every('replica')], every('feed')),
            mayStall: true,
          }),
        }
      : {
          'feed-host': () => ({ ...lose(feedHost), ...feedOutage }),
          'feed-and-coordinator-hosts': ({ coordinator }) => ({
            cuts: [...isolate(feedHost), ...isolate(coordinator)],
            storeLeader: coordinator,
            suspects: [feedHost, coordinator],
            mayFail: gateways, // docs/concepts/failures.md: the feed may be ahead of every remaining replica
          }),
          'feed-at-new-address': () => ({ ...lose(feedHost), kills: feedHost, moves: true }),
        }),
    'replica-at-new-address': ({ followers: [, one] }) => ({ ...lose(one), kills: one, moves: true }),
    ...Object.fromEntries(hosts.map((host) => [`${host}-dies`, () => ({ ...lose(host), kills: host })])),
    'loss-5': () => ({
      cuts: hosts.flatMap((host) => isolate(host, { direction: 'back', percent: 5 })),
      holdMs: 15_000,
    }),
    'loss-20-at-coordinator': ({ coordinator }) => ({
      cuts: isolate(coordinator, { direction: 'back', percent: 20 }),
      mayFail: [coordinator],
      holdMs: 15_000,
    }),
    'narrow-zone': () => ({ inject: ({ network }) => network.throttle('c', '1mbit') }),
    'narrow-zone-large-responses': () => ({
      async inject(cluster, signal) {
        await cluster.network.throttle('c', '20mbit')
        void readLargeResponses(cluster.url('h3', 'gateway'), signal)
      },
    }),
    'clock-of-coordinator': ({ coordinator }) => clock(coordinator, HOUR_SECONDS),
    'clock-of-master': ({ leadingMaster }) => clock(leadingMaster, HOUR_SECONDS),
    'clock-of-gateway': ({ followers: [one] }) => clock(one, -HOUR_SECONDS),
    'delay-80': () => ({ roundTripMs: 80, holdMs: 25_000 }),
    'delay-160': () => ({ roundTripMs: 160, holdMs: 25_000 }),
  }
  return [
    ...Object.entries(plans).map(([name, plan]) => ({ name, plan })),
    ...Array.from({ length: DRAWS }, (_, i) => ({
      name: `random-${i + 1}`,
      plan: () => draw(layout, seed + i),
    })),
    {
      name: 'session-without-majority',
      gatewayOptions: { consistency: 'session' },
      plan: () => ({ cuts: storeCuts, suspects: gateways }),
    },
  ]
}

/** Waits until the other gateways route to the replica on `host`, and returns how long after it was ready they did. */
export async function timeUntilUsed(cluster: HostCluster, host: string): Promise<number> {
  const poll = (what: string, isTrue: () => Promise<boolean>) =>
    waitFor(
      what,
      RETURN_MS,
      async () =>
        (await sleep(
          100,
          isTrue().catch(() => false),
        )) || undefined,
    )
  await poll(
    `the replica on ${host} to be ready`,
    async () => (await fetch(`${cluster.url(host, 'replica')}/ready`)).ok,
  )
  const readyMs = performance.now()
  for (const gateway of cluster.gateways.filter((each) => each !== host))
    await poll(`${gateway} to use the replica on ${host}`, async () =>
      (await cluster.gatewayStatus(gateway)).replicas.some(
        (each) => each.address.startsWith(`${host}:`) && each.routable,
      ),
    )
  return performance.now() - readyMs
}

/** Draws a fault between two hosts or two processes: in one direction or both, total or partial, steady or flapping. */
function draw(layout: Layout, seed: number): Plan {
  const random = createPrng(`hosts ${seed}`)
  const hosts = Object.keys(layout.hosts).map((host): End => ({ host }))
  const every = (role: Role): End[] => hostsWith(layout, role).map((host) => ({ host, role }))
  const kinds = [
    between(hosts, hosts),
    between(hosts, hosts),
    between(every('master'), every('client')).filter(
      ({ from, to }) => from.host === WEB_SOCKET_HOST && to.host === from.host,
    ),
    ...TALKING_ROLES.map(([one, other]) => between(every(one), every(other))),
  ]
  const candidates = kinds.map((pairs) => pairs.filter((cut) => isPath(cut, layout)))
  const { from, to } = random.pick(random.pick(candidates.filter((pairs) => pairs.length > 0)))
  const direction = random.pick(['both', 'both', 'out', 'back'] as const)
  const percent = random.chance(0.6) ? 100 : random.pick([10, 30, 60])
  const flapMs = random.chance(0.35) ? random.between(300, 4_000) : undefined
  const reverse = { both: 'both', out: 'back', back: 'out' } as const
  const cuts: Cut[] = [{ from, to, direction, percent }]
  // Either process may have opened a connection.
  if (from.role !== undefined) cuts.push({ from: to, to: from, direction: reverse[direction], percent })
  const hasGateway = ({ host, role }: End): boolean =>
    role === 'gateway' || (role === undefined && hostsWith(layout, 'gateway').includes(host))
  const arrow = { both: '<->', out: '->', back: '<-' }[direction]
  return {
    detail: `${percent} % of ${describeEnd(from)} ${arrow} ${describeEnd(to)}${flapMs === undefined ? '' : `, on and off every ${flapMs} ms`}`,
    cuts,
    ...(flapMs !== undefined && { flapMs }),
    ...((flapMs !== undefined || percent < 100) && { holdMs: 15_000 }),
    // Every other path has an alternative.
    mayFail: hasGateway(from) && hasGateway(to) ? [from.host, to.host] : [],
  }
}

/** The pairs of roles between which there can be a connection, if only for gossip. */
const TALKING_ROLES: readonly (readonly [Role, Role])[] = [
  ['gateway', 'gateway'],
  ['gateway', 'replica'],
  ['gateway', 'master'],
  ['gateway', 'control'],
  ['gateway', 'feed'],
  ['replica', 'replica'],
  ['replica', 'master'],
  ['replica', 'feed'],
  ['master', 'master'],
  ['master', 'feed'],
  ['control', 'control'],
  ['feed', 'feed'],
]

/** Returns false if both ends are one process, as a gateway and its embedded member of the control store are. */
function isPath({ from, to }: Cut, { stack }: Layout): boolean {
  const isEmbedded = stack === 'built-in' && to.role === 'control'
  return from.host !== to.host || (from.role !== to.role && !isEmbedded)
}

function between(callers: readonly End[], callees: readonly End[], more: Partial<Cut> = {}): Cut[] {
  return callers.flatMap((from) => callees.map((to) => ({ from, to, ...more })))
}

/** Requests responses of 4 MB, one after the other. They are only a load, and may fail. */
async function readLargeResponses(url: string, signal: AbortSignal): Promise<void> {
  const to = holder(0)
  const returnTwoMegabytes = { [to]: { code: '0x622000005ff3' } }
  for (let i = 0x1000; !signal.aborted; i++) {
    const call = { to, input: `0x${i.toString(16)}` }
    await rpcCall(url, 'eth_call', [call, 'latest', returnTwoMegabytes], signal).catch(() => {})
    await sleep(500)
  }
}
