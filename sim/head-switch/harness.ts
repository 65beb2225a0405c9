/**
 * Test harness for a gateway group: production group members on a simulated network and control store.
 * Each gateway has a main thread and two workers. It receives status updates from one replica per feed, with its own lag. No blocks are executed,
 * so runs are cheap. Every response is checked against all earlier responses.
 */
import { readGroup, type TargetFeed } from '#gateway/group/store.ts'
import { createConditions } from '#base/telemetry/conditions.ts'
import type { Transport } from '#base/io/net/transport.ts'
import { Fault } from '#base/lib/fault.ts'
import { openScope } from '#base/lib/scope.ts'
import { compareHeads, type DecidedHead, sameHead } from '#ethereum/chain/block/decided-head.ts'
import type { GroupHead } from '#gateway/head/leases/messages.ts'
import { GatewayGroup } from '#gateway/group/gateway-group.ts'
import { Publisher } from '#gateway/threads/publisher.ts'
import { WorkerHead } from '#gateway/threads/worker-head.ts'
import type { HeadDeps } from '#gateway/head/chosen-head.ts'
import type { FeedInput } from '#gateway/head/feed-view.ts'
import type { HeadTracker } from '#gateway/head/head.ts'
import { createInbox, type SimThread, startThread } from '#sim/world/thread.ts'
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
const WORKERS = 2

export interface HarnessWorker {
  readonly thread: SimThread
  readonly head: WorkerHead
  /** Runs a callback in the worker's thread, like a message. */
  readonly receive: (message: () => void) => void
  /** Ends the thread, and starts another in its place. */
  restart(): void
}

