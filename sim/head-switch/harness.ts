/**
 * Test harness for a gateway group: production group members on a simulated network and control store.
 * Each gateway receives status updates from one replica per feed, with its own lag. No blocks are executed,
 * so runs are cheap. Every response is checked against all earlier responses.
 */
import { readGroup, type TargetFeed } from '#gateway/group/store.ts'
import { createConditions } from '#base/telemetry/conditions.ts'
import type { Transport } from '#base/io/net/transport.ts'
import { Fault } from '#base/lib/fault.ts'
import { openScope } from '#base/lib/scope.ts'
import { compareHeads, sameHead } from '#ethereum/chain/block/decided-head.ts'
import type { GroupHead } from '#gateway/head/leases/messages.ts'
import { GatewayGroup } from '#gateway/group/gateway-group.ts'
import { DurableHead } from '#gateway/head/durable-head.ts'
import { openHardState } from '#gateway/group/hard-state.ts'
import { createSimDisk, type SimDisk } from '#sim/storage/disk.ts'
import { gatewayGroupOptions, type GroupSettings, LEASE_DURATION_MS } from '#gateway/group/options.ts'
import { createGatewayMetrics, GATEWAY_CONDITIONS } from '#gateway/metrics.ts'
import { aborted } from '#base/lib/abort.ts'
import { startIdleProcess } from '#sim/control/run-seed.ts'
import { createNetwork, type Network } from '#sim/net/network.ts'
import { createTransport } from '#sim/net/transport.ts'
import type { Incarnation } from '#sim/world/incarnation.ts'
import { noopMeter } from '#sim/world/meter.ts'
import { SimProcess } from '#sim/world/process.ts'
import type { World } from '#sim/world/world.ts'
import { SimChain, type SimFeed } from './chain.ts'
import { SimStore } from './store.ts'
import type { Node } from '#gateway/head/machine/follow-node.ts'

export const LEASE_MS = 200
/** The minimum of `--voter-timeout`, shortened like the other timers. */
export const VOTER_TIMEOUT_MS = (gatewayGroupOptions.voterTimeoutMs.min / LEASE_DURATION_MS) * LEASE_MS
const STATUS_MS = 250

export interface HarnessGateway {
  readonly process: SimProcess
  group: GatewayGroup | undefined
  /** Holds the hard state, from the gateway's next start. */
  disk: SimDisk | undefined
  /** True if it also keeps the served head on that disk, from its next start. */
  savesHead?: boolean
  /** Settings that apply at the gateway's next start. */
  settings: Partial<GroupSettings>
  /** True while the gateway's replicas do not read their feeds. */
  isLagging: boolean
  /** True while it reaches no master. */
  lacksNodes?: boolean
  /** Feeds whose replicas the gateway is not connected to. */
  readonly lost: Set<SimFeed>
  /** Names of the gateways whose attempts to connect to this one fail. */
  readonly refuses: Set<string>
  readonly applied: Map<SimFeed, SimFeed['head']>
}

export interface HarnessOptions {
  readonly gateways?: number
  readonly leaseMs?: number
  /** How long a request waits for a lease, before any extension. */
  readonly waitMs?: number
}

export class GroupHarness {
  readonly network: Network
  readonly store: SimStore
  readonly chain: SimChain
  readonly feeds: SimFeed[] = []
  readonly gateways: readonly HarnessGateway[]
  readonly counts = { responses: 0, rejections: 0, headSwitches: 0, feedSwitches: 0, forcedTakeovers: 0 }
  /** The latest head that any gateway has served under a read lease. */
  lastServed: GroupHead | undefined
  /** The masters' reports. Without any, the head never follows a node. */
  nodes: readonly Node[] = []
  /** The load of each gateway. */
  load = 0
  readonly #world: World
  readonly #operator: Incarnation
  readonly #leaseMs: number
  readonly #waitMs: number

  constructor(world: World, { gateways = 3, leaseMs = LEASE_MS, waitMs = leaseMs / 2 }: HarnessOptions = {}) {
    this.#leaseMs = leaseMs
    this.#waitMs = waitMs
    this.#world = world
    this.#operator = startIdleProcess(world, 'operator')
    this.network = createNetwork(world)
    this.store = new SimStore(world)
    this.chain = new SimChain(world.random.child('chain'))
    this.gateways = Array.from({ length: gateways }, (_, i) => i + 1).map((n) => {
      const process = new SimProcess(`gateway${n}`, world, (incarnation) =>
        this.#run(gateway, `127.0.0.1:${n}`, incarnation),
      )
      const gateway: HarnessGateway = {
        process,
        group: undefined,
        disk: createSimDisk(world.random.child(`disk${n}`)),
        settings: {},
        isLagging: false,
        lost: new Set(),
        refuses: new Set(),
        applied: new Map(),
      }
      return gateway
    })
  }

