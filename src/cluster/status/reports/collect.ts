/**
 * Collects the reports of all members, starting from any address.
 *
 * Each report names further members, which are asked in turn. A member that does not respond soon is also asked
 * through a few that did, like the indirect probes of SWIM, so one cut path hides no member. The collection ends at
 * a deadline, whatever is still pending.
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

/** Time for which reports are collected; a member that has not responded by then counts as unheard. */
export const COLLECT_TIMEOUT_MS = 3_500
const RELAY_AFTER_MS = 500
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
  /** For each address without a report, the error of each attempt by its origin. */
  const pending = new Map<string, Map<string | null, string>>()
  const asked = new Set<string>(own && [own.address])
  const refused = new Set<string>()
  const over = new AbortController()
  const signal = stop === undefined ? over.signal : anySignal(stop, over.signal)
  let running = 1
  const finish = (): void => (--running === 0 ? over.abort() : undefined)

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

  function ask(address: string): void {
    if (asked.has(address) || asked.size >= MEMBERS_MAX || signal.aborted) return
    asked.add(address)
    running++
    void obtain(address).finally(finish)
  }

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
    let isTrying = true
    const first = attempt().finally(() => (isTrying = false))
    do await Promise.race([arrived.promise, clock.sleep(RELAY_AFTER_MS, signal).catch(() => {})])
    while (isTrying && direct.size === 0 && !signal.aborted)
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

/** Returns true if nothing listens at the address, or a process that is starting or stopping. */
function isRefusal(fault: Fault): boolean {
  const isStarting = fault.code === 'net/unreachable' && fault.detail['stage'] === 'handshake'
  return isStarting || ['ECONNREFUSED', 'ENOENT'].includes(errnoOf(fault))
}

/** Lists the addresses of the members that a report mentions. */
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
 * Chooses the members most likely to reach `address`: those that are connected to it, then those on its host, then one
 * of each other host. Those that already fail to reach it come last.
 */
function chooseRelays(address: string, direct: ReadonlyMap<string, MemberReport>): string[] {
  const hosts = new Set<string>()
  const ranked = [...direct].map(([dialled, { peers, address: own }]) => {
    const known = peers.filter((peer) => peer.address === address)
    if (known.length > 0) return { dialled, rank: known.some(({ isConnected }) => isConnected) ? 4 : -1 }
    const isFirstOfHost = hosts.size < hosts.add(hostOf(own)).size
    return { dialled, rank: 2 * Number(hostOf(own) === hostOf(address)) + Number(isFirstOfHost) }
  })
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
