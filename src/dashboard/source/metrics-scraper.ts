/**
 * Scrapes the `/metrics` of every process while a page is open, and derives traffic and resource usage over
 * the last minute.
 */
import { Fault } from '#lib/fault.ts'
import type { Clock } from '#io/clock.ts'
import type { HttpClient } from '#io/net/http.ts'
import type { ResourceUsage } from '#dashboard/contract.ts'
import type { MetricsSummary } from '#dashboard/model/view-model.ts'
import {
  createMetricsWindow,
  type Scrape,
  type MetricsWindow,
  parseMetrics,
} from '#dashboard/model/metrics-window.ts'
import { costOf, loadOf } from '#dashboard/model/traffic.ts'
import { getText } from './gateway.ts'

const WINDOW_MS = 60_000
const SCRAPE_INTERVAL_MS = 2_000
/** Interval between checks for an open page. */
const IDLE_POLL_MS = 250

export interface MetricsSource {
  /** Returns the HTTP address of each member, by id. `gateway` stands for the followed gateway. */
  readonly addresses: () => ReadonlyMap<string, string>
  /**
   * Returns the execution client's resource usage in the form of Drover's metrics, or undefined if unknown.
   */
  readonly readClient: () => Scrape | undefined
  readonly http: HttpClient
  readonly clock: Clock
  readonly isWatched: () => boolean
  readonly onMetrics: (onMetrics: MetricsSummary) => void
}

export async function scrapeMetrics(source: MetricsSource, signal: AbortSignal): Promise<void> {
  const { clock } = source
  const known = new Map<string, MetricsWindow>()
  const record = (id: string, scrape: Scrape | undefined): void => {
    if (scrape === undefined) return void known.delete(id)
    const metrics = known.get(id) ?? createMetricsWindow(WINDOW_MS)
    known.set(id, metrics)
    metrics.add(scrape, clock.nowMs())
  }
  while (!signal.aborted) {
    if (!source.isWatched()) {
      known.clear()
      source.onMetrics(summarize(known))
      while (!source.isWatched()) await clock.sleep(IDLE_POLL_MS, signal)
    }
    const addresses = source.addresses()
    if (!addresses.has('gateway')) known.delete('gateway')
    await Promise.all([...addresses].map(async ([id, url]) => record(id, await read(url, source, signal))))
    record('client', source.readClient())
    source.onMetrics(summarize(known))
    await clock.sleep(SCRAPE_INTERVAL_MS, signal)
  }
}

/** Scrapes one process. Returns undefined if the request fails. */
async function read(url: string, { http }: MetricsSource, signal: AbortSignal): Promise<Scrape | undefined> {
  try {
    return parseMetrics(await getText(`${url}/metrics`, { http }, signal))
  } catch (error) {
    if (error instanceof Fault) return undefined
    throw error
  }
}

function summarize(known: ReadonlyMap<string, MetricsWindow>): MetricsSummary {
  const processes = [...known.values()]
  const rollbacks = processes.flatMap((metrics) => metrics.value('drover_gateway_head_rollbacks_total') ?? [])
  const costs = [...known].flatMap(([id, metrics]): (readonly [string, ResourceUsage])[] => {
    const cost = costOf(metrics)
    return cost === null ? [] : [[id, cost]]
  })
  return {
    load: loadOf(processes),
    costs: new Map(costs),
    rollbacks: rollbacks.length === 0 ? null : Math.max(...rollbacks),
  }
}
