/** The page keeps a list of actions and a place in time. Everything else is played again from the seed. */
import { NODES_MAX, nameOf, play } from '#sim/gossip/play.ts'
import { byId, fillTable } from './elements.js'
import { pictureOf } from './picture.js'

/** @import { Action, Moment, Script } from '#sim/gossip/play.ts' */

const STEP_MS = 600
const ARTICLE_ROOT = 5
const KINDS = /** @type {const} */ (['broadcast', 'add', 'slow', 'kill', 'cycle'])

/** @type {Action[]} */
let actions = []
/** @type {Moment[]} */
let moments = []
let place = 0
let chosen = 0
let timer = 0

function replay() {
  const [seed, preset, mode] = ['seed', 'preset', 'mode'].map((id) => byId(id).value)
  moments = play(/** @type {Script} */ ({ seed, preset, mode, actions }))
}

function reset() {
  actions = []
  chosen = byId('preset').value === 'article' ? ARTICLE_ROOT : 0
  replay()
  go(0)
}

/** It follows the action that is shown, and replaces all later ones. @param {Action['kind']} kind */
function act(kind) {
  actions = [...actions.slice(0, (moments[place]?.action ?? -1) + 1), { kind, node: chosen }]
  replay()
  run(moments.findIndex(({ action }) => action === actions.length - 1))
}

/** @param {number} from */
function run(from) {
  go(from)
  if (place < moments.length - 1) timer = setTimeout(() => run(place + 1), STEP_MS)
}

/** @param {number} to */
function go(to) {
  clearTimeout(timer)
  place = Math.max(0, Math.min(to, moments.length - 1))
  show()
}

function show() {
  const moment = /** @type {Moment} */ (moments[place])
  const { nodes, broadcasts } = moment
  chosen = Math.min(chosen, nodes.length - 1)
  if (byId('node').children.length !== nodes.length)
    byId('node').replaceChildren(...nodes.map((_, node) => new Option(nameOf(node), `${node}`)))
  byId('node').value = `${chosen}`
  for (const kind of KINDS) byId(kind).disabled = kind !== 'cycle' && nodes[chosen]?.state === 'dead'
  byId('add').disabled ||= nodes.length >= NODES_MAX
  byId('picture').innerHTML = pictureOf(moment, chosen)
  byId('place').textContent = `step ${place} of ${moments.length - 1}`
  const known = Math.max(...nodes.map(({ active, passive }) => active.length + passive.length))
  byId('known').textContent =
    `Payloads include the one that a client gives to the origin. No node knows more than ${known} others.`
  const rows = broadcasts.map((one, i) => [i + 1, one.payloads, one.ihave, one.prune, one.graft, one.reached])
  fillTable('counts', ['broadcast', 'payloads', 'ihave', 'prune', 'graft', 'reached'], rows)
  byId('log').textContent = moments
    .slice(0, place + 1)
    .flatMap(({ log }) => log)
    .join('\n')
  byId('log').scrollTop = byId('log').scrollHeight
}

/** @param {string | null | undefined} node */
function choose(node) {
  chosen = Number(node ?? chosen)
  show()
}

for (const kind of KINDS) byId(kind).onclick = () => act(kind)
byId('reset').onclick = byId('preset').onchange = reset
byId('mode').onchange = byId('seed').onchange = () => {
  replay()
  go(moments.length)
}
byId('back').onclick = () => go(place - 1)
byId('forward').onclick = () => go(place + 1)
byId('run').onclick = () => run(place + 1)
byId('end').onclick = () => go(moments.length)
byId('node').onchange = () => choose(byId('node').value)
byId('picture').onclick = ({ target }) =>
  choose(/** @type {Element} */ (target).closest('.node')?.getAttribute('data-node'))
reset()
