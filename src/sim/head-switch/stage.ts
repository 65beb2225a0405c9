/**
 * Test harness for a gateway group: three production group members on a simulated network and control store.
 * Each gateway receives status updates from one replica per feed, with its own lag. No blocks are executed,
 * so runs are cheap. Every response is checked against all earlier responses.
 */
import { readFront, type WantedFeed } from '#gateway/group/store.ts'
import { createConditions } from '#telemetry/conditions.ts'
import { openScope } from '#lib/scope.ts'
import { sameHead } from '#chain/block/decided-head.ts'
import type { FrontHead } from '#gateway/head/leases/messages.ts'
import { Front } from '#gateway/group/front.ts'
import type { FrontSettings } from '#gateway/group/options.ts'
import { createGatewayMetrics, GATEWAY_CONDITIONS } from '#gateway/metrics.ts'
import { aborted } from '#lib/abort.ts'
import { lifeIn } from '#sim/control/run-seed.ts'
import { createNetwork, type Network } from '#sim/net/network.ts'
import { createTransport } from '#sim/net/transport.ts'
import type { Life } from '#sim/world/life.ts'
import { uncounted } from '#sim/world/meter.ts'
import { SimProcess } from '#sim/world/process.ts'
import type { World } from '#sim/world/world.ts'
import { SimChain, type SimFeed } from './chain.ts'
import { SimStore } from './store.ts'

export const GRANT_MS = 200
const STATUS_MS = 250

export interface StageGateway {
  readonly process: SimProcess
  front: Front | undefined
  /** Settings that apply at the gateway's next start. */
  settings: Partial<FrontSettings>
  /** True while the gateway's replicas do not read their feeds. */
  isLagging: boolean
  /** Feeds whose replicas the gateway is not connected to. */
  readonly lost: Set<SimFeed>
  readonly applied: Map<SimFeed, SimFeed['head']>
}

export class Stage {
  readonly network: Network
  readonly store: SimStore
  readonly chain: SimChain
  readonly feeds: SimFeed[] = []
  readonly gateways: readonly StageGateway[]
  readonly counts = { answers: 0, refusals: 0, flips: 0, switches: 0 }
  /** The latest head that any gateway has served under a read lease. */
  shown: FrontHead | undefined
  readonly #world: World
  readonly #operator: Life

