/** Controls that only a dev cluster offers: buttons that kill a member or force a reorg, and an example request. */
import { byId, escapeHtml, setHtml } from './dom.js'
import { pluralize } from './format.js'

/** @import { DevCapabilities } from '../src/dashboard/contract.ts' */

/** How long the copy button shows its confirmation. */
const COPIED_MS = 1_500

/** Renders the controls, or hides them outside a dev cluster. @param {DevCapabilities | null} dev */
export function renderDevControls(dev) {
  byId('faults').hidden = dev === null
  byId('example').hidden = dev === null
  if (dev === null) return
  const { kill, replaceBlocks, request } = dev
  const killButtons = kill.map(
    (id) =>
      `<button type="button" data-kill="${escapeHtml(id)}" aria-label="Kill ${escapeHtml(id)}">${escapeHtml(id)}</button>`,
  )
  const reorgButton =
    replaceBlocks === 0
      ? ''
      : `<span>or</span><button type="button" data-reorg>Reorg ${pluralize(replaceBlocks, 'block')}</button>`
  setHtml(
    'faults',
    `<span>Kill</span>${killButtons.join('')}${reorgButton}<span id="fault-error" role="alert"></span>`,
  )
  setHtml('example-request', escapeHtml(request))
}

/** Sends a fault injection command, and shows the error if it fails. @param {object} command */
async function injectFault(command) {
  const response = await fetch('/commands', {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify(command),
  }).catch(() => undefined)
  const error =
    response === undefined ? 'cannot reach the dashboard server' : response.ok ? '' : await response.text()
  byId('fault-error').textContent = error
}

byId('faults').addEventListener('click', ({ target }) => {
  if (!(target instanceof HTMLButtonElement)) return
  const { kill } = target.dataset
  void injectFault(kill === undefined ? { kind: 'replaceBlocks' } : { kind: 'kill', id: kill })
})

async function copyExample() {
  await navigator.clipboard.writeText(byId('example-request').textContent ?? '')
  byId('copy').textContent = 'Copied'
  setTimeout(() => (byId('copy').textContent = 'Copy'), COPIED_MS)
}
byId('copy').addEventListener('click', () => void copyExample())
