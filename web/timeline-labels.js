/** Renders the text around the block timeline: member names and states, and the timings of the selected block. */
import { escapeHtml, setHtml, statusIcon } from './dom.js'
import { formatBytes, formatCount, formatDuration, pluralize } from './format.js'

/** @import { BlockTimeline, Level, Member } from '../src/cluster/status/contract.ts' */

/** Returns the index of the last row above the feed line. @param {readonly Member[]} members */
export const lastRowAboveFeed = (members) =>
  members.findLastIndex(({ role }) => role === 'client' || role === 'master')

/** Shortens `Geth/v1.17.8-stable/linux` to `Geth 1.17.8`. @param {string | null} version */
export const clientName = (version) => (version ?? '').replace(/\/v?/, ' ').split(/[-/+]/)[0] ?? ''

/**
 * Renders each member's name and state to the left of its row.
 * @param {readonly Member[]} members
 * @param {readonly Member[]} gateways those that share the gateway's row
 */
export function renderMemberLabels(members, gateways) {
  const serving = gateways.filter(({ state }) => state === 'at head').length
  const rows = members.map((member, i) => {
    const isShared = member.role === 'gateway' && gateways.length > 1
    const level = isShared && serving > 0 && serving < gateways.length ? 'warning' : levelOf(member)
    const state = isShared ? `${serving} of ${gateways.length}` : escapeHtml(stateText(member))
    const name = member.role === 'client' ? 'node' : escapeHtml(member.id)
    const label = `${statusIcon(level)}<b>${name}</b><span title="${state}">${state}</span>`
    return `<div class="${level}">${label}</div>${i === lastRowAboveFeed(members) ? '<i>feed</i>' : ''}`
  })
  setHtml('members', rows.join(''))
}

/** @param {Member} member @returns {Level} */
function levelOf({ state, role }) {
  if (state === 'at head' || state === 'starting') return 'ok'
  return role === 'replica' || role === 'master' || state === 'draining' ? 'warning' : 'critical'
}

/** @param {Member} member */
function stateText({ state, role, behind, active, version, isOnDemand }) {
  if (state === 'catching up' && behind !== null) return `${pluralize(behind, 'block')} behind`
  if (state !== 'at head') return state
  if (role === 'client') return clientName(version)
  if (role === 'master') return 'master'
  if (role === 'gateway') return 'serving'
  const kind = isOnDemand ? 'on demand' : 'replica'
  return active ? kind : `${kind}, not routable`
}

/**
 * Renders the selected block's delay at each member, relative to the node, and its summary line.
 * @param {readonly Member[]} members
 * @param {BlockTimeline | undefined} block
 */
export function renderBlockDetails(members, block) {
  if (block === undefined) {
    setHtml('delays', '')
    return setHtml('block-summary', 'Waiting for the next block from the node.')
  }
  const rows = members.map((member, i) => {
    const at = arrivalTime(member, block)
    const text = at === null ? '' : formatDelay(at - block.firstSeenAt)
    const attributes = member.role === 'gateway' ? ' class="total"' : ''
    return `<div${attributes}>${text}</div>${i === lastRowAboveFeed(members) ? '<i></i>' : ''}`
  })
  setHtml('delays', rows.join(''))
  setHtml('block-summary', blockSummary(block))
}

/** @param {number} ms */
function formatDelay(ms) {
  return ms === 0 ? '0 ms' : `+${formatDuration(ms)}`
}

/** Returns when the block reached a member, or null if unknown. @param {Member} member @param {BlockTimeline} block */
function arrivalTime({ id, role }, { firstSeenAt, published, applied, servedAt }) {
  if (role === 'client') return firstSeenAt
  if (role === 'gateway') return servedAt
  if (role === 'replica') return applied[id] ?? null
  return published?.by === id ? published.at : null
}

/** @param {BlockTimeline} block */
function blockSummary(block) {
  const { number, transactions, published } = block
  return [
    `<b>Block ${formatCount(number)}</b>`,
    ...(transactions === null ? [] : [pluralize(transactions, 'transaction')]),
    ...(published === null ? [] : [`${formatBytes(published.bytes)} on the feed`]),
    blockOutcome(block),
  ].join(' · ')
}

/** @param {BlockTimeline} block */
function blockOutcome({ replaced, servedAt, firstSeenAt }) {
  if (replaced) return 'reorged out'
  if (servedAt === null) return 'propagating'
  return `served after <b>${formatDuration(servedAt - firstSeenAt)}</b>`
}
