/**
 * Collects the reports of all members for the dashboard, again and again. With addresses to start from it asks the
 * members itself. Otherwise the gateway collects them, and the dashboard takes over while that gateway is unreachable.
 */
import { Fault } from '#lib/fault.ts'
import type { HttpClient } from '#io/net/http.ts'
import { COLLECT_TIMEOUT_MS, collectReports } from '#dashboard/reports/collect.ts'
import { type ClusterReports, parseClusterReports } from '#dashboard/reports/member-report.ts'
import { createReportRequester, type ReportDeps } from '#dashboard/reports/service.ts'
import { getText } from './gateway.ts'

/** Time that a gateway gets to collect the reports and send them. */
export const GATEWAY_TIMEOUT_MS = COLLECT_TIMEOUT_MS + 1_500
/** Pause between two collections while a page is open. Each costs a handshake with every member. */
const PAUSE_MS = { min: 1_000, perMember: 20, max: 4_000 }
const IDLE_POLL_MS = 250

export interface ReportSource extends ReportDeps {
  readonly gatewayUrl: string
  /** Internal addresses of members. */
  readonly seeds: readonly string[]
  readonly http: HttpClient
  readonly isWatched: () => boolean
  /** Returns the current time in Unix milliseconds. */
  readonly time: () => number
  /** Called after each attempt, with undefined if no member responded. */
  readonly onReports: (reports: ClusterReports | undefined, startedAt: number) => void
}

export async function followReports(source: ReportSource, signal: AbortSignal): Promise<void> {
  const { clock, seeds } = source
  const request = createReportRequester(source)
  let known: readonly string[] = []
  while (!signal.aborted) {
    let startedAt = source.time()
    let collected = seeds.length === 0 ? await askGateway(source, signal) : undefined
    if (collected === undefined) {
      startedAt = source.time()
      collected = await collectReports({ seeds: [...seeds, ...known] }, { request, clock, signal })
    }
    const { reports } = collected
    if (reports.length > 0) known = reports.map(({ address }) => address)
    source.onReports(reports.length > 0 ? collected : undefined, startedAt)
    const watchedMs = PAUSE_MS.min + PAUSE_MS.perMember * known.length
    for (
      let ms = 0;
      ms < Math.min(PAUSE_MS.max, source.isWatched() ? watchedMs : Infinity);
      ms += IDLE_POLL_MS
    )
      await clock.sleep(IDLE_POLL_MS, signal)
  }
}

async function askGateway(
  { gatewayUrl, http }: ReportSource,
  signal: AbortSignal,
): Promise<ClusterReports | undefined> {
  try {
    const url = `${gatewayUrl}/status/cluster`
    return parseClusterReports(await getText(url, { http, timeoutMs: GATEWAY_TIMEOUT_MS }, signal))
  } catch (error) {
    // `followGateway` logs why the gateway cannot be read.
    if (error instanceof Fault) return undefined
    throw error
  }
}
