/**
 * Scrapes the `/metrics` of every process while a page is open, and derives traffic and resource usage over
 * the last minute.
 */
import { Fault } from '#lib/fault.ts'
import type { Clock } from '#io/clock.ts'
import type { HttpClient } from '#io/net/http.ts'
import type { Cost } from '#dashboard/contract.ts'
import type { Measured } from '#dashboard/model/picture.ts'
import { createReadings, type Reading, type Readings, readingOf } from '#dashboard/model/readings.ts'
import { costOf, loadOf } from '#dashboard/model/traffic.ts'
import { getText } from './gateway.ts'

const REMEMBERED_MS = 60_000
const PAUSE_MS = 2_000
/** Interval between checks for an open page. */
const ALONE_PAUSE_MS = 250

export interface MeterSource {
  /** The HTTP address of each member, by id. The gateway's id is `gateway`. */
  readonly addresses: ReadonlyMap<string, string>
  /**
   * Returns the execution client's resource usage in the form of Drover's metrics, or undefined if unknown.
   */
  readonly readClient: () => Reading | undefined
  readonly http: HttpClient
  readonly clock: Clock
  readonly isWatched: () => boolean
  readonly measured: (measured: Measured) => void
}

export async function followMeters(source: MeterSource, signal: AbortSignal): Promise<void> {
  const { addresses, clock } = source
  const known = new Map<string, Readings>()
  const take = (id: string, reading: Reading | undefined): void => {
    if (reading === undefined) return void known.delete(id)
    const readings = known.get(id) ?? createReadings(REMEMBERED_MS)
    known.set(id, readings)
    readings.add(reading, clock.nowMs())
  }
  while (!signal.aborted) {
    if (!source.isWatched()) {
      known.clear()
      source.measured(measuredFrom(known))
      while (!source.isWatched()) await clock.sleep(ALONE_PAUSE_MS, signal)
    }
    await Promise.all([...addresses].map(async ([id, url]) => take(id, await read(url, source, signal))))
    take('client', source.readClient())
    source.measured(measuredFrom(known))
    await clock.sleep(PAUSE_MS, signal)
  }
}

/** Scrapes one process. Returns undefined if the request fails. */
async function read(url: string, { http }: MeterSource, signal: AbortSignal): Promise<Reading | undefined> {
  try {
    return readingOf(await getText(`${url}/metrics`, http, signal))
  } catch (thrown) {
    if (thrown instanceof Fault) return undefined
    throw thrown
  }
}

function measuredFrom(known: ReadonlyMap<string, Readings>): Measured {
  const gateway = known.get('gateway')
  const others = [...known].flatMap(([id, readings]) => (id === 'gateway' ? [] : [{ id, readings }]))
  const costs = [...known].flatMap(([id, readings]): (readonly [string, Cost])[] => {
    const cost = costOf(readings)
    return cost === null ? [] : [[id, cost]]
  })
  return {
    load: loadOf(
      gateway,
      others.map(({ readings }) => readings),
    ),
    costs: new Map(costs),
    stepsDown: gateway?.value('drover_gateway_head_rollbacks_total') ?? null,
  }
}
