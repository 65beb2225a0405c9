/**
 * Draws the path of each block, with a column per block and a lane per member. A line runs from the client's
 * box to the publishing master and crosses the feed. It ends in a dot where each member has the block. All
 * members share one time axis, so simultaneous events line up. Columns are keyed by block: a new block shifts
 * each by one place, and nothing else moves.
 */
import { drawNames, drawTimes, lastMaster } from './lane-words.js'
import { count, element, forget, write } from './words.js'

/** @import { BlockTimeline, ClusterStatus, Member } from '../src/dashboard/contract.ts' */

const TOP = 22
const LANE = 30
/** Between masters and replicas, where the feed is. */
const FEED = 16
const BLOCK_TIME_MS = 1_000
/** Columns are not animated if blocks arrive faster than this. */
const QUICK_MS = 600
const LATE_MS_MIN = 200
/** A smaller width means that the page has no layout yet. */
const ROOM_MIN = 100

/**
 * @typedef {object} Score
 * @property {readonly Member[]} members
 * @property {readonly BlockTimeline[]} blocks that fit
 * @property {number} blockTimeMs
 * @property {number} width of a column
 * @property {number} shift of the first column, where there are few
 */

/** @type {Map<string, { node: SVGGElement, html: string }>} */
const columns = new Map()
/** Hash of the block that a person chose; undefined for the newest that users have. @type {string | undefined} */
let chosen
/** @type {ClusterStatus | undefined} */
let last

/** @param {ClusterStatus} status */
export function drawLanes(status) {
  last = status
  const { members, chain } = status
  const room = element('lanes').clientWidth
  if (room < ROOM_MIN) return
  const fits = Math.max(3, Math.floor(room / (room < 400 ? 46 : 62)))
  const blocks = status.blocks.slice(-fits)
  // The last dot of the newest block needs a little room of its own.
  const width = (room - 8) / fits
  const shift = (fits - blocks.length) * width
  const score = { members, blocks, width, shift, blockTimeMs: chain.blockTimeMs ?? BLOCK_TIME_MS }
  const isAnew = drawRails(score, room)
  drawAbsences(score, status.at)
  const shown =
    blocks.find(({ hash }) => hash === chosen) ??
    blocks.findLast(({ servedAt }) => servedAt !== null) ??
    blocks.at(-1)
  const place = shown === undefined ? -2 * width : shift + blocks.indexOf(shown) * width
  element('chosen-box').style.transform = `translateX(${place}px)`
  drawColumns(score, isAnew)
  drawNames(members)
  drawTimes(members, shown)
}

/** @param {readonly Member[]} members @param {string} id */
function laneOf(members, id) {
  const at = members.findIndex((member) => member.id === id)
  return TOP + at * LANE + LANE / 2 + (at > lastMaster(members) ? FEED : 0)
}

/** @param {Pick<Score, 'members'>} score */
const heightOf = ({ members }) => TOP + members.length * LANE + FEED + 2

/**
 * The lanes themselves. @param {Score} score @param {number} room
 * @returns {boolean} whether all is drawn anew, because members or room have changed
 */
function drawRails(score, room) {
  const { members, width, blockTimeMs } = score
  const lanes = element('lanes')
  lanes.classList.toggle('quick', blockTimeMs < QUICK_MS)
  const key = `${members.map(({ id }) => id)} ${room}`
  if (lanes.dataset['key'] === key) return false
  lanes.dataset['key'] = key
  columns.clear()
  const height = heightOf(score)
  const feedAt = TOP + (1 + lastMaster(members)) * LANE + FEED / 2
  const rails = members.map(({ id }) => `<path class="rail" d="M0 ${laneOf(members, id)}H${room}"/>`)
  lanes.setAttribute('height', String(height))
  lanes.innerHTML = `<defs><pattern id="hatch" width="6" height="6" patternUnits="userSpaceOnUse" patternTransform="rotate(45)"><path d="M0 0V6"/></pattern></defs>
    ${rails.join('')}<path class="feed" d="M0 ${feedAt}H${room}"/>
    <rect id="chosen-box" y="0" height="${height}" width="${width}" rx="4"/><g id="absences"></g><g id="columns"></g>`
  forget('absences')
  return true
}

/**
 * Where a time stands, from the first column's left edge. Within a column the scale is logarithmic, so that 20 ms and 200 ms differ at any
 * block time. @param {Score} score @param {number} at
 */
function placeOf({ blocks, blockTimeMs, width }, at) {
  const unit = blockTimeMs / 200
  const i = Math.max(
    0,
    blocks.findLastIndex(({ firstSeenAt }) => firstSeenAt <= at),
  )
  const born = blocks[i]?.firstSeenAt ?? at
  const gap = Math.max(1, (blocks[i + 1]?.firstSeenAt ?? born + blockTimeMs) - born)
  const part = Math.log1p(Math.max(0, at - born) / unit) / Math.log1p(gap / unit)
  return (i + Math.min(1, part)) * width
}

