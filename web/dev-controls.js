/** Controls that only a dev cluster offers: buttons that add or stop a member or force a reorg, and an example request. */
import { byId, escapeHtml, setHtml } from './dom.js'
import { pluralize } from './format.js'

/** @import { ClusterStatus } from '../src/cluster/status/contract.ts' */

/** How long the copy button shows its confirmation. */
const COPIED_MS = 1_500

/** Renders the controls, or hides them outside a dev cluster. @param {ClusterStatus} status */
export function renderDevControls({ dev, members }) {
  byId('faults').hidden = dev === null
  byId('example').hidden = dev === null
  if (dev === null) return
  const { stoppable, stopped, replaceBlocks, onDemand, request } = dev
  const buttons = stoppable.map((id) => {
    const isStopped = stopped.includes(id)
    const role = members.find((member) => member.id === id)?.role
    const label = role === undefined || role === id ? id : `${role} ${id}`
    const [verb, name] = id === 'client' ? ['Stop', 'the node'] : ['Kill', escapeHtml(label)]
    return `<button type="button" data-command="${isStopped ? 'start' : 'stop'}" data-id="${escapeHtml(id)}">${isStopped ? 'Start' : verb} ${name}</button>`
  })
  if (replaceBlocks > 0)
    buttons.push(
      `<button type="button" data-command="replaceBlocks">Reorg ${pluralize(replaceBlocks, 'block')}</button>`,
    )
  if (onDemand !== undefined)
    buttons.push(
      `<button type="button" data-command="${onDemand}" data-id="on-demand">${onDemand === 'addReplica' ? 'Add an' : 'Remove the'} on-demand replica</button>`,
    )
  const focused = document.activeElement?.closest('#fault-buttons button')?.getAttribute('data-id')
  setHtml('fault-buttons', buttons.join(''))
  // A button is replaced when its label changes.
  for (const button of byId('fault-buttons').querySelectorAll('button'))
    if (focused && button.dataset['id'] === focused) button.focus({ preventScroll: true })
  setHtml('example-request', escapeHtml(request))
}

/** Sends a fault injection command, and shows the error if it fails. @param {object} command */
async function injectFault(command) {
  const response = await fetch('/commands', {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify(command),
  }).catch(() => undefined)

  let error = ''
  if (response === undefined) error = 'cannot reach the dashboard server'
  else if (!response.ok) error = await response.text()
  byId('fault-error').textContent = error
}

byId('faults').addEventListener('click', ({ target }) => {
  if (!(target instanceof HTMLButtonElement)) return
  void injectFault({ kind: target.dataset['command'], id: target.dataset['id'] })
})

async function copyExample() {
  await navigator.clipboard.writeText(byId('example-request').textContent ?? '')
  byId('copy').textContent = 'Copied'
  setTimeout(() => (byId('copy').textContent = 'Copy'), COPIED_MS)
}
byId('copy').addEventListener('click', () => void copyExample())
