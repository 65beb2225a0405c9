/** Draws the one document that the stream sends, whole each time. */
import { drawCosts, drawEvents, drawIndependence, drawLoad } from './below.js'
import { drawLanes } from './lanes.js'
import { drawFigures, drawVerdict } from './top.js'
import { drawOffers } from './try.js'
import { clockTime, duration, roughly, write } from './words.js'

/** @import { ClusterStatus, Verdict } from '../src/dashboard/contract.ts' */

/** The server sends something each second. */
const SILENT_MS = 3_000
const SECOND_MS = 1_000
const MARKS = { good: '', watch: '▲ ', bad: '■ ' }

/** @type {ClusterStatus | undefined} */
let status
let heardAt = 0
/** The server's clock minus this one. */
let aheadMs = 0

const isLost = () => status !== undefined && Date.now() - heardAt > SILENT_MS

/** Without a gateway, the page cannot know what users get. */
const isGatewayGone = () =>
  status?.members.some(({ role, state }) => role === 'gateway' && state === 'down') === true

/** An old "all is well" is worse than none. @returns {Verdict} */
const silence = () => ({
  level: 'bad',
  title: 'This page has lost its server',
  effect: `What is below was so at ${clockTime(heardAt)}.`,
  since: heardAt + aheadMs,
  advice: 'Wait: the page tries again by itself. In a terminal, drover status tells the same.',
})

function draw() {
  if (status === undefined) return
  const { chain, members, traffic, events, dev } = status
  const verdict = isLost() ? silence() : status.verdict
  document.title = `${MARKS[verdict.level]}Drover: ${verdict.title}`
  write('chain', chain.id === null ? 'no chain yet' : `chain ${chain.id}${paceText(chain.blockTimeMs)}`)
  drawVerdict(verdict)
  drawFigures(status)
  drawLanes(status)
  drawIndependence(status.independence)
  drawLoad(traffic)
  drawCosts(members)
  drawEvents(events)
  drawOffers(dev)
  tick()
}

/** @param {number | null} ms */
function paceText(ms) {
  if (ms === null) return ''
  return ` · a block every ${roughly(ms > 500 ? Math.round(ms / 100) * 100 : ms)}`
}

/** Updates the figures that change with time alone. */
function tick() {
  const now = Date.now() + aheadMs
  for (const each of document.querySelectorAll('[data-since]')) {
    const seconds = Math.max(1, Math.round((now - Number(each.getAttribute('data-since'))) / SECOND_MS))
    each.textContent = duration(seconds * SECOND_MS).replace('.0', '')
  }
  document.body.classList.toggle('lost', isLost())
  document.body.classList.toggle('old', isLost() || isGatewayGone())
  write('connection', status === undefined ? 'connecting …' : isLost() ? 'lost' : 'live')
}

function listen() {
  const stream = new EventSource('/stream')
  stream.addEventListener('message', ({ data }) => {
    status = /** @type {ClusterStatus} */ (JSON.parse(data))
    heardAt = Date.now()
    aheadMs = status.at - heardAt
    draw()
  })
  // A browser retries a broken connection, but gives up after an HTTP error, such as a proxy's 502.
  stream.addEventListener('error', () => {
    stream.close()
    setTimeout(listen, SECOND_MS)
  })
}

listen()
setInterval(() => (isLost() ? draw() : tick()), SECOND_MS)
tick()