  addFeed(head = this.chain.headAt(this.#world.random.between(1, 50))): SimFeed {
    const feed = { name: `herd/${this.feeds.length + 1}`, head, isStopped: false }
    this.feeds.push(feed)
    return feed
  }

  produceBlock(): void {
    const { random, scheduler } = this.#world
    this.chain.grow()
    for (const feed of this.feeds)
      scheduler.after(random.unit() * 30, undefined, () => {
        if (feed.isStopped) return
        feed.head = this.chain.headAt(feed.head.position + random.between(1, 3))
        for (const gateway of this.gateways)
          gateway.process.incarnation()?.after(random.unit() * 20, () => this.#sendStatus(gateway, feed))
      })
  }

  /** Sends a request now. A paused gateway handles it after resuming, and a dead one never responds. */
  request({ process, group }: HarnessGateway): Promise<GroupHead | undefined> {
    const { promise, resolve } = Promise.withResolvers<GroupHead | undefined>()
    const incarnation = process.incarnation()
    const before = this.lastServed
    const onResponse = (head: GroupHead | undefined): void => {
      this.counts[head === undefined ? 'rejections' : 'responses']++
      if (
        head &&
        before &&
        !('isOwn' in head) &&
        (compareHeads(head, before) < 0 || head.head.number < before.head.number)
      )
        this.#world.violate(
          'P3',
          `${process.name} serves position ${head.position}, after position ${before.position} was served`,
        )
      resolve(head)
    }
    incarnation?.after(0, () => {
      if (incarnation.signal.aborted) return // a gateway closes its port before it leaves its group
      const arrivedMs = incarnation.clock.nowMs()
      const bind = () => group?.bind(arrivedMs, 0) as GroupHead | undefined
      void group?.wait(bind, arrivedMs + this.#waitMs, incarnation.signal).then(onResponse)
    })
    return promise
  }

  /** Kills a gateway, and starts one with another name, another address and an empty disk in its place. */
  replace(gateway: HarnessGateway, settings: Partial<GroupSettings>): void {
    const n = this.gateways.indexOf(gateway) + 1
    gateway.process.kill('is replaced')
    gateway.settings = { ...gateway.settings, id: `new${n}`, listen: `127.0.0.1:${10 + n}`, ...settings }
    gateway.disk = createSimDisk(this.#world.random.child(`new disk${n}`))
    gateway.process.start()
  }

  coordinator(): HarnessGateway | undefined {
    return this.gateways.find(({ group }) => group?.hasAuthority())
  }

  /** Checks that at most one coordinator has authority. Call it after each turn. */
  checkInvariants(): void {
    if (this.gateways.filter(({ group }) => group?.hasAuthority()).length > 1)
      this.#world.violate('P3', 'two coordinators have authority')
  }

  readStored(): ReturnType<typeof readGroup> {
    return readGroup(this.store.client(this.#operator), 'main')
  }

  async requestFeedSwitch(wanted: TargetFeed): Promise<void> {
    await (await this.readStored()).writeOrder({ ...wanted, lease: '1' })
  }

  async #run(gateway: HarnessGateway, listen: string, incarnation: Incarnation): Promise<void> {
    const scope = openScope(incarnation.name)
    const forcedTakeovers = { add: () => void this.counts.forcedTakeovers++ }
    const metrics = { ...createGatewayMetrics(noopMeter), forcedTakeovers }
    const times = { leaseDurationMs: this.#leaseMs, failoverMs: this.#leaseMs }
    const { random, log, clock } = incarnation
    const disk = gateway.disk?.open(incarnation)
    const hardState = disk && (await openHardState('store', { disk, random, log }))
    const durableHead =
      disk && gateway.savesHead ? await DurableHead.open({ disk, clock, log, scope }) : undefined
    const group: GatewayGroup = new GatewayGroup(
      {
        id: incarnation.name,
        group: 'main',
        listen,
        consistency: 'strict',
        failoverMode: 'safe',
        voterTimeoutMs: undefined,
        secret: undefined,
        ...times,
        ...gateway.settings,
      },
      {
        clock: incarnation.clock,
        random: incarnation.random,
        log: incarnation.log,
        metrics,
        conditions: createConditions(GATEWAY_CONDITIONS, { log: incarnation.log, gauge: metrics.condition }),
        transport: this.#transportOf(incarnation),
        control: this.store.client(incarnation),
        hardState,
        durableHead,
        followNode: 'auto',
        load: () => this.load,
        nodes: (feed = this.feeds[0]?.name) => {
          const { position = 0, head } = this.feeds.find(({ name }) => name === feed)?.head ?? {}
          const nodes = gateway.lacksNodes ? [] : this.nodes
          return {
            feed,
            nodes,
            isComplete: true,
            read: { position, number: head?.number ?? 0 },
            nowMs: incarnation.clock.nowMs(),
          }
        },
        giveUp() {},
        moved: (head) => this.#onHeadChange(gateway, head as GroupHead),
        hashAt: (_, at, number) =>
          incarnation.clock.sleep(incarnation.random.unit() * 10).then(() => this.chain.hashAt(at, number)),
        requestFeedEnd: (feed, nonce) => {
          const {
            head,
            isUnreachable,
            unapplied = 0,
          } = this.feeds.find(({ name }) => name === feed) as SimFeed
          if (isUnreachable) return
          const next = head.position + 1 + unapplied
          incarnation.after(1, () => group.take({ kind: 'feedEnd', nonce, next }, feed))
        },
      },
      scope,
    )
    gateway.group = group
    incarnation.onEnd(() => (gateway.group = undefined))
    const heartbeat = (): void => {
      for (const feed of this.feeds) this.#sendStatus(gateway, feed)
      incarnation.after(STATUS_MS, heartbeat)
    }
    heartbeat()
    await Promise.race([aborted(incarnation.signal), scope.failed])
    await scope.close()
  }

  #transportOf(incarnation: Incarnation): Transport {
    const transport = createTransport(incarnation, this.network)
    const refuses = (address: string): boolean =>
      this.gateways[(Number(address.split(':')[1]) % 10) - 1]?.refuses.has(incarnation.name) === true
    return {
      ...transport,
      async connect(address, options) {
        if (!refuses(address)) return transport.connect(address, options)
        await incarnation.clock.sleep(options.timeoutMs)
        throw new Fault('net/unreachable', `${address} cannot be reached: connection timed out`)
      },
    }
  }

  #sendStatus({ group, isLagging, applied, lost }: HarnessGateway, feed: SimFeed): void {
    if (lost.has(feed)) return group?.take({ kind: 'lost', id: feed.name }, feed.name)
    const head = (isLagging ? applied.get(feed) : undefined) ?? feed.head
    applied.set(feed, head)
    const { name } = feed
    group?.take(
      {
        kind: 'status',
        id: name,
        group: name,
        role: 'replica',
        holds: feed.holds,
        rollbacks: feed.rollbacks,
        applied: head.position + 1,
        head,
        routable: true,
      },
      name,
    )
  }

  /**
   * Checks a new served head, and acts as a subscriber that is notified of it and immediately queries the
   * other gateways.
   */
  #onHeadChange(gateway: HarnessGateway, head: GroupHead): void {
    const { trace, violate } = this.#world
    const before = this.lastServed ?? head
    trace.line(
      gateway.process.name,
      `serves block ${head.head.number} of ${head.feed} at ${head.position}${head.step ? ', from a node' : ''}`,
    )
    if ('isOwn' in head || compareHeads(head, before) < 0) return
    this.lastServed = head
    if (sameHead(head, before)) return
    this.counts[head.feed === before.feed ? 'headSwitches' : 'feedSwitches']++
    if (compareHeads(head, before) === 0) violate('P3', `two different heads have position ${head.position}`)
    if (head.head.number < before.head.number)
      violate('P3', `block ${head.head.number} follows block ${before.head.number}`)
    if (this.chain.hashAt(head, before.finalized.number) !== before.finalized.hash)
      violate('P3', `finalized block ${before.finalized.number} is no longer on the served chain`)
    for (const other of this.gateways) if (other !== gateway) void this.request(other)
  }
}
