/**
 * The main thread of a gateway (docs/reference/gateway-processes.md). It serves no requests: it accepts connections
 * for its *workers*, one in each RPC thread (`rpc-role.ts`).
 *
 * It holds what a gateway has only once: the head with its lease, the limits of API keys, the audit log, and the order
 * of changes to the *tracked transactions*, which are those that callers have sent through this gateway. It must never
 * block, because every head switch of the gateway group waits for it.
 */
import { unlessClosed } from '#base/io/channel.ts'
import type { HttpListener } from '#base/io/net/http.ts'
import { waitForTick } from '#base/io/ticks.ts'
import { assert } from '#base/lib/assert.ts'
import { shareFreshRead } from '#base/lib/fresh-read.ts'
import { urlOf } from '#base/lib/url-format.ts'
import type { Directory } from '#cluster/link/directory.ts'
import { mergeConsumers, type NodeConsumer } from '#cluster/link/node-consumers.ts'
import { LimitAuthority } from '#gateway/auth/shared-limits.ts'
import type { FilterReply } from '#gateway/filters/shared-filters.ts'
import type { GatewayMain } from '#gateway/main.ts'
import { createGatewayMetrics } from '#gateway/metrics.ts'
import { SlotAllocator } from '#gateway/routing/shared-slots.ts'
import type { UsageCounts } from '#gateway/routing/usage-sampler.ts'
import type { GatewayStatus } from '#gateway/status/status.ts'
import { sumStatuses, type Totals, withTotals } from '#gateway/status/totals.ts'
import { TransactionTracker } from '#gateway/transactions/tracker.ts'
import type { GatewayValues } from '#service/options/roles/gateway.ts'
import type { Runtime } from '#service/runtime/runtime.ts'
import { type RolePart, startParts } from '#service/serving/role.ts'
import type { RoleThreads } from '#service/serving/rpc-threads.ts'
import { SharedPorts } from '#service/serving/shared-ports.ts'
import { type Access, openAccess } from './access.ts'
import type { LiveSettings, MainMethods, WorkerMethods, WorkerSetup } from './protocol.ts'
import { askAll, Worker } from './worker-record.ts'

/** How long `/status` and `/keys` wait for a busy worker before they use its previous report. */
const GATHER_MS = 250
/** The interval between a worker's reports. Several workers need them more often, to share their limits. */
const HEARTBEAT_MS = { one: 1_000, several: 250 }
/** Size of the TLS session ticket keys that all workers share, as OpenSSL requires it. */
const TICKET_KEYS_BYTES = 48

export interface MainThreadDeps {
  readonly threads: RoleThreads
  readonly head: GatewayMain
  /** The current addresses of the replicas and masters, and whether gossip supplies them. */
  readonly directory: Directory
  readonly usesGossip: boolean
  /** Returns the reports of all members as JSON, for `/status/cluster`. */
  readonly collectReports: () => Promise<string>
  /** Returns why the replica in this process is down, if there is one and it is. */
  readonly replicaError: () => string | undefined
}

export class MainThread {
  readonly #deps: MainThreadDeps
  readonly #runtime: Runtime
  readonly #startMs: number
  #values: GatewayValues
  #isDraining = false

  readonly #ports: SharedPorts
  /** The workers by index. One is missing while its thread is replaced. */
  readonly #workers = new Map<number, Worker>()
  /** The workers that receive updates of the settings and of the tracked transactions. */
  readonly #subscribers = new Set<Worker>()
  /** Requests a new report from every responsive worker. Concurrent callers share one round of requests. */
  readonly #gather = shareFreshRead(() => this.#askAll(GATHER_MS, (worker) => this.#requestReport(worker)))

  readonly #tracker: TransactionTracker
  /** Divides the gateway's limit on requests in flight among the workers. */
  readonly #slots: SlotAllocator
  #settings: LiveSettings = { members: { replica: [], master: [] } }
  #access: Access | undefined
  /** Enforces the limits of API keys for all workers. Undefined without `--keys`. */
  #limits: LimitAuthority | undefined
  /** The requests that workers served before they exited, which still count towards the gateway's total. */
  #exitedRequests = 0

  constructor(values: GatewayValues, deps: MainThreadDeps, runtime: Runtime) {
    this.#values = values
    this.#deps = deps
    this.#runtime = runtime

    this.#ports = new SharedPorts(runtime.clock)
    this.#tracker = new TransactionTracker(runtime.clock)
    this.#slots = new SlotAllocator({ ...values, workers: deps.threads.count })
    this.#startMs = runtime.clock.nowMs()
  }

