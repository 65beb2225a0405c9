/**
 * Judges what callers and the operator saw during one fault and the recovery from it. The history checker covers steps
 * back and wrong answers; these checks cover availability, readiness, subscriptions, transactions and `drover status`.
 * All times are `performance.now()` of the test.
 */
import type { ClusterStatus } from '#cluster/status/contract.ts'
import { type Cut, describeEnd, type End } from './cuts.ts'

export interface Read {
  readonly gateway: string
  readonly sentMs: number
  /** Absent while the read is in flight. */
  readonly doneMs?: number
  readonly error?: string | undefined
  readonly isOverWebSocket?: boolean
  /** The outcome of a successful read that no cache could answer. */
  readonly uncached?: { readonly isRight: boolean; readonly headBuiltMs: number | undefined }
}

/** A request for `/ready`. */
export interface Probe {
  readonly gateway: string
  readonly sentMs: number
  readonly doneMs: number
  readonly isReady: boolean
}

export interface Notification {
  readonly gateway: string
  readonly connection: number
  readonly atMs: number
  readonly number: number
  readonly hash: string
  readonly parentHash: string
  /** Undefined if the chain has no such block. */
  readonly builtMs: number | undefined
  /** A node imported the parent without making it its head, so no notification of it is due. */
  readonly mayLackParent?: boolean
}

export interface Transaction {
  readonly gateway: string
  readonly sentMs: number
  outcome: 'pending' | 'refused' | 'included' | 'lost'
  /** Why it was refused. */
  error?: string | undefined
}

export interface StatusRun {
  readonly host: string
  readonly sentMs: number
  readonly doneMs: number
  /** The error message, if the command printed no status. */
  readonly status: Pick<ClusterStatus, 'verdict' | 'unreachable' | 'lostHosts'> | string
}

/** What a fault does, and what it may cost. */
export interface Expectation {
  readonly cuts?: readonly Cut[]
  /** The cuts are made and healed in turns, each for this long. */
  readonly flapMs?: number
  /** The gateways that may fail reads. */
  readonly mayFail?: readonly string[]
  /** From this long after the fault began, every gateway may. */
  readonly allMayFailAfterMs?: number
  /** The head may stall until the healing. */
  readonly mayStall?: boolean
  /** Hosts that the status may name, apart from the cuts. */
  readonly suspects?: readonly string[]
}

export interface Trial {
  readonly expected: Expectation
  readonly gateways: readonly string[]
  readonly faultMs: number
  /** Infinity until the healing. */
  readonly healMs: number
  readonly reads: readonly Read[]
  readonly probes: readonly Probe[]
  /** Includes earlier ones, because a subscription outlives a fault. */
  readonly notifications: readonly Notification[]
  readonly transactions: readonly Transaction[]
  readonly statuses: readonly StatusRun[]
}

/** The head has resumed once a gateway serves a block that was built this long after the fault began. */
const RESUMED_AFTER_MS = 4_000
/** Allows for the interval of the health check, and for a gateway's report to reach the status. */
const NOTICE_MS = 1_000
/** The roles that keep a connection to every process of another role, so that a cut between them must show. */
const ALWAYS_CALLS: Readonly<Record<string, readonly string[]>> = {
  gateway: ['replica', 'master', 'control'],
  replica: ['feed'],
  master: ['feed', 'client'],
}

/** Returns the violations of a finished trial. */
export function judge(trial: Trial): string[] {
  return [
    ...trial.gateways.flatMap((gateway) => [
      ...checkReads(trial, gateway),
      ...checkSubscriber(trial, gateway),
    ]),
    ...counted(
      trial.transactions.filter(({ outcome }) => outcome === 'lost'),
      ({ gateway }) => `a transaction that ${gateway} accepted was lost`,
    ),
    ...checkStatuses(trial),
    ...outstanding(trial),
  ]
}

