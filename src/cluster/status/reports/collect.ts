/**
 * Collects from every member the report on itself from which the cluster's status is built, starting from any
 * address.
 *
 * Each report names further members, whose reports are then requested too. If a member does not respond
 * quickly, the request is also relayed through a few members that did, like the indirect probes of SWIM, so
 * that one failed path hides no member. The collection ends at a deadline, even if requests are still
 * pending.
 */
import { aborted, anySignal } from '#base/lib/abort.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import {
  type ClusterReports,
  EXTERNAL_SERVICES,
  OCCASIONAL_SERVICES,
  type MemberReport,
  MEMBERS_MAX,
} from './member-report.ts'
import { errnoOf } from '#base/lib/network-error.ts'

/**
 * The deadline of a collection. A member that has not responded by then is listed in
 * `ClusterReports.unheard`.
 */
export const COLLECT_TIMEOUT_MS = 3_500
/** How long to wait for a direct response before the request is also relayed. */
const RELAY_AFTER_MS = 500
/** The number of members through which one request is relayed. */
const RELAYS_MAX = 3

export interface CollectDeps {
  /**
   * Requests the report of the member at `address`, directly or through the member at `via`.
   *
   * @throws Fault if none arrives, at the latest when the signal is aborted
   */
  readonly request: (
    target: { readonly address: string; readonly via?: string },
    signal: AbortSignal,
  ) => Promise<MemberReport>
  readonly clock: Clock
  /** Ends the collection early. */
  readonly signal?: AbortSignal
}

/**
 * Collects reports, and resolves within {@link COLLECT_TIMEOUT_MS}.
 *
 * @param own the collector's own report, if it is a member
 */
export async function collectReports(
  { seeds, own }: { readonly seeds: readonly string[]; readonly own?: MemberReport | undefined },
  { request, clock, signal: stop }: CollectDeps,
): Promise<ClusterReports> {
  const reports = new Map<string, MemberReport & { readonly arrivedMs: number }>()
  /** The reports that arrived directly, by the address that was dialled. */
  const direct = new Map<string, MemberReport>()
  /**
   * For each address without a report, the error of each attempt, by the address of the member that made it.
   */
  const pending = new Map<string, Map<string | null, string>>()
  const asked = new Set<string>(own && [own.address])
  const refused = new Set<string>()

  const over = new AbortController()
  const signal = stop === undefined ? over.signal : anySignal(stop, over.signal)

  // Count the addresses in progress, and end the collection when none is left. The initial 1 keeps it open until all
  // seeds have been asked.
  let running = 1
  function finish(): void {
    running--
    if (running === 0) over.abort()
  }

  /** Stores a report, and asks the members that it mentions. */
  function accept(report: MemberReport, dialled = report.address): void {
    const aliases = reports.get(report.address)?.aliases ?? []
    reports.set(report.address, {
      ...report,
      arrivedMs: clock.nowMs(),
      aliases: dialled === report.address ? aliases : [...aliases, dialled],
    })

    asked.add(report.address)
    for (const address of addressesIn(report)) ask(address)
  }

  /** Starts to obtain the report at an address, unless it has been asked already. */
  function ask(address: string): void {
    if (asked.has(address) || asked.size >= MEMBERS_MAX || signal.aborted) return

    asked.add(address)
    running++
    void obtain(address).finally(finish)
  }

  /** Requests the report at an address directly and, if that fails or is slow, through other members. */
  async function obtain(address: string): Promise<void> {
    const failures = new Map<string | null, string>()
    const arrived = Promise.withResolvers<void>()
    pending.set(address, failures)

    const attempt = async (via?: string): Promise<void> => {
      const from = via ?? own?.address ?? null
      failures.set(from, 'no response in time')

      try {
        const report = await request({ address, ...(via !== undefined && { via }) }, signal)
        if (signal.aborted) return

        if (via === undefined) direct.set(address, report)
        pending.delete(address)
        accept(report, address)
        arrived.resolve()
      } catch (error) {
        if (!(error instanceof Fault)) throw error
        if (via === undefined && isRefusal(error)) refused.add(address)
        if (!signal.aborted) failures.set(from, error.message)
      }
    }

    // Wait before relaying. Keep waiting while the direct attempt is under way and no member could relay yet.
    let isTrying = true
    const first = attempt().finally(() => {
      isTrying = false
    })
    do {
      await Promise.race([arrived.promise, clock.sleep(RELAY_AFTER_MS, signal).catch(() => {})])
    } while (isTrying && direct.size === 0 && !signal.aborted)
    if (!pending.has(address) || signal.aborted) return

    const relayed = chooseRelays(address, direct).map(attempt)
    await Promise.race([arrived.promise, Promise.all([first, ...relayed])])
  }

  const deadline = clock.after(COLLECT_TIMEOUT_MS, () => over.abort())
  if (own !== undefined) accept(own)
  for (const seed of seeds) ask(seed)
  finish()

  await aborted(signal)
  deadline.cancel()

  return {
    reports: [...reports.values()].map(({ arrivedMs, ...report }) => ({
      ...report,
      ageMs: clock.nowMs() - arrivedMs,
    })),
    unheard: [...pending]
      .filter(([address]) => !reports.has(address))
      .map(([address, failures]) => ({
        address,
        isRefused: refused.has(address),
        failures: [...failures].map(([from, error]) => ({ from, error })),
      })),
  }
}