  constructor(world: World) {
    this.#world = world
    this.#operator = lifeIn(world, 'operator')
    this.network = createNetwork(world)
    this.store = new SimStore(world)
    this.chain = new SimChain(world.random.child('chain'))
    this.gateways = [1, 2, 3].map((n) => {
      const process = new SimProcess(`gateway${n}`, world, (life) =>
        this.#run(gateway, `127.0.0.1:${n}`, life),
      )
      const gateway: StageGateway = {
        process,
        front: undefined,
        settings: {},
        isLagging: false,
        lost: new Set(),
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

  block(): void {
    const { random, scheduler } = this.#world
    this.chain.grow()
    for (const feed of this.feeds)
      scheduler.after(random.unit() * 30, undefined, () => {
        if (feed.isStopped) return
        feed.head = this.chain.headAt(feed.head.position + random.between(1, 3))
        for (const gateway of this.gateways)
          gateway.process.life()?.after(random.unit() * 20, () => this.#tell(gateway, feed))
      })
  }

  /** Sends a request now. A paused gateway handles it after resuming, and a dead one never responds. */
  ask({ process, front }: StageGateway): Promise<FrontHead | undefined> {
    const { promise, resolve } = Promise.withResolvers<FrontHead | undefined>()
    const [life, before] = [process.life(), this.shown]
    const take = (head: FrontHead | undefined): void => {
      this.counts[head === undefined ? 'refusals' : 'answers']++
      if (head && before && !('isOwn' in head) && head.position < before.position)
        this.#world.violate(
          'P3',
          `${process.name} serves position ${head.position}, after position ${before.position} was served`,
        )
      resolve(head)
    }
    life?.after(0, () => {
      const arrivedMs = life.clock.nowMs()
      const bind = () => front?.bind(arrivedMs, 0) as FrontHead | undefined
      void front?.wait(bind, arrivedMs + GRANT_MS / 2, life.signal).then(take)
    })
    return promise
  }

  coordinator(): StageGateway | undefined {
    return this.gateways.find(({ front }) => front?.hasAuthority())
  }

  /** Checks that at most one coordinator has authority. Call it after each turn. */
  look(): void {
    if (this.gateways.filter(({ front }) => front?.hasAuthority()).length > 1)
      this.#world.violate('P3', 'two coordinators have authority')
  }

  stored(): ReturnType<typeof readFront> {
    return readFront(this.store.client(this.#operator), 'main')
  }

  async order(wanted: WantedFeed): Promise<void> {
    await (await this.stored()).writeOrder({ ...wanted, lease: '1' })
  }

  async #run(gateway: StageGateway, groupListen: string, life: Life): Promise<void> {
    const scope = openScope(life.name)
    const metrics = createGatewayMetrics(uncounted)
    const times = { leaseDurationMs: GRANT_MS, failoverMs: GRANT_MS }
    const front: Front = new Front(
      {
        id: life.name,
        group: 'main',
        groupListen,
        consistency: 'strict',
        failoverMode: 'safe',
        secret: undefined,
        ...times,
        ...gateway.settings,
      },
      {
        ...{ clock: life.clock, random: life.random, log: life.log, metrics },
        conditions: createConditions(GATEWAY_CONDITIONS, { log: life.log, gauge: metrics.condition }),
        transport: createTransport(life, this.network),
        control: this.store.client(life),
        giveUp() {},
        moved: (head) => this.#moved(gateway, head as FrontHead),
        hashAt: (_, at, number) =>
          life.clock.sleep(life.random.unit() * 10).then(() => this.chain.hashAt(at, number)),
        askFeedEnd: (feed, nonce) => {
          const { head } = this.feeds.find(({ name }) => name === feed) as SimFeed
          life.after(1, () => front.take({ kind: 'feedEnd', nonce, next: head.position + 1 }, feed))
        },
      },
      scope,
    )
    gateway.front = front
    life.onEnd(() => (gateway.front = undefined))
    const beat = (): void => {
      for (const feed of this.feeds) this.#tell(gateway, feed)
      life.after(STATUS_MS, beat)
    }
    beat()
    await Promise.race([aborted(life.signal), scope.failed])
    await scope.close()
  }

  #tell({ front, isLagging, applied, lost }: StageGateway, feed: SimFeed): void {
    if (lost.has(feed)) return front?.take({ kind: 'lost', id: feed.name }, feed.name)
    const head = (isLagging ? applied.get(feed) : undefined) ?? feed.head
    applied.set(feed, head)
    const { name } = feed
    front?.take(
      {
        kind: 'status',
        id: name,
        group: name,
        role: 'replica',
        holds: feed.holds,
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
  #moved(gateway: StageGateway, head: FrontHead): void {
    const { trace, violate } = this.#world
    const before = this.shown ?? head
    trace.line(gateway.process.name, `serves block ${head.head.number} of ${head.feed} at ${head.position}`)
    if ('isOwn' in head || head.position < before.position) return
    this.shown = head
    if (sameHead(head, before)) return
    this.counts[head.feed === before.feed ? 'headSwitches' : 'switches']++
    if (head.position === before.position) violate('P3', `two different heads have position ${head.position}`)
    if (head.head.number < before.head.number)
      violate('P3', `block ${head.head.number} follows block ${before.head.number}`)
    if (this.chain.hashAt(head, before.finalized.number) !== before.finalized.hash)
      violate('P3', `finalized block ${before.finalized.number} is no longer on the served chain`)
    for (const other of this.gateways) if (other !== gateway) void this.ask(other)
  }
}
