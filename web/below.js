/** What the cluster carries, what it costs, and what happened. */
import { bytes, clockTime, duration, element, escape, roughly, sign, write } from './words.js'

/** @import { ClusterStatus, ResourceUsage, Member, Traffic } from '../src/dashboard/contract.ts' */

const SECONDS = 60
const BAR = 10
const HEIGHT = 40

/** @param {Traffic} traffic */
export function drawLoad({ perSecond, methods, failed }) {
  const top = Math.max(1, ...perSecond)
  const bars = perSecond.map((n, i) => {
    const height = (n / top) * (HEIGHT - 2)
    const x = (SECONDS - perSecond.length + i) * BAR
    return `<rect x="${x}" y="${HEIGHT - height}" width="${BAR - 2}" height="${height}"/>`
  })
  const rows = methods.map((load) => {
    const rate = load.perSecond.toFixed(load.perSecond < 9.95 ? 1 : 0)
    return `<tr><td>${escape(load.method)}</td><td>${rate}</td><td>${duration(load.p50Ms)}</td><td>${duration(load.p99Ms)}</td></tr>`
  })
  const label = `Requests in each of the last ${SECONDS} seconds, at most ${top}`
  const pulse = `<svg class="pulse" viewBox="0 0 ${SECONDS * BAR} ${HEIGHT}" preserveAspectRatio="none" role="img" aria-label="${label}">${bars.join('')}</svg>`
  const head = '<tr><th>request</th><th>a second</th><th>usual time</th><th>99 of 100</th></tr>'
  write(
    'load',
    rows.length === 0
      ? `<p class="empty">${failed === null ? 'Not known while no gateway tells it.' : 'No request was counted yet.'}</p>`
      : `${pulse}<table>${head}${rows.join('')}</table>`,
  )
}

const ROLES = { client: 'execution client', master: 'master', replica: 'replica', gateway: 'gateway' }

/** One of each role, so that a replica stands beside a node. @param {readonly Member[]} members */
export function drawCosts(members) {
  const rows = Object.entries(ROLES).flatMap(([role, name]) => {
    const costs = members.flatMap((member) =>
      member.role === role && member.cost !== null ? [member.cost] : [],
    )
    if (costs.length === 0) return []
    const many = costs.length > 1 ? `<small>, each of ${costs.length}</small>` : ''
    const cores = mean(costs, (cost) => cost.cores)
    const share = cores === null ? '–' : `${Math.round(cores * 100)} %`
    const memory = bytes(mean(costs, (cost) => cost.memoryBytes))
    const disk = bytes(mean(costs, (cost) => cost.diskBytes))
    return [`<tr><td>${name}${many}</td><td>${share}</td><td>${memory}</td><td>${disk}</td></tr>`]
  })
  const head = '<tr><th></th><th>of a core</th><th>memory</th><th>disk</th></tr>'
  write(
    'costs',
    rows.length === 0 ? '<p class="empty">Not known yet.</p>' : `<table>${head}${rows.join('')}</table>`,
  )
}

/** @param {readonly ResourceUsage[]} costs @param {(cost: ResourceUsage) => number | null} of */
function mean(costs, of) {
  const known = costs.flatMap((cost) => of(cost) ?? [])
  return known.length === 0 ? null : known.reduce((sum, value) => sum + value, 0) / known.length
}

/** @param {ClusterStatus['events']} events */
export function drawEvents(events) {
  const rows = events.map(
    ({ at, level, text }) =>
      `<li><time>${clockTime(at)}</time>${sign(level)}<span>${escape(text)}</span></li>`,
  )
  write('events', rows.length === 0 ? '<li class="empty">Nothing unusual so far.</li>' : rows.join(''))
}

/** @param {ClusterStatus['independence']} independence */
export function drawIndependence(independence) {
  element('independence').hidden = independence === null
  if (independence === null) return
  const rows = independence.fills.map(({ id, what, share, leftMs }) => {
    const left = leftMs === null ? '' : `, about ${roughly(leftMs)} left`
    const far = share === 1 ? 'whole' : `${(100 * share).toFixed(1)} %${left}`
    return `<label><span>${escape(id)} ${escape(what)}</span><progress value="${share}"></progress><span>${far}</span></label>`
  })
  const needs = escape(independence.needsClient.join('; '))
  write('fills', `${rows.join('')}<p class="empty">Still needs the client: ${needs}.</p>`)
}
