/**
 * Renders the block timeline as SVG, with one column per block and one row per member. A line runs from the
 * block at the node to the master that published it, crosses the feed, and branches to a dot where
 * each member received the block. All rows share one time axis, so simultaneous events line up. Columns are
 * keyed by block hash: a new block shifts the existing columns left without recreating them.
 */
import { byId, invalidate, setHtml } from './dom.js'
import { formatCount } from './format.js'
import { lastRowAboveFeed, renderBlockDetails, renderMemberLabels } from './timeline-labels.js'
import { collapseReplicas } from './timeline-rows.js'

/** @import { BlockTimeline, ClusterStatus, Member } from '../src/cluster/status/contract.ts' */

// Heights in pixels. They must match those of #members and #delays in style.css.
const HEADER_HEIGHT = 22
const ROW_HEIGHT = 30
const FEED_HEIGHT = 16

const DEFAULT_BLOCK_TIME_MS = 1_000
/** Columns are not animated if blocks arrive faster than this. */
const ANIMATED_BLOCK_TIME_MIN_MS = 600
/** A block is marked as late after half a block time, but never sooner than this. */
const LATE_THRESHOLD_MIN_MS = 200
/** A smaller width means that the browser has not laid out the page yet. */
const CHART_WIDTH_MIN = 100
/** The number of blocks by which each arrow key moves the selection. */
const ARROW_KEY_STEPS = new Map([
  ['ArrowLeft', -1],
  ['ArrowRight', 1],
])

/**
 * @typedef {object} Layout
 * @property {readonly Member[]} members
 * @property {readonly BlockTimeline[]} blocks the newest blocks that fit into the chart
 * @property {number} blockTimeMs
 * @property {number} columnWidth
 * @property {number} offsetX left edge of the first column, which is above 0 until the chart is full
 */

/** Rendered columns by block hash. @type {Map<string, { node: SVGGElement, html: string }>} */
const columns = new Map()
/** The block that the user selected, or undefined to follow the served head. @type {string | undefined} */
let selectedHash
/** @type {ClusterStatus | undefined} */
let lastStatus

/** Renders the timeline and its labels. @param {ClusterStatus} status */
export function renderTimeline(status) {
  lastStatus = status
  const { chain } = status
  const gateways = status.members.filter(({ role }) => role === 'gateway')
  const rows = [...status.members.filter(({ role }) => role !== 'gateway'), ...sharedRow(gateways)]
  const chartWidth = byId('chart').clientWidth
  if (chartWidth < CHART_WIDTH_MIN) return
  const columnCount = Math.max(3, Math.floor(chartWidth / (chartWidth < 400 ? 46 : 62)))
  const { members, blocks } = collapseReplicas(rows, status.blocks.slice(-columnCount))
  // Leave a margin so that the rightmost dot is not clipped.
  const columnWidth = (chartWidth - 8) / columnCount
  const offsetX = (columnCount - blocks.length) * columnWidth
  const blockTimeMs = chain.blockTimeMs ?? DEFAULT_BLOCK_TIME_MS
  const layout = { members, blocks, columnWidth, offsetX, blockTimeMs }
  const isRebuilt = renderGrid(layout, chartWidth)
  renderOutages(layout, status.at)
  const selected =
    blocks.find(({ hash }) => hash === selectedHash) ??
    blocks.findLast(({ servedAt }) => servedAt !== null) ??
    blocks.at(-1)
  const selectionX =
    selected === undefined ? -2 * columnWidth : offsetX + blocks.indexOf(selected) * columnWidth
  byId('selection').style.transform = `translateX(${selectionX}px)`
  renderColumns(layout, isRebuilt)
  renderMemberLabels(members, gateways)
  renderBlockDetails(members, selected)
}

/**
 * Merges several gateways into one row, because they serve one head. It is hatched only while all are unavailable.
 * @param {readonly Member[]} gateways
 * @returns {readonly Member[]}
 */
function sharedRow(gateways) {
  const best = gateways.find(({ state }) => state === 'at head') ?? gateways[0]
  if (best === undefined || gateways.length === 1) return gateways
  const outages = gateways
    .map((gateway) => gateway.outages)
    .reduce((common, others) =>
      common.flatMap((a) =>
        others.flatMap((b) => {
          const from = Math.max(a.from, b.from)
          const to = Math.min(a.to ?? Infinity, b.to ?? Infinity)
          return from < to ? { ...a, from, to: to === Infinity ? null : to } : []
        }),
      ),
    )
  return [{ ...best, id: 'gateways', outages }]
}