  /**
   * Loads the settings, opens the ports and starts the workers. Resolves with the URLs of the ports once all workers
   * serve them.
   *
   * @throws Fault options/*, disk/failed, net/port-in-use, net/listen-failed
   */
  async start(): Promise<Readonly<Record<string, string>>> {
    const runtime = this.#runtime
    const { clock, meter, scope } = runtime
    const { threads } = this.#deps
    const values = this.#values
    const { host, adminHost } = values

    // Follow the API keys, the certificate and the members, and send each change to the workers.
    const onKeys = (keys: NonNullable<LiveSettings['keys']>): void => this.#update({ keys })
    const access = await openAccess(values, { metrics: createGatewayMetrics(meter), onKeys }, runtime)
    this.#access = access
    this.#limits = access.accounts && new LimitAuthority(threads.count, { accounts: access.accounts, clock })
    access.watchCertificate((loaded) =>
      this.#update({ certificate: { ...loaded, ticketKeys: runtime.random.bytes(TICKET_KEYS_BYTES) } }),
    )
    this.#followMembers()

    scope.defer(() => this.#ports.close())
    const port = await this.#ports.listen({ kind: 'gateway', host, port: values.port }, values)
    let { adminPort } = values
    if (adminPort !== undefined)
      adminPort = await this.#ports.listen(
        { kind: 'gateway-admin', host: adminHost, port: adminPort },
        values,
      )

    this.#values = { ...values, port, adminPort }
    await startParts<MainMethods, WorkerMethods>(threads, (part) => this.#addWorker(part), scope)
    await this.#gather()
    scope.spawn('collect the reports of the workers', (signal) => this.#sendHeartbeats(signal))

    const http = urlOf({ host, port }, this.#settings.certificate === undefined ? 'http' : 'https')
    if (adminPort === undefined) return { http }
    return { http, admin: urlOf({ host: adminHost, port: adminPort }) }
  }

  /** Returns the status of one worker, preferably a ready one, with the totals of all. Undefined until one has reported. */
  status(): GatewayStatus | undefined {
    const all = this.#all().filter(({ report }) => report !== undefined)
    const responsive = all.filter(({ isResponsive }) => isResponsive)
    const { report } = responsive.find((worker) => worker.report?.isReady) ?? responsive[0] ?? all[0] ?? {}
    return report && withTotals(report.status, this.#totals())
  }

  /** Lists the contracts, functions and API keys whose calls have needed a node, over all workers. */
  nodeConsumers(): NodeConsumer[] {
    return mergeConsumers(this.#all().flatMap(({ report }) => report?.consumers ?? []))
  }

  /**
   * Takes each worker's sampled counts of the methods and contracts that callers have requested, and returns
   * their sum.
   */
  async takeUsageSamples(): Promise<UsageCounts> {
    const all: UsageCounts = { methods: new Map(), contracts: new Map() }
    await this.#askAll(GATHER_MS, async ({ channel }) => {
      const own = await unlessClosed(channel.request('usageSamples', undefined))
      for (const topic of ['methods', 'contracts'] as const)
        for (const [name, count] of own?.[topic] ?? [])
          all[topic].set(name, (all[topic].get(name) ?? 0) + count)
    })
    return all
  }

  /** Makes `/ready` fail from now on. Resolves once `status` shows that. */
  failReadiness(): Promise<void> {
    this.#isDraining = true
    for (const { channel, hasStarted } of this.#all())
      if (hasStarted) channel.notify('failReadiness', undefined)
    return this.#gather()
  }

  async closeListeners(grace: Parameters<HttpListener['close']>[0]): Promise<void> {
    await this.#ports.close()
    await this.#askAll(grace.graceMs, ({ channel }) => unlessClosed(channel.request('closeListeners', grace)))
  }

  /** Makes the workers answer the requests that still wait, before they exit. */
  async answerWaiting(): Promise<void> {
    await this.#askAll(GATHER_MS, ({ channel }) => unlessClosed(channel.request('answerWaiting', undefined)))
  }

  /** Sends the addresses of the replicas and masters to the workers whenever they change. */
  #followMembers(): void {
    for (const role of ['replica', 'master'] as const) {
      const stopWatching = this.#deps.directory.watch(role, (addresses) =>
        this.#update({ members: { replica: [], master: [], ...this.#settings.members, [role]: addresses } }),
      )
      this.#runtime.scope.defer(stopWatching)
    }
  }

  /** Connects the worker of a new thread, and returns its setup. */
  #addWorker({ index, channel, started, closed }: RolePart<MainMethods, WorkerMethods>): WorkerSetup {
    const { threads, head, usesGossip } = this.#deps
    const { meter, secret } = this.#runtime
    const worker = new Worker(index, channel)
    const { connections } = worker
    this.#workers.set(index, worker)
    channel.serve(this.#methodsFor(worker, closed))

    void started.then(() => {
      worker.hasStarted = true
      if (this.#isDraining) channel.notify('failReadiness', undefined)
      this.#ports.add(
        { channel, connections, isReady: () => worker.isResponsive && worker.report?.isReady === true },
        closed,
      )
    })
    void closed.then(() => this.#removeWorker(worker))

    return {
      index,
      count: threads.count,
      values: this.#values,
      secret,
      usesGossip,
      connections,
      headMemory: head.memory,
      meterPort: meter.connectThread(),
    }
  }

  #removeWorker(worker: Worker): void {
    const { index } = worker
    if (this.#workers.get(index) === worker) this.#workers.delete(index)
    this.#subscribers.delete(worker)
    this.#limits?.workerExited(index)
    this.#slots.workerExited(index)
    this.#exitedRequests += worker.report?.status.requests ?? 0
  }

  /** Returns the handlers for one worker's calls, apart from `head`, which `attachHead` adds. */
  #methodsFor(worker: Worker, closed: Promise<void>): Omit<MainMethods, 'head'> {
    const { index, channel } = worker
    return {
      subscribe: () => {
        this.#subscribers.add(worker)
        channel.notify('update', this.#settings)
        channel.notify('track', this.#tracker.dump())
      },
      attachHead: () => {
        const detach = this.#deps.head.attach({
          post: (message) => channel.notify('head', message),
          onMessage: (head) => channel.serve({ head }),
        })
        void closed.then(detach)
      },

      proposePendingMaster: (pendingMaster) => this.#update({ pendingMaster }),
      claim: (claim) => {
        assert(this.#limits !== undefined, 'only a gateway with API keys has limits to share')
        return this.#limits.claim(index, claim)
      },
      spend: (spending) => this.#limits?.report(index, spending),
      track: (change) => {
        if (change === undefined) return
        this.#tracker.apply(change)
        for (const subscriber of this.#subscribers) subscriber.channel.notify('track', [change])
      },
      relay: ({ to, message }) => this.#relay(this.#workers.get(to), { from: index, message }),
      audit: (lines) => lines.forEach((line) => this.#access?.appendAudit?.(line)),

      metrics: async () => {
        // The usage of API keys arrives with the workers' reports, so refresh those first.
        if (this.#limits !== undefined) await this.#gather()
        return this.#runtime.meter.render()
      },
      clusterReports: () => this.#gather().then(this.#deps.collectReports),
      totals: () => this.#gather().then(() => this.#totals()),
      usage: () => this.#gather().then(() => this.#access?.usage() ?? {}),
    }
  }

  /** Merges changed settings into the current ones, and sends the change to the workers. */
  #update(settings: LiveSettings): void {
    this.#settings = { ...this.#settings, ...settings }
    for (const { channel } of this.#subscribers) channel.notify('update', settings)
  }

  /** Regularly requests a report from each worker that has replied to the previous request. */
  async #sendHeartbeats(signal: AbortSignal): Promise<void> {
    const intervalMs = this.#deps.threads.count === 1 ? HEARTBEAT_MS.one : HEARTBEAT_MS.several
    for (;;) {
      await waitForTick(this.#runtime.clock, intervalMs, signal)

      for (const worker of this.#all().filter(({ hasStarted }) => hasStarted)) {
        if (worker.silentMs === undefined) void this.#requestReport(worker)
        worker.silentMs = (worker.silentMs ?? -intervalMs) + intervalMs
        if (!worker.isResponsive) for (const giveUp of worker.relayed) giveUp()
      }
    }
  }

  /**
   * Requests a worker's report, and records it. The request carries the traffic totals of all workers, and
   * the worker's slots: how many requests it may have in flight, out of the gateway's limit.
   */
  async #requestReport(worker: Worker): Promise<void> {
    const known = { totals: this.#totals(), slots: this.#slots.grant(worker.index) }
    const report = await unlessClosed(worker.channel.request('report', known))
    if (report === undefined) return

    worker.report = report
    worker.silentMs = undefined
    this.#slots.report(worker.index, report.slots)
    for (const spending of report.spending) this.#limits?.report(worker.index, spending)
    this.#access?.accounts?.addUsage(report.usage)
  }

  /**
   * Relays a call for a polling filter to the worker that owns it. Returns undefined if that worker has exited or
   * stops responding.
   */
  async #relay(
    to: Worker | undefined,
    call: Parameters<WorkerMethods['filter']>[0],
  ): Promise<FilterReply | undefined> {
    if (to === undefined || !to.isResponsive) return undefined

    const { promise: givenUp, resolve } = Promise.withResolvers<undefined>()
    const giveUp = (): void => resolve(undefined)
    to.relayed.add(giveUp)

    try {
      return await Promise.race([unlessClosed(to.channel.request('filter', call)), givenUp])
    } finally {
      to.relayed.delete(giveUp)
    }
  }

  #totals(): Totals {
    const all = this.#all()
    return sumStatuses(
      all.flatMap(({ report }) => report?.status ?? []),
      {
        id: this.#values.id,
        upSeconds: Math.floor((this.#runtime.clock.nowMs() - this.#startMs) / 1_000),
        requests: this.#exitedRequests,
        workers: all.map((worker) => worker.summary()),
        replicaError: this.#deps.replicaError(),
      },
    )
  }

  #all(): Worker[] {
    return [...this.#workers.values()].sort((a, b) => a.index - b.index)
  }

  #askAll(timeoutMs: number, ask: (worker: Worker) => Promise<unknown>): Promise<void> {
    return askAll(this.#workers.values(), { timeoutMs, clock: this.#runtime.clock }, ask)
  }
}
