/** Draws one moment as SVG. Nodes stand on a ring, so none moves when links change. */
import { nameOf } from '#sim/gossip/play.ts'

/** @typedef {import('#sim/gossip/play.ts').Moment} Moment @typedef {{ x: number, y: number }} Point */

/** In this order few of the article's links cross. */
const RING = 'FJIHCADBGEKLMNOPQRSTUVWXYZ'.split('').map((name) => name.charCodeAt(0) - 65)

/** @param {Moment} moment @param {number} chosen */
export function pictureOf({ nodes, sent }, chosen) {
  const ring = RING.filter((node) => node < nodes.length)
  const at = (/** @type {number} */ node) => {
    const angle = (2 * Math.PI * ring.indexOf(node)) / ring.length
    return { x: 350 - 300 * Math.cos(angle), y: 255 - 215 * Math.sin(angle) }
  }
  // Each end draws its own half, because the two may disagree for a moment.
  const links = nodes.flatMap(({ active, lazy, state }, node) =>
    (state === 'dead' ? [] : active).map((peer) => {
      const [a, b] = [at(node), at(peer)]
      return `<path class="link ${lazy.includes(peer) ? 'lazy' : ''}" d="M${a.x} ${a.y}L${(a.x + b.x) / 2} ${(a.y + b.y) / 2}"/>`
    }),
  )
  const circles = nodes.map(({ state, isReached, passive }, node) => {
    const { x, y } = at(node)
    const classes = ['node', state, isReached ? 'reached' : '', node === chosen ? 'chosen' : ''].join(' ')
    const note = `${state === 'well' ? '' : state} [${passive.map(nameOf).sort().join('')}]`
    return `<g class="${classes}" data-node="${node}" transform="translate(${x} ${y})">
      <circle r="17"/><text y="4">${nameOf(node)}</text><text y="${y < 250 ? -24 : 33}">${note}</text></g>`
  })
  return [...links, ...sent.map(({ from, to, kind }) => arrow(at(from), at(to), kind)), ...circles].join('')
}

/** It runs beside the link, so that two which cross are both seen. @param {Point} from @param {Point} to @param {string} kind */
function arrow(from, to, kind) {
  const length = Math.hypot(to.x - from.x, to.y - from.y)
  const degrees = (Math.atan2(to.y - from.y, to.x - from.x) * 180) / Math.PI
  return `<g class="message ${kind}" transform="translate(${from.x} ${from.y}) rotate(${degrees})">
    <path d="M22 7H${length - 22}m-8 -4l8 4l-8 4"/>
    <text y="4" transform="translate(${length / 2} 17) rotate(${Math.abs(degrees) > 90 ? 180 : 0})">${kind}</text></g>`
}