/** Returns the vertical centre of a member's row. @param {readonly Member[]} members @param {string} id */
function rowY(members, id) {
  const row = members.findIndex((member) => member.id === id)
  return HEADER_HEIGHT + (row + 0.5) * ROW_HEIGHT + (row > lastRowAboveFeed(members) ? FEED_HEIGHT : 0)
}

/** @param {Pick<Layout, 'members'>} layout */
const chartHeight = ({ members }) => HEADER_HEIGHT + members.length * ROW_HEIGHT + FEED_HEIGHT + 2

/**
 * Rebuilds the empty chart if the members or the width have changed.
 * @param {Layout} layout
 * @param {number} chartWidth
 * @returns {boolean} whether the chart was rebuilt
 */
function renderGrid(layout, chartWidth) {
  const { members, columnWidth, blockTimeMs } = layout
  const chart = byId('chart')
  chart.classList.toggle('no-animation', blockTimeMs < ANIMATED_BLOCK_TIME_MIN_MS)
  const key = `${members.map(({ id }) => id)} ${chartWidth}`
  if (chart.dataset['key'] === key) return false
  chart.dataset['key'] = key
  columns.clear()
  const height = chartHeight(layout)
  const feedY = HEADER_HEIGHT + (1 + lastRowAboveFeed(members)) * ROW_HEIGHT + FEED_HEIGHT / 2
  const lines = members.map(({ id }) => `<path class="grid-line" d="M0 ${rowY(members, id)}H${chartWidth}"/>`)
  chart.setAttribute('height', String(height))
  chart.innerHTML = `<defs><pattern id="hatch" width="6" height="6" patternUnits="userSpaceOnUse" patternTransform="rotate(45)"><path d="M0 0V6"/></pattern></defs>
    ${lines.join('')}<path class="feed" d="M0 ${feedY}H${chartWidth}"/>
    <rect id="selection" y="0" height="${height}" width="${columnWidth}" rx="4"/><g id="outages"></g><g id="columns"></g>`
  invalidate('outages')
  return true
}

/**
 * Converts a timestamp to an x coordinate, measured from the left edge of the first column. The scale within a
 * column is logarithmic, so that 20 ms and 200 ms look different at any block time.
 * @param {Layout} layout
 * @param {number} at
 */
function timeToX({ blocks, blockTimeMs, columnWidth }, at) {
  const unitMs = blockTimeMs / 200
  const index = Math.max(
    0,
    blocks.findLastIndex(({ firstSeenAt }) => firstSeenAt <= at),
  )
  const start = blocks[index]?.firstSeenAt ?? at
  const intervalMs = Math.max(1, (blocks[index + 1]?.firstSeenAt ?? start + blockTimeMs) - start)
  const fraction = Math.log1p(Math.max(0, at - start) / unitMs) / Math.log1p(intervalMs / unitMs)
  return (index + Math.min(1, fraction)) * columnWidth
}

/** Hatches the periods in which a member was unavailable. @param {Layout} layout @param {number} now */
function renderOutages(layout, now) {
  const { members, blocks, offsetX } = layout
  const start = blocks[0]?.firstSeenAt ?? now
  const rects = members.flatMap((member) =>
    member.outages.flatMap(({ from, to }) => {
      if ((to ?? now) <= start) return []
      const x = offsetX + (from < start ? 0 : timeToX(layout, from))
      const y = rowY(members, member.id) - 9
      const width = Math.max(2, offsetX + timeToX(layout, to ?? now) - x)
      return [`<rect class="outage" x="${x}" y="${y}" width="${width}" height="18"/>`]
    }),
  )
  setHtml('outages', rects.join(''))
}

/**
 * Adds, moves, updates and removes columns to match the visible blocks.
 * @param {Layout} layout
 * @param {boolean} isRebuilt if true, new columns appear without animation
 */
function renderColumns(layout, isRebuilt) {
  const { blocks, columnWidth, offsetX } = layout
  const visible = new Set(blocks.map(({ hash }) => hash))
  for (const [i, block] of blocks.entries()) {
    const x = offsetX + i * columnWidth
    const column =
      columns.get(block.hash) ?? addColumn(block.hash, isRebuilt ? x : x + columnWidth, isRebuilt)
    column.node.classList.toggle('reorged', block.replaced)
    column.node.style.transform = `translateX(${x}px)`
    const html = columnSvg(block, layout, i)
    if (column.html !== html) column.node.innerHTML = column.html = html
  }
  for (const [hash, { node }] of columns) {
    if (visible.has(hash)) continue
    node.remove()
    columns.delete(hash)
  }
}

