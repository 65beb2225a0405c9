/**
 * The `status` service, on the internal port of every member. An empty request returns the member's report on
 * its own health, as JSON. A request that contains an address is relayed: it returns the report of the member
 * there, for a caller that cannot reach that member itself.
 */
import { anySignal } from '#base/lib/abort.ts'
import { utf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { decodeUtf8Lossy } from '#base/lib/utf8-lossy.ts'
import type { Connection } from '#base/io/net/transport.ts'
import type { DialDeps } from '#cluster/net/dial.ts'
import { openExchange, serveExchange } from '#cluster/net/exchange.ts'
import { STATUS_VERSIONS } from '#cluster/net/versions.ts'
import { COLLECT_TIMEOUT_MS, type CollectDeps } from './collect.ts'
import { type MemberReport, parseMemberReport } from './member-report.ts'

/** The maximum number of requests that a member relays at once. Further ones are rejected. */
const RELAYED_MAX = 256
const ADDRESS_BYTES_MAX = 512

/**
 * What a request for a report depends on. It omits the table in which the process lists its connections on
 * purpose, so that these short connections do not appear in the process's own report.
 */
export type ReportDeps = Pick<DialDeps, 'transport' | 'clock' | 'random'> & {
  readonly secret: string | undefined
}

/** Creates the function with which `collectReports` requests a report. Each request has its own connection. */
export function createReportRequester({
  transport,
  clock,
  random,
  secret,
}: ReportDeps): CollectDeps['request'] {
  return async ({ address, via }, signal) => {
    const done = new AbortController()
    try {
      const exchange = await openExchange(
        {
          address: via ?? address,
          service: 'status',
          versions: STATUS_VERSIONS,
          role: 'operator',
          name: 'status',
          secret,
        },
        { transport, clock, random },
        anySignal(signal, done.signal),
      )
      return parseMemberReport(decodeUtf8Lossy(await exchange(utf8(via === undefined ? '' : address))))
    } finally {
      done.abort()
    }
  }
}

/** Creates the handler of authenticated connections to the `status` service. */
export function createReportServer(
  report: () => MemberReport,
  deps: ReportDeps,
): (connection: Connection) => void {
  const request = createReportRequester(deps)
  let relayed = 0

  const relay = async (address: Uint8Array): Promise<MemberReport> => {
    if (relayed >= RELAYED_MAX || address.length > ADDRESS_BYTES_MAX)
      throw new Fault('status/busy', 'this member cannot relay the request')

    const timeout = new AbortController()
    const timer = deps.clock.after(COLLECT_TIMEOUT_MS, () => timeout.abort())

    relayed++
    try {
      return await request({ address: decodeUtf8Lossy(address) }, timeout.signal)
    } finally {
      relayed--
      timer.cancel()
    }
  }

  return (connection) =>
    serveExchange(connection, async (address) =>
      utf8(JSON.stringify(address.length === 0 ? report() : await relay(address))),
    )
}
