/** Renders the panels below the block timeline: sync progress, traffic, resources and events. */
import { byId, escapeHtml, setHtml, statusIcon } from './dom.js'
import { formatApproxDuration, formatBytes, formatDuration, formatTime, UNKNOWN } from './format.js'

/** @import { ClusterStatus, StoreSize, Traffic } from '../src/cluster/status/contract.ts' */

const WINDOW_SECONDS = 60
const BAR_WIDTH = 10
const CHART_HEIGHT = 40

/** Renders the request rate as a bar chart, with rate and latency by method. @param {Traffic} traffic */
export function renderTraffic({ perSecond, methods, failed }) {
  const peak = Math.max(1, ...perSecond)
  const bars = perSecond.map((requests, i) => {
    const height = (requests / peak) * (CHART_HEIGHT - 2)
    const x = (WINDOW_SECONDS - perSecond.length + i) * BAR_WIDTH
    return `<rect x="${x}" y="${CHART_HEIGHT - height}" width="${BAR_WIDTH - 2}" height="${height}"/>`
  })
  const rows = methods.map((load) => {
    const rate = load.perSecond.toFixed(load.perSecond < 9.95 ? 1 : 0)
    return `<tr><td>${escapeHtml(load.method)}</td><td>${rate}</td><td>${formatDuration(load.p50Ms)}</td><td>${formatDuration(load.p99Ms)}</td></tr>`
  })
  const label = `Request rate over the last ${WINDOW_SECONDS} seconds, peaking at ${peak} per second`
  const chart = `<svg class="rate-chart" viewBox="0 0 ${WINDOW_SECONDS * BAR_WIDTH} ${CHART_HEIGHT}" preserveAspectRatio="none" role="img" aria-label="${label}">${bars.join('')}</svg>`
  const header = '<tr><th>Method</th><th>req/s</th><th>p50</th><th>p99</th></tr>'
  setHtml(
    'traffic',
    rows.length === 0
      ? `<p class="muted">${failed === null ? 'No metrics from the gateway.' : 'No requests yet.'}</p>`
      : `${chart}<table>${header}${rows.join('')}</table>`,
  )
}

const ROLE_LABELS = {
  client: 'node',
  master: 'master',
  replica: 'replica',
  onDemand: 'on demand',
  gateway: 'gateway',
}

/**
 * Renders CPU, memory and disk usage, averaged by role so that one replica can be compared with one node.
 * @param {ClusterStatus} status
 */
export function renderResources({ members, stores }) {
  const rows = Object.entries(ROLE_LABELS).flatMap(([role, label]) => {
    const group = members.filter((member) => (member.isOnDemand ? 'onDemand' : member.role) === role)
    const usages = group.flatMap((member) => member.cost ?? [])
    if (usages.length === 0) return []
    const note = usages.length > 1 ? ` <small>avg of ${usages.length}</small>` : ''
    const cores = mean(usages, (usage) => usage.cores)
    const cpu = cores === null ? UNKNOWN : cores.toFixed(2)
    const memory = formatBytes(mean(usages, (usage) => usage.memoryBytes))
    const disk = formatBytes(mean(usages, (usage) => usage.diskBytes))
    const own = stores.filter((store) => group.some(({ id, role }) => id === store.id && role === store.role))
    return [resourceRow([label + note, cpu, memory, disk + growthNote(own)])]
  })
  for (const feed of stores.filter(({ role }) => role === 'feed'))
    rows.push(resourceRow(['feed', UNKNOWN, UNKNOWN, formatBytes(feed.bytes) + growthNote([feed])]))

  const header = '<tr><th>Role</th><th>CPU cores</th><th>Memory</th><th>Disk</th></tr>'
  setHtml(
    'resources',
    rows.length === 0 ? '<p class="muted">No metrics yet.</p>' : `<table>${header}${rows.join('')}</table>`,
  )
}

/** @param {readonly string[]} cells */
function resourceRow(cells) {
  return `<tr>${cells.map((cell) => `<td>${cell}</td>`).join('')}</tr>`
}

/** Formats the average growth of stores, if it is known and not zero. @param {readonly StoreSize[]} stores */
function growthNote(stores) {
  const bytes = mean(stores, (store) => store.bytesPerDay)
  return bytes ? ` <small>${bytes < 0 ? '−' : '+'}${formatBytes(Math.abs(bytes))} a day</small>` : ''
}

/**
 * Averages the known values, or returns null if there are none.
 * @template T
 * @param {readonly T[]} usages
 * @param {(usage: T) => number | null} select
 */
function mean(usages, select) {
  const values = usages.flatMap((usage) => select(usage) ?? [])
  return values.length === 0 ? null : values.reduce((sum, value) => sum + value, 0) / values.length
}

/** Renders the event log, newest first. @param {ClusterStatus['events']} events */
export function renderEvents(events) {
  const rows = events.map(
    ({ at, level, text }) =>
      `<li><time>${formatTime(at)}</time>${statusIcon(level)}<span>${escapeHtml(text)}</span></li>`,
  )
  setHtml('events', rows.length === 0 ? '<li class="muted">No events yet.</li>' : rows.join(''))
}

/**
 * Renders how far back the cluster and each replica serve state.
 * @param {ClusterStatus['history']} history
 */
export function renderHistory(history) {
  byId('history-panel').hidden = !history
  if (!history) return
  const copies = history.copies === 1 ? '1 replica' : `${history.copies} replicas`
  const ranges = history.replicas.map(({ id, from }) => `${escapeHtml(id)} from ${from.toLocaleString('en')}`)
  const summary = `State is served from block ${history.from.toLocaleString('en')}, by ${copies} with the full state.`
  setHtml('history', `<p>${summary}</p><p class="muted">${ranges.join('; ')}</p>`)
}

/**
 * Renders each replica's state sync and backfill progress, and the requests that still need the node.
 * The panel is hidden unless the cluster is attached to a running node.
 * @param {ClusterStatus['independence']} progress
 */
export function renderSyncProgress(progress) {
  byId('sync-panel').hidden = progress === null
  if (progress === null) return
  const rows = progress.syncProgress.map(({ id, what, share, leftMs }) => {
    const eta = leftMs === null ? '' : `, about ${formatApproxDuration(leftMs)} left`
    const text = share === 1 ? 'complete' : `${(100 * share).toFixed(1)} %${eta}`
    return `<label><span>${escapeHtml(id)} ${escapeHtml(what)}</span><progress value="${share}"></progress><span>${text}</span></label>`
  })
  const needs = escapeHtml(progress.needsClient.join('; '))
  const local =
    progress.provingLocally &&
    `<p>Proving blocks on a local store: ${escapeHtml(progress.provingLocally)}.</p>`
  setHtml('sync', `${rows.join('')}${local}<p class="muted">Still served by the node: ${needs}.</p>`)
}
