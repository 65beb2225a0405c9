/**
 * Checker for `drover status`. An observer collects the members' reports over the simulated network, and its verdict is
 * compared with what callers got and with each member's `/ready`:
 * - it is not healthy while callers fail or a member is unready;
 * - it is not critical while callers are served;
 * - it is critical or unknown while no caller is served;
 * - it is healthy once the cluster has recovered;
 * - a master whose node is far behind has a condition that says so.
 */
import type { Verdict } from '#cluster/status/contract.ts'
import { statusFromReports } from '#cluster/status/model/view-model.ts'
import { collectReports } from '#cluster/status/reports/collect.ts'
import type { MemberAddress, MemberReport } from '#cluster/status/reports/member-report.ts'
import { createReportRequester, createReportServer } from '#cluster/status/reports/service.ts'
import { listenForServices } from '#cluster/net/listen.ts'
import { STATUS_VERSIONS } from '#cluster/net/versions.ts'
import { linkAddress, masterLinkAddress, SECRET } from '#sim/cluster/addresses.ts'
import { createTransport } from '#sim/net/transport.ts'
import type { Exchange } from '#sim/user/exchange.ts'
import type { Incarnation } from '#sim/world/incarnation.ts'
import type { SimProcess } from '#sim/world/process.ts'
import type { CheckerDeps } from './checker.ts'

/** The truth is what held throughout this time, which includes the collection. */
const WINDOW_MS = 10_000
/** A request that takes longer has failed, and one that takes half as long is not served well. */
const TIMEOUT_MS = 8_000
/** A head that lags the chain by more blocks is stale, and one that lags by `current` or fewer is not. */
const LAG_BLOCKS = { current: 2, stale: 10 }
/** In the simulation, each service has a port of its own. */
const STATUS_PORT = 8699

interface Request {
  readonly gateway: string
  readonly sentMs: number
  endedMs?: number
  outcome?: 'served' | 'late' | 'failed'
}

export class StatusChecker {
  /** The members that leave requests for their report unanswered. */
  readonly slow = new Set<string>()
  readonly #deps: CheckerDeps
  readonly #members: readonly (MemberAddress & { readonly process: SimProcess })[]
  readonly #listening = new WeakSet<Incarnation>()
  readonly #requests: Request[] = []
  /** When each member last passed `/ready`, and when it last failed it. */
  readonly #readyMs = new Map<string, number>()
  readonly #unreadyMs = new Map<string, number>()

