/**
 * The primary of a gateway with `--processes` (docs/reference/gateway-processes.md). It serves no requests. It accepts connections for its
 * workers, supervises them, and holds what a gateway has only once: the limits of API keys, the order of changes to the
 * tracked transactions, the audit log and, without `--control`, the head record of the workers' gateway group.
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
import { Acceptor } from './acceptor.ts'
import { unlessClosed } from '#base/io/channel.ts'
import type { LiveSettings, PrimaryMethods, WorkerMethods } from './protocol.ts'
import { Supervisor, type Worker } from './supervisor.ts'
import { workerOptions } from '#service/options/roles/gateway-workers.ts'

/** How long `/status` and `/keys` wait for a busy worker, whose previous report is used instead. */
const GATHER_MS = 250
/** Sockets of the internal port that a worker has not confirmed yet. Further callers are told to try again. */
const PASSING_PEERS_MAX = 32
const SECRET_BYTES = 16
/** The size that OpenSSL requires. */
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
  readonly #port: ProcessPort
  readonly #passingPeers = new WeakMap<Worker, number>()
  readonly #members: MemberSources
  readonly #collectReports: ClusterAccess['collectReports']
  readonly #runtime: Runtime
  readonly #supervisor: Supervisor
  readonly #acceptor = new Acceptor(() => this.#supervisor.all())
  readonly #store = createMemoryStore()
  readonly #tracker: TransactionTracker
  readonly #slots: SlotAllocator
  readonly #groupSecret: string
  readonly #release = ownRelease()
  readonly #startMs: number
  readonly #subscribers = new Set<Worker>()
  /** For each worker, the functions that give up the filter calls which wait for it. */
  readonly #relayed = new Map<Worker, Set<() => void>>()
  readonly #gather = shareFreshRead(() => this.#askAll(GATHER_MS, (worker) => this.#requestReport(worker)))
  #values: GatewayValues & { readonly control?: string }
  #settings: LiveSettings = { members: { replica: [], master: [] } }
  #access: Access | undefined
  #limits: LimitAuthority | undefined
  #exitedRequests = 0
  #isDraining = false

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
        unresponsive: (worker) => {
          for (const giveUp of this.#relayed.get(worker) ?? []) giveUp()
          this.#acceptor.dispatch()
        },
        exited: (worker) => {
          this.#subscribers.delete(worker)
          this.#relayed.delete(worker)
          this.#limits?.workerExited(worker.index)
          this.#slots.workerExited(worker.index)
          this.#exitedRequests += worker.report?.status.requests ?? 0
          this.#acceptor.dispatch()
        },
      },
      runtime,
    )
  }

  async start(): Promise<Serving['urls']> {
    const runtime = this.#runtime
    const { clock, meter, scope } = runtime
    const { host, adminHost, processes } = this.#values
    const onKeys = (keys: NonNullable<LiveSettings['keys']>): void => this.#update({ keys })
    const access = await openAccess(this.#values, { metrics: createGatewayMetrics(meter), onKeys }, runtime)
    this.#access = access
    this.#limits = access.accounts && new LimitAuthority(processes, { accounts: access.accounts, clock })
    access.watchCertificate((loaded) =>
      this.#update({ certificate: { ...loaded, ticketKeys: runtime.random.bytes(TICKET_KEYS_BYTES) } }),
    )
    for (const role of ['replica', 'master'] as const)
      scope.defer(
        this.#members.directory.watch(role, (addresses) =>
          this.#update({
            members: { replica: [], master: [], ...this.#settings.members, [role]: addresses },
          }),
        ),
      )

    scope.defer(() => this.#acceptor.close(clock))
    const port = await this.#acceptor.listen('gateway', host, this.#values.port)
    let { adminPort } = this.#values
    if (adminPort !== undefined)
      adminPort = await this.#acceptor.listen('gateway-admin', adminHost, adminPort)
    // A replacement gets the secret that the gateway started with, even if its file has changed.
    this.#values = { ...this.#values, port, adminPort, secret: runtime.secret, secretPath: undefined }
    this.#port.divert((arrival) => this.#passPeer(arrival))
    await this.#supervisor.start(processes)
    await this.#gather()
    return {
      http: urlOf({ host, port }, this.#settings.certificate === undefined ? 'http' : 'https'),
      ...(adminPort !== undefined && { admin: urlOf({ host: adminHost, port: adminPort }) }),
    }
  }

  status(): GatewayStatus | undefined {
    const reports = this.#responsive().flatMap(({ report }) => report ?? [])
    const best = reports.find(({ isReady }) => isReady) ?? reports[0]
    return best && withTotals(best.status, this.#totals())
  }

  nodeConsumers(): NodeConsumer[] {
    return mergeConsumers(this.#responsive().flatMap(({ report }) => report?.consumers ?? []))
  }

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

  async answerWaiting(): Promise<void> {
    await this.#askAll(GATHER_MS, ({ channel }) => unlessClosed(channel.request('answerWaiting', undefined)))
  }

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
      propose: (choices) => {
        if (choices.chain === undefined || this.#settings.chain === undefined) this.#update(choices)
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
        if (this.#limits !== undefined) await this.#gather() // the usage of keys comes with the reports
        return this.#runtime.meter.render()
      },
      clusterReports: () => this.#gather().then(this.#collectReports),
      totals: () => this.#gather().then(() => this.#totals()),
      usage: () => this.#gather().then(() => this.#access?.usage() ?? {}),
    }
  }

  /** Passes a socket of the internal port to the worker that its preamble names, counted from 1. */
  #passPeer({ socket, head, thread }: Arrival): boolean {
    const worker = this.#supervisor.at(thread - 1)
    if (worker === undefined || !this.#subscribers.has(worker)) return false
    const passing = (): number => this.#passingPeers.get(worker) ?? 0
    if (passing() >= PASSING_PEERS_MAX) return false
    this.#passingPeers.set(worker, passing() + 1)
    handleOf(socket).readStop() // a paused socket would still read ahead
    void unlessClosed(worker.channel.request('acceptPeer', head, socket)).then(() => {
      this.#passingPeers.set(worker, passing() - 1)
      socket.destroy()
    })
    return true
  }

  #update(settings: LiveSettings): void {
    this.#settings = { ...this.#settings, ...settings }
    for (const { channel } of this.#subscribers) channel.notify('update', settings)
  }

  async #requestReport(worker: Worker): Promise<void> {
    const checkConfirmed = this.#acceptor.expectConfirmation(worker)
    const known = {
      totals: this.#totals(),
      slots: this.#slots.grant(worker.index),
    }
    const report = await unlessClosed(worker.channel.request('report', known))
    if (report === undefined) return
    if (worker.report === undefined) this.#welcome(worker)
    Object.assign(worker, { report, missedBeats: 0, connections: report.connections })
    // Without a control store, the workers' group has no member but this gateway.
    const peers = report.peers.filter(({ role }) => role !== 'gateway' || this.#values.control !== undefined)
    this.#runtime.peers.include(`worker ${worker.index}`, peers)
    this.#slots.report(worker.index, report.slots)
    for (const spending of report.spending) this.#limits?.report(worker.index, spending)
    this.#access?.accounts?.addUsage(report.usage)
    checkConfirmed()
    this.#acceptor.dispatch()
  }

  #welcome({ channel, exited }: Worker): void {
    if (this.#isDraining) channel.notify('failReadiness', undefined)
    const collected = this.#runtime.meter.connectProcess(
      () =>
        void unlessClosed(channel.request('metrics', undefined)).then((one) => one && collected.receive(one)),
    )
    void exited.then(() => collected.remove())
  }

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
    const late = Promise.withResolvers<void>()
    const timer = this.#runtime.clock.after(timeoutMs, late.resolve)
    await Promise.race([Promise.all(this.#responsive().map(ask)), late.promise])
    timer.cancel()
  }
}
