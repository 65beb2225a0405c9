/**
 * Entry point of the gossip playground. Its only state is the list of user actions and the current step. After
 * each change, the simulation is replayed from the seed.
 */
import { NODES_MAX, nameOf, play } from '#sim/gossip/playground.ts'
import { byId, renderTable } from './dom.js'
import { graphSvg } from './graph.js'

/** @import { Action, Moment, Script } from '#sim/gossip/playground.ts' */

const STEP_MS = 600
/** Node F, from which the article broadcasts. */
const EXAMPLE_ROOT = 5
const ACTION_KINDS = /** @type {const} */ (['broadcast', 'add', 'slow', 'kill', 'cycle'])

/** @type {Action[]} */
let actions = []
/** @type {Moment[]} */
let moments = []
let step = 0
let selected = 0
let timer = 0

function replay() {
  const [seed, preset, mode] = ['seed', 'preset', 'mode'].map((id) => byId(id).value)
  moments = play(/** @type {Script} */ ({ seed, preset, mode, actions }))
}

function reset() {
  actions = []
  selected = byId('preset').value === 'article' ? EXAMPLE_ROOT : 0
  replay()
  goToStep(0)
}

/** Inserts an action after the current one, discards any later ones, and plays it. @param {Action['kind']} kind */
function addAction(kind) {
  actions = [...actions.slice(0, (moments[step]?.action ?? -1) + 1), { kind, node: selected }]
  replay()
  playFrom(moments.findIndex(({ action }) => action === actions.length - 1))
}

/** Animates the steps from this one to the last. @param {number} from */
function playFrom(from) {
  goToStep(from)
  if (step < moments.length - 1) timer = setTimeout(() => playFrom(step + 1), STEP_MS)
}

/** Stops the animation and shows this step. @param {number} to */
function goToStep(to) {
  clearTimeout(timer)
  step = Math.max(0, Math.min(to, moments.length - 1))
  render()
}

function render() {
  const moment = /** @type {Moment} */ (moments[step])
  const { nodes, broadcasts } = moment
  selected = Math.min(selected, nodes.length - 1)
  if (byId('node').children.length !== nodes.length)
    byId('node').replaceChildren(...nodes.map((_, node) => new Option(nameOf(node), `${node}`)))
  byId('node').value = `${selected}`
  for (const kind of ACTION_KINDS) byId(kind).disabled = kind !== 'cycle' && nodes[selected]?.state === 'dead'
  byId('add').disabled ||= nodes.length >= NODES_MAX
  byId('graph').innerHTML = graphSvg(moment, selected)
  byId('step').textContent = `step ${step} of ${moments.length - 1}`
  const peersMax = Math.max(...nodes.map(({ active, passive }) => active.length + passive.length))
  byId('note').textContent =
    `Payload counts include the initial message to the origin. No node has more than ${peersMax} peers in its views.`
  const rows = broadcasts.map((counts, i) => [
    i + 1,
    counts.payloads,
    counts.ihave,
    counts.prune,
    counts.graft,
    counts.reached,
  ])
  renderTable('counts', ['Broadcast', 'Payloads', 'IHAVE', 'PRUNE', 'GRAFT', 'Reached'], rows)
  byId('log').textContent = moments
    .slice(0, step + 1)
    .flatMap(({ log }) => log)
    .join('\n')
  byId('log').scrollTop = byId('log').scrollHeight
}

/** @param {string | null | undefined} node */
function selectNode(node) {
  selected = Number(node ?? selected)
  render()
}

for (const kind of ACTION_KINDS) byId(kind).onclick = () => addAction(kind)
byId('reset').onclick = byId('preset').onchange = reset
byId('mode').onchange = byId('seed').onchange = () => {
  replay()
  goToStep(moments.length)
}
byId('back').onclick = () => goToStep(step - 1)
byId('forward').onclick = () => goToStep(step + 1)
byId('play').onclick = () => playFrom(step + 1)
byId('end').onclick = () => goToStep(moments.length)
byId('node').onchange = () => selectNode(byId('node').value)
byId('graph').onclick = ({ target }) =>
  selectNode(/** @type {Element} */ (target).closest('.node')?.getAttribute('data-node'))
reset()