export interface HarnessGateway {
  readonly process: SimProcess
  /** The group member, which runs in `main`. */
  group: GatewayGroup | undefined
  main: SimThread | undefined
  /** Each request goes to one of these. */
  workers: HarnessWorker[]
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

/** Returns the head to which a gateway's first worker would bind a request now, or undefined if it would wait. */
export function boundHead({ workers: [worker] }: HarnessGateway): DecidedHead | undefined {
  return worker?.head.bind(worker.thread.clock.nowMs(), 0)
}

/** Returns true if all workers of a running gateway are ready. */
export function isReady({ workers }: HarnessGateway): boolean {
  return workers.length > 0 && workers.every(({ head }) => head.isReady())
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
  readonly #mainInboxes = new Map<HarnessGateway, HarnessWorker['receive']>()
  #requests = 0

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
        main: undefined,
        workers: [],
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
  request(
    { process, workers }: HarnessGateway,
    worker = workers[this.#requests++ % WORKERS],
  ): Promise<GroupHead | undefined> {
    const { promise, resolve } = Promise.withResolvers<GroupHead | undefined>()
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
    worker?.thread.after(0, () => {
      const { thread, head } = worker
      if (thread.signal.aborted) return // a gateway closes its port before it leaves its group
      const arrivedMs = thread.clock.nowMs()
      const bind = () => head.bind(arrivedMs, 0) as GroupHead | undefined
      void head.wait(bind, arrivedMs + this.#waitMs, thread.signal).then(onResponse)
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

  async #run(gateway: HarnessGateway, listen: string, process: Incarnation): Promise<void> {
    const incarnation = startThread(process, 'the main thread', this.#world)
    const scope = openScope(incarnation.name)
    const forcedTakeovers = { add: () => void this.counts.forcedTakeovers++ }
    const metrics = { ...createGatewayMetrics(noopMeter), forcedTakeovers }
    const times = { leaseDurationMs: this.#leaseMs, failoverMs: this.#leaseMs }
    const { random, log, clock } = incarnation
    const disk = gateway.disk?.open(incarnation)
    const hardState = disk && (await openHardState('store', { disk, random, log }))
    const durableHead =
      disk && gateway.savesHead ? await DurableHead.open({ disk, clock, log, scope }) : undefined
    const conditions = createConditions(GATEWAY_CONDITIONS, { log, gauge: metrics.condition })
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
        conditions,
        publish: () => publisher.publish(),
        transport: this.#transportOf(incarnation),
        control: this.store.client(incarnation),
        hardState,
        durableHead,
        ...this.#membersOf(gateway, incarnation, () => group),
        load: () => this.load,
        moved: (head) => this.#onHeadChange(gateway, head as GroupHead),
        hashAt: (_, at, number) =>
          incarnation.clock.sleep(incarnation.random.unit() * 10).then(() => this.chain.hashAt(at, number)),
      },
      scope,
    )
    const publisher: Publisher = new Publisher({
      state: () => ({ ...group.state(), identity: undefined, conditions: conditions.all() }),
      requestLease: (arrivedMs) => group.requestLease(arrivedMs),
    })

    const toMain = createInbox(incarnation)
    let starts = 0
    const startWorker = (index: number): HarnessWorker => {
      const thread = startThread(process, `worker ${++starts}`, this.#world)
      const receive = createInbox(thread)
      const port = { post: () => receive(() => head.changed()) }
      const head: WorkerHead = new WorkerHead({
        ...thread,
        ...this.#membersOf(gateway, thread, () => head),
        metrics,
        conditions,
        main: {
          memory: publisher.memory,
          post(message) {
            if (message.kind === 'requestLease') toMain(() => publisher.requestLease(port, message.arrivedMs))
          },
        },
        moved() {},
        learn() {},
      })
      publisher.workers.add(port)
      port.post()

      const restart = (): void => {
        thread.exit()
        publisher.workers.delete(port)
        gateway.workers[index] = startWorker(index)
      }
      return { thread, head, receive, restart }
    }

    gateway.group = group
    gateway.main = incarnation
    this.#mainInboxes.set(gateway, toMain)
    gateway.workers = Array.from({ length: WORKERS }, (_, index) => startWorker(index))
    process.onEnd(() => Object.assign(gateway, { group: undefined, main: undefined, workers: [] }))

    const heartbeat = (): void => {
      for (const feed of this.feeds) this.#sendStatus(gateway, feed)
      process.after(STATUS_MS, heartbeat)
    }
    heartbeat()
    await Promise.race([aborted(incarnation.signal), scope.failed])
    await scope.close()
  }

  /** Returns the dependencies through which a thread's view of the head reaches the replicas and the masters. */
  #membersOf(
    gateway: HarnessGateway,
    thread: SimThread,
    view: () => HeadTracker,
  ): Pick<HeadDeps, 'followNode' | 'nodes' | 'giveUp' | 'requestFeedEnd'> {
    return {
      followNode: 'auto',
      nodes: (feed = this.feeds[0]?.name) => {
        const { position = 0, head } = this.feeds.find(({ name }) => name === feed)?.head ?? {}
        const nodes = gateway.lacksNodes ? [] : this.nodes
        const read = { position, number: head?.number ?? 0 }
        return { feed, nodes, isComplete: true, read, nowMs: thread.clock.nowMs() }
      },
      giveUp() {},
      requestFeedEnd: (feed, nonce) => {
        const { head, isUnreachable, unapplied = 0 } = this.feeds.find(({ name }) => name === feed) as SimFeed
        if (isUnreachable) return
        const next = head.position + 1 + unapplied
        thread.after(1, () => view().take({ kind: 'feedEnd', nonce, next }, feed))
      },
    }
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

  /** Sends a replica's status to each thread of a gateway. */
  #sendStatus(gateway: HarnessGateway, feed: SimFeed): void {
    const { group, workers, isLagging, applied, lost } = gateway
    const { name } = feed
    const head = (isLagging ? applied.get(feed) : undefined) ?? feed.head
    if (!lost.has(feed)) applied.set(feed, head)

    const input: FeedInput = lost.has(feed)
      ? { kind: 'lost', id: name }
      : {
          kind: 'status',
          id: name,
          group: name,
          role: 'replica',
          holds: feed.holds,
          rollbacks: feed.rollbacks,
          applied: head.position + 1,
          head,
          routable: true,
        }
    this.#mainInboxes.get(gateway)?.(() => group?.take(input, name))
    for (const worker of workers) worker.receive(() => worker.head.take(input, name))
  }

  /**
   * Checks a new served head, and acts as a subscriber that is notified of it and immediately queries the
   * other gateways, and each worker of its own.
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
    for (const worker of gateway.workers) void this.request(gateway, worker)
  }
}