/**
 * Adds an empty column at the position from which it slides in.
 * @param {string} hash
 * @param {number} startX
 * @param {boolean} isRebuilt
 */
function addColumn(hash, startX, isRebuilt) {
  const node = document.createElementNS('http://www.w3.org/2000/svg', 'g')
  node.setAttribute('class', isRebuilt ? 'column' : 'column new')
  node.style.transform = `translateX(${startX}px)`
  byId('columns').append(node)
  node.getBoundingClientRect() // forces layout, so that the transition starts here
  node.addEventListener('click', () => selectBlock(hash))
  const column = { node, html: '' }
  columns.set(hash, column)
  return column
}

/**
 * Returns the SVG of one column: a vertical trunk at the time the block was published to the feed, and a
 * horizontal branch to each member's arrival time.
 * @param {BlockTimeline} block
 * @param {Layout} layout
 * @param {number} index of the column
 */
function columnSvg(block, layout, index) {
  const { members, columnWidth, blockTimeMs } = layout
  const clientY = rowY(members, 'client')
  const centreX = columnWidth / 2
  const digits = formatCount(block.number)
  const label = digits.length > 7 ? `…${digits.slice(-3)}` : digits
  /** @type {[string, number][]} */
  const arrivals = Object.entries(block.applied).filter(([id]) => members.some((member) => member.id === id))
  const gateway = members.find(({ role }) => role === 'gateway')?.id
  if (block.servedAt !== null && gateway !== undefined) arrivals.push([gateway, block.servedAt])
  const shapes = [
    `<rect width="${columnWidth}" height="${chartHeight(layout)}" fill="transparent"/>`,
    `<text class="number" x="${centreX}" y="13">${label}</text>`,
  ]
  const publishedAt = block.published?.at ?? Math.min(...arrivals.map(([, at]) => at))
  if (Number.isFinite(publishedAt)) {
    const localX = (/** @type {number} */ at) => timeToX(layout, at) - index * columnWidth
    const trunkX = Math.max(10, localX(publishedAt))
    const publisher = members.some(({ id }) => id === block.published?.by) ? block.published?.by : undefined
    const topY = publisher === undefined ? clientY + ROW_HEIGHT / 2 : rowY(members, publisher)
    const bottomY = Math.max(topY, ...arrivals.map(([id]) => rowY(members, id)))
    shapes.push(`<path class="line" d="M6 ${clientY}V${topY}H${trunkX}V${bottomY}"/>`)
    if (publisher !== undefined) shapes.push(`<circle class="dot" cx="${trunkX}" cy="${topY}" r="3.5"/>`)
    const lateMs = Math.max(LATE_THRESHOLD_MIN_MS, blockTimeMs / 2)
    for (const [id, at] of arrivals) {
      const x = Math.max(trunkX + 4, localX(at))
      const y = rowY(members, id)
      const late = at - block.firstSeenAt > lateMs && !block.replaced ? ' late' : ''
      shapes.push(`<path class="line${late}" d="M${trunkX} ${y}H${x}"/>`)
      shapes.push(`<circle class="dot${late}" cx="${x}" cy="${y}" r="${id === gateway ? 4.5 : 3.5}"/>`)
    }
  }
  shapes.push(`<rect class="block" x="2" y="${clientY - 9}" width="${columnWidth - 6}" height="18" rx="3"/>`)
  shapes.push(`<text x="${centreX - 1}" y="${clientY + 4}">${block.transactions ?? ''}</text>`)
  return shapes.join('')
}

/** Selects a block, or follows the served head again if `hash` is undefined. @param {string | undefined} hash */
function selectBlock(hash) {
  selectedHash = hash
  byId('block-summary').setAttribute('aria-live', hash === undefined ? 'off' : 'polite')
  if (lastStatus !== undefined) renderTimeline(lastStatus)
}

byId('timeline').addEventListener('keydown', (event) => {
  if (event.key === 'Escape') return selectBlock(undefined)
  const step = ARROW_KEY_STEPS.get(event.key)
  if (step === undefined || lastStatus === undefined) return
  event.preventDefault()
  const { blocks } = lastStatus
  const index = blocks.findIndex(({ hash }) => hash === selectedHash)
  const current = index < 0 ? blocks.length - 1 : index
  selectBlock(blocks[Math.max(0, Math.min(blocks.length - 1, current + step))]?.hash)
})
new ResizeObserver(() => lastStatus !== undefined && renderTimeline(lastStatus)).observe(byId('chart'))