/** Returns the effects of the fault that must be seen before it is healed, and have not been seen yet. */
export function outstanding(trial: Trial): string[] {
  const { expected, gateways, faultMs, healMs, reads, statuses } = trial
  const hasResumed = (gateway: string): boolean =>
    reads.some(
      (read) =>
        read.gateway === gateway &&
        (read.doneMs ?? Infinity) < healMs &&
        (read.uncached?.headBuiltMs ?? 0) > faultMs + RESUMED_AFTER_MS,
    )
  const stalled = gateways.filter(
    (name) => !expected.mayStall && !expected.mayFail?.includes(name) && !hasResumed(name),
  )
  const evident = expected.flapMs === undefined ? (expected.cuts ?? []).filter(isEvident) : []
  const runs = statuses.filter(({ sentMs }) => sentMs < healMs)
  const unnamed = [...Map.groupBy(runs, ({ host }) => host)].flatMap(([host, own]) => {
    const gaps = own.map((run) => evident.filter((cut) => !names(run, cut)))
    return counted(
      gaps.reduce((best, each) => (each.length <= best.length ? each : best)),
      ({ from, to }) =>
        `the status on ${host} does not say that ${describeEnd(from)} cannot reach ${describeEnd(to)}`,
    )
  })
  return [
    ...stalled.map((name) => `the head did not resume at ${name}`),
    ...(runs.length === 0 ? ['the status was not read'] : unnamed),
  ]
}

function checkReads({ expected, faultMs, reads, probes }: Trial, gateway: string): string[] {
  const own = reads.filter((read) => read.gateway === gateway)
  const failed = own.filter(({ error }) => error !== undefined)
  const describe = ({ sentMs, doneMs = sentMs, error }: Read): string =>
    `sent at ${seconds(sentMs - faultMs)}, after ${seconds(doneMs - sentMs)}: ${error}`
  const isAllowed = ({ doneMs = 0 }: Read): boolean =>
    expected.mayFail?.includes(gateway) || doneMs > faultMs + (expected.allMayFailAfterMs ?? Infinity)
  const unready = probes.filter((probe) => probe.gateway === gateway && !probe.isReady)
  const wasUnready = ({ sentMs, doneMs = sentMs }: Read): boolean =>
    unready.some((probe) => probe.doneMs > sentMs - NOTICE_MS && probe.sentMs < doneMs + NOTICE_MS)
  return [
    ...counted(
      own.filter(({ uncached }) => uncached?.isRight === false),
      () => `${gateway} returned a wrong balance`,
    ),
    ...counted(
      failed.filter((read) => !isAllowed(read)),
      (read) => `${gateway} failed a read, ${describe(read)}`,
    ),
    ...counted(
      failed.filter((read) => !wasUnready(read)),
      (read) => `${gateway} was ready while it failed a read, ${describe(read)}`,
    ),
  ]
}

/** Checks the notifications from `faultMs` on. Earlier ones only show which blocks the subscriber has. */
export function checkSubscriber(
  { expected, faultMs, notifications }: Pick<Trial, 'expected' | 'faultMs' | 'notifications'>,
  gateway: string,
): string[] {
  const own = notifications.filter((each) => each.gateway === gateway)
  const mayClose = expected.mayFail?.includes(gateway) || expected.allMayFailAfterMs !== undefined
  const received = new Set<string>()
  const problems = own.flatMap((head, i) => {
    const last = own[i - 1]
    received.add(head.hash)
    // The subscription may have begun with a block that was then replaced by its sibling.
    const hasParent = received.has(head.parentHash) || head.parentHash === last?.parentHash
    if (head.atMs < faultMs) return []
    if (head.builtMs === undefined) return [`got the unknown block ${head.hash}`]
    if (last === undefined) return []
    if (head.connection !== last.connection) return mayClose ? [] : ['was disconnected']
    if (head.builtMs <= (last.builtMs ?? 0))
      return [`stepped back to block ${head.number} after ${last.number}`]
    return hasParent || head.mayLackParent
      ? []
      : [`skipped a head: got block ${head.number} after ${last.number}, without its parent`]
  })
  return counted(problems, (problem) => `the subscriber of ${gateway} ${problem}`)
}

