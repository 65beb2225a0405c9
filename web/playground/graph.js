/** Renders one simulation step as an SVG graph. Nodes are laid out on a ring, so they do not move when links change. */
import { nameOf } from '#sim/gossip/playground.ts'

/** @typedef {import('#sim/gossip/playground.ts').Moment} Moment @typedef {{ x: number, y: number }} Point */

/** The order of nodes on the ring, chosen so that few links of the example network cross. */
const RING = 'FJIHCADBGEKLMNOPQRSTUVWXYZ'.split('').map((name) => name.charCodeAt(0) - 65)

/**
 * Returns the SVG of the nodes, their links and the messages in flight.
 * @param {Moment} moment
 * @param {number} selected index of the node to highlight
 */
export function graphSvg({ nodes, sent }, selected) {
  const ring = RING.filter((node) => node < nodes.length)
  const position = (/** @type {number} */ node) => {
    const angle = (2 * Math.PI * ring.indexOf(node)) / ring.length
    return { x: 350 - 300 * Math.cos(angle), y: 255 - 215 * Math.sin(angle) }
  }
  // Each node gets its own half of a link, because the two ends can briefly disagree about its state.
  const links = nodes.flatMap(({ active, lazy, state }, node) =>
    (state === 'dead' ? [] : active).map((peer) => {
      const a = position(node)
      const b = position(peer)
      return `<path class="link ${lazy.includes(peer) ? 'lazy' : ''}" d="M${a.x} ${a.y}L${(a.x + b.x) / 2} ${(a.y + b.y) / 2}"/>`
    }),
  )
  const circles = nodes.map(({ state, isReached, passive }, node) => {
    const { x, y } = position(node)
    const classes = ['node', state, isReached ? 'reached' : '', node === selected ? 'selected' : ''].join(' ')
    const label = `${state === 'well' ? '' : state} [${passive.map(nameOf).sort().join('')}]`
    return `<g class="${classes}" data-node="${node}" transform="translate(${x} ${y})">
      <circle r="17"/><text y="4">${nameOf(node)}</text><text y="${y < 250 ? -24 : 33}">${label}</text></g>`
  })
  return [
    ...links,
    ...sent.map(({ from, to, kind }) => arrow(position(from), position(to), kind)),
    ...circles,
  ].join('')
}

/**
 * Returns the arrow of a message. It is offset from the link, so that messages in both directions are visible.
 * @param {Point} from
 * @param {Point} to
 * @param {string} kind
 */
function arrow(from, to, kind) {
  const length = Math.hypot(to.x - from.x, to.y - from.y)
  const degrees = (Math.atan2(to.y - from.y, to.x - from.x) * 180) / Math.PI
  return `<g class="message ${kind}" transform="translate(${from.x} ${from.y}) rotate(${degrees})">
    <path d="M22 7H${length - 22}m-8 -4l8 4l-8 4"/>
    <text y="4" transform="translate(${length / 2} 17) rotate(${Math.abs(degrees) > 90 ? 180 : 0})">${kind}</text></g>`
}
