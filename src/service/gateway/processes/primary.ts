/**
 * The *primary*, the main process of a gateway with `--processes` (docs/reference/gateway-processes.md). It
 * serves no requests. It accepts connections for its *workers*, the child processes that serve them, and
 * supervises those workers.
 *
 * It also holds what a gateway has only once: the limits of API keys, the audit log, and the order of changes
 * to the *tracked transactions*, which are those that callers have sent through this gateway. The workers are
 * members of a gateway group. Without `--control`, the primary takes the place of the control store, and
 * holds the record of that group's coordinator and voters.
 */
import { type Access, openAccess } from '#service/gateway/access.ts'
import type { GatewayValues } from '#service/options/roles/gateway.ts'
import type { ClusterAccess, MemberSources, Serving } from '#service/gateway/serving.ts'
import type { ProcessPort } from '#service/runtime/ports/port.ts'
import { ownRelease } from '#service/runtime/release.ts'
import type { Runtime } from '#service/runtime/runtime.ts'
import { mergeConsumers, type NodeConsumer } from '#cluster/link/node-consumers.ts'
import { LimitAuthority } from '#gateway/auth/shared-limits.ts'
import type { FilterReply } from '#gateway/filters/shared-filters.ts'
import { createMemoryStore } from '#gateway/group/memory-store.ts'
import { createGatewayMetrics } from '#gateway/metrics.ts'
import { SlotAllocator } from '#gateway/routing/shared-slots.ts'
import type { UsageCounts } from '#gateway/routing/usage-sampler.ts'
import type { GatewayStatus } from '#gateway/status/status.ts'
import { sumStatuses, type Totals, withTotals } from '#gateway/status/totals.ts'
import { TransactionTracker } from '#gateway/transactions/tracker.ts'
import type { HttpListener } from '#base/io/net/http.ts'
import { type Arrival, handleOf } from '#base/io/node/net/preamble.ts'
import { assert } from '#base/lib/assert.ts'
import { toHex } from '#base/lib/bytes.ts'
import { urlOf } from '#base/lib/url-format.ts'
import { shareFreshRead } from '#base/lib/fresh-read.ts'
import { externalAddressOf } from '#service/runtime/ports/own-name.ts'
import { Acceptor } from './acceptor.ts'
import { unlessClosed } from '#base/io/channel.ts'
import type { LiveSettings, PrimaryMethods, WorkerMethods } from './protocol.ts'
import { Supervisor, type Worker } from './supervisor.ts'
import { workerOptions } from '#service/options/roles/gateway-workers.ts'

/** How long `/status` and `/keys` wait for a busy worker before they use its previous report. */
const GATHER_MS = 250
/**
 * The most sockets of the internal port, at which other gateways connect, that the primary may have passed to
 * one worker without getting its confirmation. Further peers are rejected, and retry.
 */
const PASSING_PEERS_MAX = 32
/** Size of the secret with which the workers authenticate each other if there is no control store. */
const SECRET_BYTES = 16
/** Size of the TLS session ticket keys that all workers share, as OpenSSL requires it. */
const TICKET_KEYS_BYTES = 48

/**
 * Opens the ports, and resolves once all workers serve them.
 *
 * @throws Fault options/*, disk/failed, net/port-in-use, net/listen-failed
 */
export async function startPrimary(
  values: GatewayValues,
  cluster: ClusterAccess,
  runtime: Runtime,
): Promise<Serving> {
  const primary = new Primary(values, cluster, runtime)
  const urls = await primary.start()
  return {
    urls,
    listeners: [{ close: (grace) => primary.closeListeners(grace) }],
    status: () => primary.status(),
    nodeConsumers: () => primary.nodeConsumers(),
    takeUsageSamples: () => primary.takeUsageSamples(),
    failReadiness: () => primary.failReadiness(),
    answerWaiting: () => primary.answerWaiting(),
  }
}

class Primary {
  readonly #runtime: Runtime
  readonly #port: ProcessPort
  readonly #members: MemberSources
  readonly #collectReports: ClusterAccess['collectReports']
  readonly #release = ownRelease()
  readonly #startMs: number
  #values: GatewayValues & { readonly control?: string }
  #isDraining = false