/** Hatched, while a member was away. @param {Score} score @param {number} now */
function drawAbsences(score, now) {
  const { members, blocks, shift } = score
  const first = blocks[0]?.firstSeenAt ?? now
  const spans = members.flatMap(({ id, outages }) =>
    outages.flatMap(({ from, to }) => {
      if ((to ?? now) <= first) return []
      const left = shift + (from < first ? 0 : placeOf(score, from))
      const width = Math.max(2, shift + placeOf(score, to ?? now) - left)
      return [`<rect class="away" x="${left}" y="${laneOf(members, id) - 9}" width="${width}" height="18"/>`]
    }),
  )
  write('absences', spans.join(''))
}

/** @param {Score} score @param {boolean} isAnew then nothing moves */
function drawColumns(score, isAnew) {
  const { blocks, width, shift } = score
  const kept = new Set(blocks.map(({ hash }) => hash))
  for (const [i, block] of blocks.entries()) {
    const column =
      columns.get(block.hash) ?? begin(block.hash, shift + (i + (isAnew ? 0 : 1)) * width, isAnew)
    column.node.classList.toggle('replaced', block.replaced)
    column.node.style.transform = `translateX(${shift + i * width}px)`
    const html = columnOf(block, score, i)
    if (column.html !== html) column.node.innerHTML = column.html = html
  }
  for (const [hash, { node }] of columns) {
    if (kept.has(hash)) continue
    node.remove()
    columns.delete(hash)
  }
}

/** A new column comes from the right. @param {string} hash @param {number} from @param {boolean} isAnew */
function begin(hash, from, isAnew) {
  const node = document.createElementNS('http://www.w3.org/2000/svg', 'g')
  node.setAttribute('class', isAnew ? 'column' : 'column new')
  node.style.transform = `translateX(${from}px)`
  element('columns').append(node)
  node.getBoundingClientRect() // forces layout, so that the transition starts here
  node.addEventListener('click', () => choose(hash))
  const column = { node, html: '' }
  columns.set(hash, column)
  return column
}

/** A comb: its back is the block's frame on the feed, and each tooth ends where a member had the block.
 * @param {BlockTimeline} block @param {Score} score @param {number} i of the column */
function columnOf(block, score, i) {
  const { members, width, blockTimeMs } = score
  const client = laneOf(members, 'client')
  const digits = count(block.number)
  const middle = width / 2
  const number = digits.length > 7 ? `…${digits.slice(-3)}` : digits
  /** @type {[string, number][]} */
  const ends = Object.entries(block.applied).filter(([id]) => members.some((member) => member.id === id))
  if (block.servedAt !== null) ends.push(['gateway', block.servedAt])
  const parts = [
    `<rect width="${width}" height="${heightOf(score)}" fill="transparent"/>`,
    `<text class="number" x="${middle}" y="13">${number}</text>`,
  ]
  const crossedAt = block.published?.at ?? Math.min(...ends.map(([, at]) => at))
  if (Number.isFinite(crossedAt)) {
    const x = (/** @type {number} */ at) => placeOf(score, at) - i * width
    const back = Math.max(10, x(crossedAt))
    const lowest = Math.max(client, ...ends.map(([id]) => laneOf(members, id)))
    const publisher = members.some(({ id }) => id === block.published?.by) ? block.published?.by : undefined
    const turn = publisher === undefined ? client + LANE / 2 : laneOf(members, publisher)
    parts.push(`<path class="wire" d="M6 ${client}V${turn}H${back}V${Math.max(turn, lowest)}"/>`)
    if (publisher !== undefined) parts.push(`<circle class="dot" cx="${back}" cy="${turn}" r="3.5"/>`)
    const lateMs = Math.max(LATE_MS_MIN, blockTimeMs / 2)
    for (const [id, at] of ends) {
      const y = laneOf(members, id)
      const to = Math.max(back + 4, x(at))
      const late = at - block.firstSeenAt > lateMs && !block.replaced ? ' late' : ''
      parts.push(`<path class="wire${late}" d="M${back} ${y}H${to}"/>`)
      parts.push(`<circle class="dot${late}" cx="${to}" cy="${y}" r="${id === 'gateway' ? 4.5 : 3.5}"/>`)
    }
  }
  parts.push(`<rect class="block" x="2" y="${client - 9}" width="${width - 6}" height="18" rx="3"/>`)
  parts.push(`<text x="${middle - 1}" y="${client + 4}">${block.transactions ?? ''}</text>`)
  return parts.join('')
}

/** @param {string | undefined} hash */
function choose(hash) {
  chosen = hash
  element('chosen').setAttribute('aria-live', hash === undefined ? 'off' : 'polite')
  if (last !== undefined) drawLanes(last)
}

element('score').addEventListener('keydown', (event) => {
  if (event.key === 'Escape') return choose(undefined)
  const step = event.key === 'ArrowLeft' ? -1 : event.key === 'ArrowRight' ? 1 : 0
  if (step === 0 || last === undefined) return
  event.preventDefault()
  const { blocks } = last
  const at = blocks.findIndex(({ hash }) => hash === chosen)
  const from = at < 0 ? blocks.length - 1 : at
  choose(blocks[Math.max(0, Math.min(blocks.length - 1, from + step))]?.hash)
})
new ResizeObserver(() => last !== undefined && drawLanes(last)).observe(element('lanes'))