function checkStatuses(trial: Trial): string[] {
  const { expected, faultMs, statuses } = trial
  const isTouched = (...hosts: readonly (string | null)[]): boolean =>
    (expected.suspects ?? []).some((host) => hosts.includes(host)) ||
    (expected.cuts ?? []).some(({ from, to }) =>
      hosts.every((host) => [from.host, to.host, null].includes(host)),
    )
  const problems = statuses.flatMap(({ host, sentMs, doneMs, status }) => {
    const where = `the status on ${host} at ${seconds(sentMs - faultMs)}`
    if (typeof status === 'string') return [`${where} failed: ${status}`]
    const refusing = trial.gateways.find((gateway) => refuses(trial, gateway, [sentMs - NOTICE_MS, doneMs]))
    if (refusing !== undefined && status.verdict.level === 'ok')
      return [`${where} was healthy while ${refusing} refused`]
    return status.unreachable
      .filter(
        (path) =>
          path.fromRole !== 'operator' &&
          !isTouched(path.fromHost, path.toRole === 'client' ? path.fromHost : path.toHost),
      )
      .map(
        ({ from, to, error }) =>
          `${where} said that ${from} cannot reach ${to}, on a path without a fault: ${error}`,
      )
  })
  return counted(problems, (problem) => problem)
}

/** Returns true if a gateway was not ready, or failed its reads, throughout an interval. */
function refuses(
  { probes, reads }: Trial,
  gateway: string,
  [fromMs, toMs]: readonly [number, number],
): boolean {
  const isWithin = (each: Probe | Read): boolean =>
    each.gateway === gateway && (each.doneMs ?? Infinity) >= fromMs && (each.doneMs ?? Infinity) <= toMs
  const outcomes = [
    probes.filter(isWithin).map(({ isReady }) => isReady),
    reads.filter(isWithin).map(({ error }) => !error),
  ]
  return outcomes.some((successes) => successes.length > 0 && !successes.includes(true))
}

/** Returns true if a cut breaks a connection that a healthy cluster always has. */
function isEvident({ from, to, service, percent = 100 }: Cut, _: number, all: readonly Cut[]): boolean {
  if (percent < 100 || service === 'gossip') return false
  // If only one of two gateways cannot call the other, the group elects a coordinator that needs no such call.
  if (service === 'head-switch')
    return all.some((cut) => cut.from.host === to.host && cut.to.host === from.host)
  if (from.role === undefined || to.role === undefined) return true
  return ALWAYS_CALLS[from.role]?.includes(to.role) ?? false
}

function names({ status }: StatusRun, { from, to }: Cut): boolean {
  if (typeof status === 'string') return false
  // A path to a master's own node, or to the whole feed, may have no host.
  const is = (end: End, host: string | null, role: string): boolean =>
    (end.role === undefined || end.role === role) &&
    (end.host === host || role === 'client' || (role === 'feed' && host === null))
  if (from.role === undefined && [from, to].some(({ host }) => status.lostHosts.includes(host))) return true
  return status.unreachable.some(
    (path) =>
      (is(from, path.fromHost, path.fromRole) && is(to, path.toHost, path.toRole)) ||
      (is(to, path.fromHost, path.fromRole) && is(from, path.toHost, path.toRole)),
  )
}

/** Describes the first of several problems of one kind. */
export function counted<T>(problems: readonly T[], describe: (first: T) => string): string[] {
  const more = problems.length > 1 ? ` (and ${problems.length - 1} more)` : ''
  return problems.slice(0, 1).map((first) => `${describe(first)}${more}`)
}

export const seconds = (ms: number): string => `${(ms / 1_000).toFixed(1)} s`
