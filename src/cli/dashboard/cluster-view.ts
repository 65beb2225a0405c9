/** Renders the parts of the cluster's status that `drover status` shows in all its forms. */
import { formatColumns } from '#cli/shared/options/format.ts'
import type { ClusterStatus, Endpoint, Gateway, Network } from '#dashboard/contract.ts'
import { listNames } from '#dashboard/problems.ts'

/** Rows of one table. `--members` lifts the limit. */
export const ROWS_MAX = 10
const ROUND_TRIPS_MAX = 3

/** Renders what is unreachable from where, followed by an empty line. Returns no lines if everything is reached. */
export function renderUnreachable({ summary }: Network): readonly string[] {
  return summary.length === 0 ? [] : ['Unreachable', ...summary.map((line) => `  ${line}`), '']
}

/** Renders the table of gateways, with the reason of each that is not ready. */
export function renderGateways({ gateways }: ClusterStatus, rowsMax = ROWS_MAX): readonly string[] {
  const { shown, rest } = limitRows(
    gateways,
    rowsMax,
    ({ service, isReady }) => service === 'serving' && isReady === true,
  )
  const reasons = Map.groupBy(shown, ({ reason }) => reason)
  return [
    ...formatColumns([
      ['gateway', 'callers get', 'ready', 'head', 'req/s', 'host'],
      ...shown.map(gatewayRow),
    ]),
    ...rest,
    ...[...reasons].flatMap(([reason, all]) =>
      reason === null ? [] : `  ${listNames(all.map(({ id }) => id))}: ${reason}`,
    ),
  ]
}

function gatewayRow({
  id,
  isCoordinator,
  service,
  isReady,
  head,
  requestsPerSecond,
  host,
}: Gateway): string[] {
  const ready = isReady === null ? '–' : isReady ? 'yes' : 'no'
  return [
    isCoordinator ? `${id} (coordinator)` : id,
    service,
    ready,
    `${head ?? '–'}`,
    `${requestsPerSecond ?? '–'}`,
    host ?? '–',
  ]
}

/** Renders one line each for the feed, the control store and the round trips, if they are known. */
export function renderServices({ feed, control, roundTrips }: Network): readonly string[] {
  const reachable = (members: readonly Endpoint[]): string => {
    const lost = members.flatMap(({ id, isReachable }) => (isReachable ? [] : id))
    return `${members.length - lost.length} of ${members.length} reachable${lost.length > 0 ? ` (not ${listNames(lost)})` : ''}`
  }
  const trips = roundTrips.slice(0, ROUND_TRIPS_MAX).map(({ from, to, ms }) => `${from} to ${to} ${ms} ms`)
  const shorter = roundTrips.length - trips.length
  const feedText =
    feed?.kind === 'kafka'
      ? `Kafka, ${reachable(feed.members)}`
      : feed?.members.map(({ id, isReachable }) => `${id}${isReachable ? '' : ' (unreachable)'}`).join(', ')
  const quorum = control?.hasQuorum
    ? control.leader === null
      ? ''
      : `, leader ${control.leader}`
    : ', no quorum'
  return [
    ...(feedText === undefined ? [] : [`feed       ${feedText}`]),
    ...(control === null ? [] : [`control    ${control.kind}, ${reachable(control.members)}${quorum}`]),
    ...(trips.length === 0
      ? []
      : [`round trip ${trips.join(', ')}${shorter > 0 ? `, and ${shorter} shorter` : ''}`]),
  ]
}

/**
 * Chooses at most `max` rows, in their order, preferring those that are not well.
 *
 * @returns the rows, and a line that counts the others if there are any
 */
export function limitRows<Row>(
  rows: readonly Row[],
  max: number,
  isWell: (row: Row) => boolean,
): { readonly shown: readonly Row[]; readonly rest: readonly string[] } {
  const ranked = rows.toSorted((a, b) => Number(isWell(a)) - Number(isWell(b)))
  const hidden = new Set(ranked.slice(max))
  const unwell = [...hidden].filter((row) => !isWell(row)).length
  return {
    shown: rows.filter((row) => !hidden.has(row)),
    rest:
      hidden.size === 0
        ? []
        : [
            `and ${hidden.size} more, ${unwell === 0 ? 'all' : hidden.size - unwell} of them well; --members lists them`,
          ],
  }
}
