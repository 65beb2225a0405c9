/** Renders the top of the dashboard: the health verdict, who served the reads, and four key figures. */
import { byId, escapeHtml, setHtml, statusIcon } from './dom.js'
import { formatCount, formatDuration, formatShare, formatTime, pluralize, UNKNOWN } from './format.js'

/** @import { ClusterStatus, Verdict } from '../src/cluster/status/contract.ts' */

const SOURCES = ['gateway', 'cache', 'replica', 'node', 'upstream']

/** Renders the verdict with its impact, recommended action and start time. @param {Verdict} verdict */
export function renderVerdict({ level, title, effect, since, advice }) {
  byId('verdict').className = level
  const summary = `<div><h1>${escapeHtml(title)}</h1><p>${escapeHtml(effect)}</p></div>`
  const action =
    advice === null ? '' : `<div class="advice"><b>What to do</b><p>${escapeHtml(advice)}</p></div>`
  const started =
    since === null ? '' : `since ${formatTime(since)} <span data-since="${since}" aria-hidden="true"></span>`
  setHtml('verdict', `${statusIcon(level)}${summary}${action}<p class="since">${started}</p>`)
}

/**
 * Renders the share of reads served without the node, its split by source, and the top forwarded methods.
 * @param {ClusterStatus} status
 */
export function renderReads({ reads, selfCheck, portableCalls }) {
  const portable = portableCalls
    ? `<h2>Portable calls</h2><p class="portable">${escapeHtml(portableCalls)}</p>`
    : ''
  const checked = portable + checksText(reads, selfCheck)
  const title = '<h2>Reads served without the node <span>last 60 s</span></h2>'
  if (reads === null || reads.withoutNode === null) {
    const why = reads === null ? 'no data from the gateway' : 'no reads yet'
    return setHtml(
      'reads',
      `<div>${title}<p class="headline">${UNKNOWN} <small>${why}</small></p></div><div>${checked}</div>`,
    )
  }
  const headline = `<p class="headline">${formatShare(reads.withoutNode)} <small>of ${pluralize(reads.total, 'read')}</small></p>`
  let left = 0
  const segments = reads.sources.map(({ source, share }) => {
    left += share
    return `<rect class="${escapeHtml(source)}" x="${left - share}" width="${share}" height="1"/>`
  })
  const bar = `<svg viewBox="0 0 1 1" preserveAspectRatio="none" aria-hidden="true">${segments.join('')}</svg>`
  const legend = SOURCES.flatMap((name) => {
    const share = reads.sources.find(({ source }) => source === name)?.share ?? 0
    return share > 0 || name === 'node' ? `<li class="${name}">${name} ${formatShare(share)}</li>` : []
  })
  const rows = reads.forwarded.map(
    ({ method, reason, share }) =>
      `<tr><td>${escapeHtml(method)}</td><td class="reason">${escapeHtml(reason)}</td><td>${formatShare(share)}</td></tr>`,
  )
  const header = '<tr><th>Top forwarded methods</th><th class="reason">Reason</th><th>Share</th></tr>'
  const forwarded = rows.length === 0 ? '' : `<table>${header}${rows.join('')}</table>`
  setHtml(
    'reads',
    `<div>${title}${headline}${bar}<ul>${legend.join('')}</ul></div><div>${forwarded}${checked}</div>`,
  )
}

/**
 * Describes the answers that were compared with the node's: the self-check's requests, and the reads that a dev node
 * has confirmed.
 * @param {ClusterStatus['reads']} reads
 * @param {ClusterStatus['selfCheck']} selfCheck
 */
function checksText(reads, selfCheck) {
  const counts = [
    reads?.compared && pluralize(Math.round(reads.compared * reads.total), 'read'),
    selfCheck?.checked && pluralize(selfCheck.checked, 'test request'),
  ].filter(Boolean)
  if (counts.length === 0) return ''
  const differing = selfCheck?.differences.flatMap(({ name, others = [] }) => [name, ...others]) ?? []
  const result =
    differing.length === 0 ? 'No differences' : `Differences: ${escapeHtml(differing.join(', '))}`
  return `<h2>Answers checked against the node</h2><p class="checks">${result} <small>in ${counts.join(' and ')}</small></p>`
}

/** Renders the head, block propagation, request rate and latency. @param {ClusterStatus} status */
export function renderStats(status) {
  setHtml('stats', [headStat(status), propagationStat(status), ...trafficStats(status)].join(''))
}

/** @param {string} label @param {string} value @param {string} detail */
const stat = (label, value, detail) => `<div><dt>${label}</dt><dd>${value}</dd><p>${detail}</p></div>`

/** @param {number | null | undefined} ms */
const p50 = (ms) => (ms == null ? UNKNOWN : `<small>p50</small> ${formatDuration(ms)}`)

/** @param {ClusterStatus} status */
function headStat({ served: head }) {
  if (head === null) return stat('Latest block', UNKNOWN, 'no blocks yet')
  const { rollbacks } = head
  const details = [
    rollbacks === 0 && 'has not moved backwards',
    rollbacks && `lowered by ${pluralize(rollbacks, 'reorg')}`,
    head.finalized && `finalized ${formatCount(head.finalized)}`,
  ]
  return stat('Latest block', formatCount(head.number), details.filter(Boolean).join(' · '))
}

/** Summarises the time from the node to the served head. @param {ClusterStatus} status */
function propagationStat({ blocks }) {
  const delaysMs = blocks
    .flatMap(({ servedAt, firstSeenAt, replaced }) =>
      servedAt === null || replaced ? [] : servedAt - firstSeenAt,
    )
    .sort((a, b) => a - b)
  const detail =
    delaysMs.length === 0 ? 'no blocks yet' : `from node to gateway · max ${formatDuration(delaysMs.at(-1))}`
  return stat('Block delay', p50(delaysMs[delaysMs.length >> 1]), detail)
}

/** @param {ClusterStatus} status */
function trafficStats({ traffic }) {
  if (traffic.failed === null)
    return ['Requests', 'Request latency'].map((label) => stat(label, UNKNOWN, 'no gateway responds'))
  const { failed, perSecond, p50Ms, p99Ms } = traffic
  const failures = `${formatCount(failed)} failed in the last minute`
  return [
    stat('Requests', `${formatCount(perSecond.at(-1))} <small>req/s</small>`, failures),
    stat('Request latency', p50(p50Ms), p99Ms === null ? '' : `p99 ${formatDuration(p99Ms)}`),
  ]
}