  readonly #supervisor: Supervisor
  /** Accepts callers' connections, and queues them until `dispatch` finds a worker that can take them. */
  readonly #acceptor = new Acceptor(() => this.#supervisor.all())
  /** The workers that receive updates of the settings and of the tracked transactions. */
  readonly #subscribers = new Set<Worker>()
  /** For each worker, the number of sockets of the internal port that it has not confirmed yet. */
  readonly #passingPeers = new WeakMap<Worker, number>()
  /**
   * For each worker, the functions that abandon the filter calls which await its reply. Each polling filter
   * is owned by one worker, and the primary relays the other workers' calls for it there.
   */
  readonly #relayed = new Map<Worker, Set<() => void>>()
  /** Requests a new report from every responsive worker. Concurrent callers share one round of requests. */
  readonly #gather = shareFreshRead(() => this.#askAll(GATHER_MS, (worker) => this.#requestReport(worker)))

  /** Takes the place of the control store for the workers' gateway group, if there is no `--control`. */
  readonly #store = createMemoryStore()
  readonly #groupSecret: string
  readonly #tracker: TransactionTracker
  /** Divides the gateway's limit on requests in flight among the workers. */
  readonly #slots: SlotAllocator
  #settings: LiveSettings = { members: { replica: [], master: [] } }
  #access: Access | undefined
  /** Enforces the limits of API keys for all workers. Undefined without `--keys`. */
  #limits: LimitAuthority | undefined
  /** The requests that workers served before they exited, which still count towards the gateway's total. */
  #exitedRequests = 0

  constructor(values: GatewayValues, { members, port, collectReports }: ClusterAccess, runtime: Runtime) {
    this.#collectReports = collectReports
    this.#port = port
    this.#values = values
    this.#members = members
    this.#runtime = runtime

    this.#tracker = new TransactionTracker(runtime.clock)
    this.#slots = new SlotAllocator(values)
    this.#groupSecret = toHex(runtime.random.bytes(SECRET_BYTES))
    this.#startMs = runtime.clock.nowMs()

    this.#supervisor = new Supervisor(
      {
        spawned: (worker) => worker.channel.serve(this.#methodsFor(worker)),
        heartbeat: (worker) => void this.#requestReport(worker),
        unresponsive: (worker) => this.#onUnresponsive(worker),
        exited: (worker) => this.#onExited(worker),
      },
      runtime,
    )
  }

