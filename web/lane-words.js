/** The words beside the lanes: each member with its state, and when it had the chosen block. */
import { bytes, count, duration, escape, plural, sign, write } from './words.js'

/** @import { BlockTimeline, Level, Member } from '../src/dashboard/contract.ts' */

/** Where the line of the feed is: below the masters. @param {readonly Member[]} members */
export const lastMaster = (members) =>
  members.findLastIndex(({ role }) => role === 'client' || role === 'master')

/** @param {readonly Member[]} members */
export function drawNames(members) {
  // Only the feed tells which master publishes.
  const isLeaderKnown = members.some(({ role, active }) => role === 'master' && active)
  const rows = members.map((member, i) => {
    const level = levelOf(member)
    const state = stateText(member, isLeaderKnown)
    const name = `${sign(level)}<b>${escape(member.id)}</b><span title="${escape(state)}">${escape(state)}</span>`
    return `<div class="${level}">${name}</div>${i === lastMaster(members) ? '<i>feed</i>' : ''}`
  })
  write('names', rows.join(''))
}

/** @param {Member} member @returns {Level} */
function levelOf({ state, role }) {
  if (state === 'at head' || state === 'starting') return 'good'
  return role === 'replica' || role === 'master' ? 'watch' : 'bad'
}

/** @param {Member} member @param {boolean} isLeaderKnown */
function stateText({ state, role, behind, active, version }, isLeaderKnown) {
  if (state === 'catching up') return `${plural(behind ?? 0, 'block')} behind`
  if (state !== 'at head') return state
  if (role === 'client') return (version ?? '').replace(/\/v?/, ' ').split(/[-/+]/)[0] ?? ''
  if (role === 'master' && !isLeaderKnown) return 'master'
  if (role === 'master') return active ? 'leader' : 'standby'
  if (role === 'gateway') return 'to users'
  return active ? 'replica' : 'replica, not asked'
}

/** @param {readonly Member[]} members @param {BlockTimeline | undefined} block */
export function drawTimes(members, block) {
  if (block === undefined) {
    write('times', '')
    return write('chosen', 'No block yet. The next one appears here as soon as the execution client has it.')
  }
  const rows = members.map((member, i) => {
    const at = timeOf(member, block)
    const ms = at === null ? null : at - block.firstSeenAt
    const text = ms === null ? '' : ms === 0 ? '0 ms' : `+${duration(ms)}`
    const style = member.role === 'gateway' ? ' class="last"' : ''
    return `<div${style}>${text}</div>${i === lastMaster(members) ? '<i></i>' : ''}`
  })
  write('times', rows.join(''))
  write('chosen', sentence(block))
}

/** @param {Member} member @param {BlockTimeline} block */
function timeOf({ id, role }, { firstSeenAt, published, applied, servedAt }) {
  if (role === 'client') return firstSeenAt
  if (role === 'gateway') return servedAt
  if (role === 'replica') return applied[id] ?? null
  return published?.by === id ? published.at : null
}

/** @param {BlockTimeline} block */
function sentence({ number, transactions, published, replaced, servedAt, firstSeenAt }) {
  const end = replaced
    ? 'replaced by another block'
    : servedAt === null
      ? 'on its way'
      : `users had it after <b>${duration(servedAt - firstSeenAt)}</b>`
  return [
    `<b>Block ${count(number)}</b>`,
    ...(transactions === null ? [] : [plural(transactions, 'transaction')]),
    ...(published === null ? [] : [`${bytes(published.bytes)} for each replica`]),
    end,
  ].join(' · ')
}