/** Returns true if nothing listens at the address, or if the process there is starting or stopping. */
function isRefusal(fault: Fault): boolean {
  const isStarting = fault.code === 'net/unreachable' && fault.detail['stage'] === 'handshake'
  return isStarting || ['ECONNREFUSED', 'ENOENT'].includes(errnoOf(fault))
}

/**
 * Lists the addresses of the members that a report mentions. It leaves out members that have left,
 * third-party services such as Kafka, which send no report, and the peers of short-lived connections.
 */
function addressesIn({ members, peers, gateway, control }: MemberReport): string[] {
  return [
    ...members.filter(({ hasLeft }) => !hasLeft),
    ...peers.filter(({ service }) => ![...EXTERNAL_SERVICES, ...OCCASIONAL_SERVICES].includes(service)),
    ...(gateway?.replicas ?? []),
    ...(gateway?.masters ?? []),
  ]
    .flatMap(({ address }) => address ?? [])
    .concat(control?.members ?? [])
}

/**
 * Chooses the members most likely to reach `address`. Members that are connected to it come first, then members on its
 * host, then one member of each other host. Members whose connection to it has failed come last.
 */
function chooseRelays(address: string, direct: ReadonlyMap<string, MemberReport>): string[] {
  const seenHosts = new Set<string>()
  const rankOf = ({ peers, address: own }: MemberReport): number => {
    const connections = peers.filter((peer) => peer.address === address)
    if (connections.length > 0) return connections.some(({ isConnected }) => isConnected) ? 4 : -1

    const host = hostOf(own)
    const isFirstOfHost = !seenHosts.has(host)
    seenHosts.add(host)

    if (host === hostOf(address)) return isFirstOfHost ? 3 : 2
    return isFirstOfHost ? 1 : 0
  }

  const ranked = [...direct].map(([dialled, report]) => ({ dialled, rank: rankOf(report) }))
  return ranked
    .sort((a, b) => b.rank - a.rank)
    .slice(0, RELAYS_MAX)
    .map(({ dialled }) => dialled)
}

/** Returns the host of a `HOST:PORT` address. A Unix socket is on 127.0.0.1. */
export function hostOf(address: string): string {
  const host = address.replace(/^\w+:\/\//, '').replace(/:\d+$/, '')
  return host === 'localhost' || address.startsWith('unix:') ? '127.0.0.1' : host
}
