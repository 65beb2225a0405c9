/** Renders what callers get at each gateway, the feed, the control store, and who reaches whom. */
import { byId, escapeHtml, setHtml, statusIcon } from './dom.js'
import { formatCount, formatDuration } from './format.js'

/** @import { ClusterStatus, Endpoint, Gateway, Level } from '../src/cluster/status/contract.ts' */

const ROUND_TRIPS_MAX = 3

/** @type {Record<Gateway['service'], Level>} */
const LEVELS = {
  serving: 'ok',
  'stale head': 'warning',
  'through the node': 'warning',
  unknown: 'warning',
  'finalized blocks only': 'critical',
  refusing: 'critical',
}

/** The panel is hidden for one gateway on one host, where the timeline shows it all. @param {ClusterStatus} status */
export function renderCluster({ gateways, feed, control, roundTrips, summary }) {
  byId('cluster-panel').hidden = gateways.length < 2 && control === null && roundTrips.length === 0
  const header = '<tr><th>Gateway</th><th>Status</th><th>Ready</th><th>Head</th><th>req/s</th></tr>'
  const leader = control?.leader == null || control.members.length === 1 ? '' : `, leader ${control.leader}`
  const facts = [
    fact(
      'Feed of blocks',
      feed === null ? [] : [`${feed.kind === 'kafka' ? 'Kafka' : 'embedded'}, ${reachable(feed.members)}`],
    ),
    fact(
      'Control store',
      control === null
        ? []
        : [`${control.kind}, ${reachable(control.members)}${control.hasQuorum ? leader : ', no quorum'}`],
    ),
    fact(
      roundTrips.length > ROUND_TRIPS_MAX ? 'Longest round trips' : 'Round trips',
      roundTrips
        .slice(0, ROUND_TRIPS_MAX)
        .map(({ from, to, ms }) => `${from} to ${to}: ${formatDuration(ms)}`),
    ),
    summary.length === 0
      ? fact('Connections', ['all up'])
      : fact('Unreachable', summary, `${statusIcon('warning')} `),
  ]
  setHtml(
    'cluster',
    `<div class="gateways"><table>${header}${gateways.map(gatewayRow).join('')}</table></div><dl>${facts.join('')}</dl>`,
  )
}

/** @param {Gateway} gateway */
function gatewayRow({ id, isCoordinator, service, reason, isReady, head, requestsPerSecond }) {
  const name = `${statusIcon(LEVELS[service])}${escapeHtml(id)}${isCoordinator ? ' <small>coordinates the head</small>' : ''}`
  const ready = formatYesNo(isReady)
  return `<tr><td>${name}</td><td title="${escapeHtml(reason ?? '')}">${escapeHtml(service)}</td><td>${ready}</td><td>${formatCount(head)}</td><td>${formatCount(requestsPerSecond)}</td></tr>`
}

/** Formats a flag, or returns a dash if it is unknown. @param {boolean | null} flag */
function formatYesNo(flag) {
  if (flag === null) return '–'
  return flag ? 'yes' : 'no'
}

/** @param {string} label @param {readonly string[]} lines */
function fact(label, lines, prefix = '') {
  return lines.length === 0
    ? ''
    : `<dt>${label}</dt>${lines.map((line) => `<dd>${prefix}${escapeHtml(line)}</dd>`).join('')}`
}

/** @param {readonly Endpoint[]} members */
function reachable(members) {
  const count = members.filter(({ isReachable }) => isReachable).length
  if (members.length === 1) return `${members[0]?.id}${count === 1 ? '' : ', unreachable'}`
  return `${count} of ${members.length} reachable`
}