  constructor(deps: CheckerDeps) {
    const { gateways, masters, replicas } = deps.cluster
    const member = (role: MemberAddress['role'], process: SimProcess, address: string) => ({
      name: process.name,
      role,
      process,
      address,
    })
    this.#deps = deps
    this.#members = [
      ...gateways.map((process) => member('gateway', process, `${process.name}:8660`)),
      ...masters.map(({ process }) => member('master', process, masterLinkAddress(process.name))),
      ...replicas.map(({ process }) => member('replica', process, linkAddress(process.name))),
    ]
  }

  /** Records a read at the head or a transaction, and returns the function that records its outcome. */
  onRequest(gateway: string): (exchange: Exchange) => void {
    const request: Request = { gateway, sentMs: this.#deps.world.scheduler.nowMs() }
    this.#requests.push(request)
    return ({ outcome, receivedMs }) => {
      const { number } = this.#deps.consensus.canonical().head
      const isAnswered = outcome.kind === 'responded' && outcome.items.every((item) => 'result' in item)
      const lag = isAnswered ? number - (outcome.head?.number ?? number) : Infinity
      const isLate = lag > LAG_BLOCKS.current || receivedMs - request.sentMs > TIMEOUT_MS / 2

      request.endedMs = receivedMs
      if (lag > LAG_BLOCKS.stale) request.outcome = 'failed'
      else request.outcome = isLate ? 'late' : 'served'
    }
  }

  onSample(): void {
    const { world, cluster } = this.#deps
    const nowMs = world.scheduler.nowMs()
    for (const [i, { process, ...identity }] of this.#members.entries()) {
      const { name } = identity
      const note = (isReady: boolean): void =>
        void (isReady ? this.#readyMs : this.#unreadyMs).set(name, nowMs)
      const incarnation = process.isUp() && !process.isPaused() ? process.incarnation() : undefined
      const gateway = cluster.runningGateway(i)
      const health = cluster.health.get(name)
      if (incarnation === undefined) note(false)
      else if (gateway === undefined) note(health?.isReady() === true)
      else void Promise.resolve(gateway.handle(READY)).then(({ status }) => note(status === 200))
      if (incarnation !== undefined && !this.#listening.has(incarnation))
        this.#serve(incarnation, () => ({
          ...identity,
          conditions: [],
          ...cluster.health.get(name)?.describe(),
          gateway: cluster.runningGateway(i)?.status(),
          peers: [],
          members: this.#members.map(({ process: _, ...member }) => ({ ...member, hasLeft: false })),
        }))
    }
  }

  /** Runs `drover status` in the observer's process, and judges its verdict. */
  async check(observer: Incarnation, phase: 'fault' | 'recovered'): Promise<void> {
    const { world } = this.#deps
    const request = createReportRequester(this.#dialDeps(observer))
    const portOf = (address: string): string => address.replace(/\d+$/, `${STATUS_PORT}`)
    const reports = await collectReports(
      { seeds: this.#members.map(({ address }) => address) },
      {
        clock: observer.clock,
        request: ({ address, via }, signal) =>
          request({ address: portOf(address), ...(via && { via: portOf(via) }) }, signal),
      },
    )
    const { verdict } = statusFromReports(reports, observer.clock.wallMs(), this.#members).status
    const text = `${verdict.level}: ${verdict.title}. ${verdict.effect}`
    world.trace.line('status', text)
    for (const { name, head = 0, feedHead = 0, conditions } of reports.reports)
      if (feedHead - head > LAG_BLOCKS.stale && !conditions.some((code) => code.startsWith('master/client-')))
        world.violate('status', `the node of ${name} is far behind, but no condition says so`)
    const truth =
      phase === 'recovered' && verdict.level !== 'ok' ? 'the cluster has recovered' : this.#refute(verdict)
    if (truth !== undefined) world.violate('status', `${truth}, but the verdict is ${text}`)
  }

  /** Returns the fact that contradicts the verdict, if there is one. */
  #refute({ level }: Verdict): string | undefined {
    const nowMs = this.#deps.world.scheduler.nowMs()
    const was = (times: Map<string, number>, name: string): boolean =>
      (times.get(name) ?? -Infinity) > nowMs - WINDOW_MS
    // A load balancer sends callers only to the gateways that are ready.
    const requests = this.#requests
      .filter(
        ({ gateway, sentMs, endedMs }) =>
          was(this.#readyMs, gateway) && (endedMs ?? sentMs + TIMEOUT_MS) > nowMs - WINDOW_MS,
      )
      .flatMap(({ gateway, sentMs, outcome = nowMs - sentMs > TIMEOUT_MS ? 'failed' : undefined }) =>
        outcome ? { gateway, outcome } : [],
      )
    const failed = requests.filter(({ outcome }) => outcome === 'failed').length
    const unready = this.#members.find(({ name }) => !was(this.#readyMs, name))
    const isServed =
      requests.every(({ outcome }) => outcome === 'served') &&
      requests.some(({ gateway }) => !was(this.#unreadyMs, gateway))
    if (level === 'ok' && unready !== undefined) return `${unready.name} is not ready`
    if (level === 'ok' && failed > 0) return `${failed} requests have failed`
    if (level === 'critical' && isServed) return 'callers are served'
    return level === 'warning' && failed === requests.length ? 'no caller is served' : undefined
  }

  #serve(incarnation: Incarnation, report: () => MemberReport): void {
    const { name, log } = incarnation
    const deps = this.#dialDeps(incarnation)
    const serve = createReportServer(report, deps)
    this.#listening.add(incarnation)
    void listenForServices(
      `${name}:${STATUS_PORT}`,
      {
        name,
        services: { status: { versions: STATUS_VERSIONS, secret: SECRET } },
        about: () => new Uint8Array(),
      },
      {
        ...deps,
        logger: log,
        take: (connection) => (this.slow.has(name) ? connection.onMessage(() => {}) : serve(connection)),
      },
    )
  }

  #dialDeps(incarnation: Incarnation) {
    const { clock, random } = incarnation
    return { clock, random, secret: SECRET, transport: createTransport(incarnation, this.#deps.network) }
  }
}

const READY = {
  method: 'GET',
  target: '/ready',
  headers: {},
  body: new Uint8Array(),
  remote: 'probe',
  signal: new AbortController().signal,
}
