/** The verdict, and the four figures below it. */
import { clockTime, count, duration, element, escape, plural, sign, write } from './words.js'

/** @import { ClusterStatus, Verdict } from '../src/dashboard/contract.ts' */

/** @param {Verdict} verdict */
export function drawVerdict({ level, title, effect, since, advice }) {
  element('verdict').className = level
  const what = `<div><h1>${escape(title)}</h1><p>${escape(effect)}</p></div>`
  const todo = advice === null ? '' : `<div class="advice"><b>What to do</b><p>${escape(advice)}</p></div>`
  const when =
    since === null ? '' : `since ${clockTime(since)} <span data-since="${since}" aria-hidden="true"></span>`
  write('verdict', `${sign(level)}${what}${todo}<p class="since">${when}</p>`)
}

/** @param {ClusterStatus} status */
export function drawFigures(status) {
  write('figures', [served(status), delay(status), ...load(status)].join(''))
}

/** @param {string} name @param {string} value @param {string} more */
const figure = (name, value, more) => `<div><dt>${name}</dt><dd>${value}</dd><p>${more}</p></div>`

/** @param {ClusterStatus} status */
function served({ served: head }) {
  const name = 'Block that users see'
  if (head === null) return figure(name, '–', 'none yet')
  const { rollbacks } = head
  const back =
    rollbacks === null
      ? ''
      : rollbacks > 0
        ? `went back ${plural(rollbacks, 'time')} · `
        : 'never went back · '
  const final = head.finalized ? `${count(head.finalized)} is final` : 'none is final yet'
  return figure(name, count(head.number), `${back}${final}`)
}

/** @param {ClusterStatus} status */
function delay({ blocks }) {
  const ways = blocks
    .flatMap(({ servedAt, firstSeenAt, replaced }) =>
      servedAt === null || replaced ? [] : servedAt - firstSeenAt,
    )
    .sort((a, b) => a - b)
  const more =
    ways.length === 0
      ? 'no block yet'
      : `usual time; ${ways.length} of ${ways.length} within ${duration(ways.at(-1))}`
  return figure('From client to users', duration(ways[ways.length >> 1]), more)
}

/** @param {ClusterStatus} status */
function load({ traffic, members }) {
  if (members.some(({ role, state }) => role === 'gateway' && state === 'down'))
    return ['Requests', 'Time to answer'].map((name) => figure(name, '–', 'no gateway, no answer'))
  const { failed, perSecond, p50Ms, p99Ms } = traffic
  const failures = failed === null ? '' : `${failed === 0 ? 'none' : count(failed)} failed in the last minute`
  return [
    figure('Requests', `${count(perSecond.at(-1))} <small>a second</small>`, failures),
    figure(
      'Time to answer',
      duration(p50Ms),
      p99Ms === null ? '' : `usual time; 99 of 100 within ${duration(p99Ms)}`,
    ),
  ]
}
