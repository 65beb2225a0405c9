/**
 * Entry point of the dashboard. Subscribes to the server-sent events at `/stream` and renders each one. Every
 * event carries the complete cluster status, so there is nothing to merge after a reconnect.
 */
import { renderCluster } from './cluster.js'
import { renderDevControls } from './dev-controls.js'
import { escapeHtml, setHtml } from './dom.js'
import { formatApproxDuration, formatDuration, formatTime } from './format.js'
import { renderLoad } from './load.js'
import { renderEvents, renderResources, renderHistory, renderSyncProgress, renderTraffic } from './panels.js'
import { renderReads, renderStats, renderVerdict } from './summary.js'
import { clientName } from './timeline-labels.js'
import { renderTimeline } from './timeline.js'

/** @import { ClusterStatus, Verdict } from '../src/cluster/status/contract.ts' */

/** The server sends an update at least once a second. */
const STREAM_TIMEOUT_MS = 3_000
const SECOND_MS = 1_000
const TITLE_PREFIXES = { ok: '', warning: '▲ ', critical: '■ ', unknown: '? ' }

/** @type {ClusterStatus | undefined} */
let status
let receivedAt = 0
/** The server's clock minus the browser's. */
let clockOffsetMs = 0

const isDisconnected = () => status !== undefined && Date.now() - receivedAt > STREAM_TIMEOUT_MS

/** Most of the data comes from the gateways, so it is stale while none responds. */
const isGatewayDown = () =>
  status !== undefined && status.gateways.length > 0 && status.traffic.failed === null

/** Replaces the last verdict, because a stale "healthy" is worse than none. @returns {Verdict} */
const disconnectedVerdict = () => ({
  level: 'unknown',
  title: 'Disconnected from the dashboard server',
  effect: `The data below was last updated at ${formatTime(receivedAt)}.`,
  since: receivedAt + clockOffsetMs,
  advice: 'This page reconnects automatically. Meanwhile, run drover status in a terminal.',
})

function render() {
  if (status === undefined) return
  const { traffic, events } = status
  const verdict = isDisconnected() ? disconnectedVerdict() : status.verdict
  document.title = `${TITLE_PREFIXES[verdict.level]}Drover: ${verdict.title}`
  setHtml('chain', chainText(status))
  renderVerdict(verdict)
  renderReads(status)
  renderStats(status)
  renderCluster(status)
  renderTimeline(status)
  renderLoad(status.load)
  renderHistory(status.history)
  renderSyncProgress(status.independence)
  renderTraffic(traffic)
  renderResources(status)
  renderEvents(events)
  renderDevControls(status)
  tick()
}

/** Names the chain and its node, with the block time and the age of the served head. @param {ClusterStatus} status */
function chainText({ chain: { id, blockTimeMs: ms }, members, blocks }) {
  if (id === null) return 'no chain yet'
  const head = blocks.findLast(({ servedAt, replaced }) => servedAt !== null && !replaced)
  return [
    `chain ${escapeHtml(id)}`,
    escapeHtml(clientName(members.find(({ role }) => role === 'client')?.version ?? null)),
    ms !== null && `block time ${formatApproxDuration(ms > 500 ? Math.round(ms / 100) * 100 : ms)}`,
    head && `head <span data-since="${head.firstSeenAt}"></span> old`,
  ]
    .filter(Boolean)
    .join(' · ')
}

/** Updates the elapsed times and the connection indicator, which change without a new status. */
function tick() {
  const now = Date.now() + clockOffsetMs
  for (const element of document.querySelectorAll('[data-since]')) {
    const seconds = Math.max(1, Math.round((now - Number(element.getAttribute('data-since'))) / SECOND_MS))
    element.textContent = formatDuration(seconds * SECOND_MS).replace('.0', '')
  }
  document.body.classList.toggle('disconnected', isDisconnected())
  document.body.classList.toggle('stale', isDisconnected() || isGatewayDown())
  setHtml('connection', connectionText())
}

function connectionText() {
  if (status === undefined) return 'connecting …'
  return isDisconnected() ? 'disconnected' : 'live'
}

function connect() {
  const stream = new EventSource('/stream')
  const reconnect = () => {
    clearTimeout(silence)
    stream.close()
    setTimeout(connect, SECOND_MS)
  }
  // The browser does not notice a connection that has died without a reset.
  let silence = setTimeout(reconnect, 2 * STREAM_TIMEOUT_MS)
  stream.addEventListener('message', ({ data }) => {
    clearTimeout(silence)
    silence = setTimeout(reconnect, 2 * STREAM_TIMEOUT_MS)
    status = /** @type {ClusterStatus} */ (JSON.parse(data))
    receivedAt = Date.now()
    clockOffsetMs = status.at - receivedAt
    render()
  })
  // EventSource retries a broken connection, but not an HTTP error such as a proxy's 502.
  stream.addEventListener('error', reconnect)
}

connect()
setInterval(() => (isDisconnected() ? render() : tick()), SECOND_MS)
tick()
