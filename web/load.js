/** Renders the load: what is saturated, what reaches each node and who causes it, and how busy the replicas are. */
import { byId, escapeHtml, setHtml, statusIcon } from './dom.js'
import { formatCount, formatRate, formatShare, UNKNOWN } from './format.js'

/** @import { Load } from '../src/cluster/status/contract.ts' */

/** The panel is hidden while no member reports its load. @param {Load | null} load */
export function renderLoad(load) {
  byId('load-panel').hidden = load === null
  if (load === null) return

  const { saturation } = load
  const icon = statusIcon(saturation?.isSaturated ? 'warning' : 'ok')
  setHtml('saturation', saturation === null ? '' : `${icon} ${escapeHtml(saturation.text)}`)
  setHtml('node-load', nodeTable(load))
  setHtml('replica-load', replicaTable(load))
  setHtml('consumers', consumerTable(load))
}

/** @param {Load} load */
function nodeTable({ callsPerSecond, nodes }) {
  const rows = nodes.map(({ masters, requestsPerSecond, causes }) => {
    const parts = causes.map((each) => `${each.cause} ${formatRate(each.requestsPerSecond)}`)
    return [`Drover to the node of ${masters}`, parts.join(', '), formatRate(requestsPerSecond)]
  })
  return table(
    ['Requests', 'By cause', 'Per second'],
    [['Callers to Drover', '', formatRate(callsPerSecond)], ...rows],
  )
}

/** @param {Load} load */
function replicaTable({ replicaGroups }) {
  const rows = replicaGroups.map(({ replicas, kind, callsPerSecond, cores, queuedCalls, hitRatio }) => [
    replicas,
    kind,
    formatRate(callsPerSecond),
    cores.toFixed(2),
    formatCount(queuedCalls),
    hitRatio === null ? UNKNOWN : formatShare(hitRatio),
  ])
  return table(['Each of', 'Kind', 'Calls/s', 'CPU cores', 'Queued', 'Hit ratio'], rows)
}

/** @param {Load} load */
function consumerTable({ consumers }) {
  const rows = (consumers ?? []).map(({ kind, name, reason, calls }) => [
    `${kind} ${name}`,
    reason,
    formatCount(calls),
  ])
  return table(['Needed the node most often', 'Reason', 'Calls'], rows)
}

/**
 * Builds a table from plain text, or nothing without rows.
 * @param {readonly string[]} titles
 * @param {readonly (readonly string[])[]} rows
 */
function table(titles, rows) {
  if (rows.length === 0) return ''

  const header = titles.map((title) => `<th>${title}</th>`).join('')
  const body = rows.map((cells) => `<tr>${cells.map((cell) => `<td>${escapeHtml(cell)}</td>`).join('')}</tr>`)
  return `<table><tr>${header}</tr>${body.join('')}</table>`
}