  /** Loads the settings, opens the ports and starts the workers. Returns the URLs of the ports. */
  async start(): Promise<Serving['urls']> {
    const runtime = this.#runtime
    const { clock, meter, scope } = runtime
    const { host, adminHost, processes } = this.#values

    // Follow the API keys, the certificate and the members, and send each change to the workers.
    const onKeys = (keys: NonNullable<LiveSettings['keys']>): void => this.#update({ keys })
    const access = await openAccess(this.#values, { metrics: createGatewayMetrics(meter), onKeys }, runtime)
    this.#access = access
    this.#limits = access.accounts && new LimitAuthority(processes, { accounts: access.accounts, clock })
    access.watchCertificate((loaded) =>
      this.#update({ certificate: { ...loaded, ticketKeys: runtime.random.bytes(TICKET_KEYS_BYTES) } }),
    )
    this.#followMembers()

    scope.defer(() => this.#acceptor.close(clock))
    const port = await this.#listen('gateway', host, this.#values.port)
    let { adminPort } = this.#values
    if (adminPort !== undefined) adminPort = await this.#listen('gateway-admin', adminHost, adminPort)

    // Give the workers the bound ports, and the cluster secret itself instead of its path. A worker that is started
    // later then has the same secret as the others, even if the file has changed.
    this.#values = { ...this.#values, port, adminPort, secret: runtime.secret, secretPath: undefined }
    this.#port.divert((arrival) => this.#passPeer(arrival))
    await this.#supervisor.start(processes)
    await this.#gather()

    const http = urlOf({ host, port }, this.#settings.certificate === undefined ? 'http' : 'https')
    if (adminPort === undefined) return { http }
    return { http, admin: urlOf({ host: adminHost, port: adminPort }) }
  }

  /** Accepts the connections to one port, and returns its number. */
  async #listen(kind: 'gateway' | 'gateway-admin', host: string, wanted: number): Promise<number> {
    const port = await this.#acceptor.listen(kind, host, wanted)
    const external = await externalAddressOf(host, this.#values)
    if (external !== undefined) await this.#acceptor.listen(kind, external, port)
    return port
  }

  /** Returns the status of one worker, preferably a ready one, with the totals of all. Undefined until one has reported. */
  status(): GatewayStatus | undefined {
    const reports = this.#responsive().flatMap(({ report }) => report ?? [])
    const best = reports.find(({ isReady }) => isReady) ?? reports[0]
    return best && withTotals(best.status, this.#totals())
  }

  /** Lists the contracts, functions and API keys whose calls have needed a node, over all responsive workers. */
  nodeConsumers(): NodeConsumer[] {
    return mergeConsumers(this.#responsive().flatMap(({ report }) => report?.consumers ?? []))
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

  failReadiness(): void {
    this.#isDraining = true
    for (const { channel } of this.#started()) channel.notify('failReadiness', undefined)
  }

  async closeListeners(grace: Parameters<HttpListener['close']>[0]): Promise<void> {
    await this.#acceptor.close(this.#runtime.clock)
    await this.#askAll(grace.graceMs, ({ channel }) => unlessClosed(channel.request('closeListeners', grace)))
  }

  /** Makes the workers answer the requests that still wait, before they exit. */
  async answerWaiting(): Promise<void> {
    await this.#askAll(GATHER_MS, ({ channel }) => unlessClosed(channel.request('answerWaiting', undefined)))
  }

  /** Sends the addresses of the replicas and masters to the workers whenever they change. */
  #followMembers(): void {
    for (const role of ['replica', 'master'] as const) {
      const stopWatching = this.#members.directory.watch(role, (addresses) =>
        this.#update({ members: { replica: [], master: [], ...this.#settings.members, [role]: addresses } }),
      )
      this.#runtime.scope.defer(stopWatching)
    }
  }

  #onUnresponsive(worker: Worker): void {
    for (const giveUp of this.#relayed.get(worker) ?? []) giveUp()
    this.#acceptor.dispatch()
  }

  #onExited(worker: Worker): void {
    this.#subscribers.delete(worker)
    this.#relayed.delete(worker)
    this.#limits?.workerExited(worker.index)
    this.#slots.workerExited(worker.index)
    this.#exitedRequests += worker.report?.status.requests ?? 0
    this.#acceptor.dispatch()
  }

  /**
   * Returns the handlers for one worker's calls (see `PrimaryMethods`). The supervisor serves `started` and
   * `failed`.
   */
  #methodsFor(worker: Worker): Omit<PrimaryMethods, 'started' | 'failed'> {
    const { index, channel } = worker
    return {
      setup: () => ({
        index,
        values: workerOptions(this.#values, index),
        release: this.#release,
        groupSecret: this.#groupSecret,
        usesGossip: this.#members.usesGossip,
        port: { address: this.#port.address, localAddress: this.#port.localAddress },
      }),
      subscribe: () => {
        this.#subscribers.add(worker)
        channel.notify('update', this.#settings)
        channel.notify('track', this.#tracker.dump())
      },
      retire: () => {
        if (this.#isDraining) return false
        worker.phase = 'draining'
        return true
      },

      // Keep the first chain that any worker proposes, so that all of them serve the same one.
      propose: (choices) => {
        const isChainTaken = choices.chain !== undefined && this.#settings.chain !== undefined
        if (!isChainTaken) this.#update(choices)
      },
      listGroup: (prefix) => this.#store.list(prefix),
      writeGroup: (write) => this.#store.write(...write),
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
      relay: ({ to, message }) => this.#relay(this.#supervisor.at(to), { from: index, message }),
      audit: (lines) => lines.forEach((line) => this.#access?.appendAudit?.(line)),

      metrics: async () => {
        // The usage of API keys arrives with the workers' reports, so refresh those first.
        if (this.#limits !== undefined) await this.#gather()
        return this.#runtime.meter.render()
      },
      clusterReports: () => this.#gather().then(this.#collectReports),
      totals: () => this.#gather().then(() => this.#totals()),
      usage: () => this.#gather().then(() => this.#access?.usage() ?? {}),
    }
  }

  /**
   * Passes a socket of the internal port to the worker that the peer asks for. The connection's first bytes
   * name that worker in `thread`, counted from 1. Returns false if no such worker is running, or if too many
   * sockets already wait for it.
   */
  #passPeer({ socket, head, thread }: Arrival): boolean {
    const worker = this.#supervisor.at(thread - 1)
    if (worker === undefined || !this.#subscribers.has(worker)) return false

    const passing = (): number => this.#passingPeers.get(worker) ?? 0
    if (passing() >= PASSING_PEERS_MAX) return false
    this.#passingPeers.set(worker, passing() + 1)

    handleOf(socket).readStop() // a socket that is only paused would still read ahead, and take the worker's bytes
    void unlessClosed(worker.channel.request('acceptPeer', head, socket)).then(() => {
      this.#passingPeers.set(worker, passing() - 1)
      socket.destroy()
    })
    return true
  }

  /** Merges changed settings into the current ones, and sends the change to the workers. */
  #update(settings: LiveSettings): void {
    this.#settings = { ...this.#settings, ...settings }
    for (const { channel } of this.#subscribers) channel.notify('update', settings)
  }

  /**
   * Requests a worker's report, and records it. The request carries the traffic totals of all workers, and
   * the worker's slots: how many requests it may have in flight, out of the gateway's limit.
   */
  async #requestReport(worker: Worker): Promise<void> {
    // Messages to a worker are ordered. So once it has replied, `checkConfirmed` closes as lost any
    // connection that was passed to it earlier and is still unconfirmed.
    const checkConfirmed = this.#acceptor.expectConfirmation(worker)
    const known = {
      totals: this.#totals(),
      slots: this.#slots.grant(worker.index),
    }
    const report = await unlessClosed(worker.channel.request('report', known))
    if (report === undefined) return

    if (worker.report === undefined) this.#onFirstReport(worker)
    worker.report = report
    worker.missedBeats = 0
    worker.connections = report.connections

    // Without a control store, the only peers that are gateways are this gateway's own workers, so leave them out.
    const peers = report.peers.filter(({ role }) => role !== 'gateway' || this.#values.control !== undefined)
    this.#runtime.peers.include(`worker ${worker.index}`, peers)

    this.#slots.report(worker.index, report.slots)
    for (const spending of report.spending) this.#limits?.report(worker.index, spending)
    this.#access?.accounts?.addUsage(report.usage)

    checkConfirmed()
    this.#acceptor.dispatch()
  }

  /** Includes a new worker's metrics in the gateway's, and makes its `/ready` fail if the gateway is already draining. */
  #onFirstReport({ channel, exited }: Worker): void {
    if (this.#isDraining) channel.notify('failReadiness', undefined)

    const collected = this.#runtime.meter.connectProcess(() => {
      void unlessClosed(channel.request('metrics', undefined)).then((snapshot) => {
        if (snapshot !== undefined) collected.receive(snapshot)
      })
    })
    void exited.then(() => collected.remove())
  }

  /** Relays a filter call to another worker. Returns undefined if that worker has exited or stops responding. */
  async #relay(
    to: Worker | undefined,
    call: Parameters<WorkerMethods['filter']>[0],
  ): Promise<FilterReply | undefined> {
    if (to === undefined || !to.isResponsive) return undefined

    const { promise: givenUp, resolve } = Promise.withResolvers<undefined>()
    const giveUp = (): void => resolve(undefined)
    const waiting = this.#relayed.get(to) ?? new Set()
    this.#relayed.set(to, waiting.add(giveUp))

    try {
      return await Promise.race([unlessClosed(to.channel.request('filter', call)), givenUp])
    } finally {
      waiting.delete(giveUp)
    }
  }

  #totals(): Totals {
    const all = this.#supervisor.all()
    return sumStatuses(
      all.flatMap(({ report }) => report?.status ?? []),
      {
        id: this.#values.id,
        upSeconds: Math.floor((this.#runtime.clock.nowMs() - this.#startMs) / 1_000),
        requests: this.#exitedRequests,
        workers: all.map((worker) => worker.summary()),
      },
    )
  }

  #started(): Worker[] {
    return this.#supervisor.all().filter(({ phase }) => phase !== 'starting')
  }

  #responsive(): Worker[] {
    return this.#supervisor.all().filter(({ isResponsive }) => isResponsive)
  }

  /** Resolves when every responsive worker has replied, or after the timeout. */
  async #askAll(timeoutMs: number, ask: (worker: Worker) => Promise<unknown>): Promise<void> {
    const timeout = Promise.withResolvers<void>()
    const timer = this.#runtime.clock.after(timeoutMs, timeout.resolve)
    await Promise.race([Promise.all(this.#responsive().map(ask)), timeout.promise])
    timer.cancel()
  }
}
