/** What a person may try in a dev cluster: break it, and ask it. */
import { element, escape, plural, write } from './words.js'

/** @import { DevCapabilities } from '../src/dashboard/contract.ts' */

const COPIED_MS = 1_500

/** @param {DevCapabilities | null} dev */
export function drawOffers(dev) {
  element('break').hidden = dev === null
  element('ask-it').hidden = dev === null
  if (dev === null) return
  const { kill, replaceBlocks, request } = dev
  const kills = kill.map(
    (id) =>
      `<button type="button" data-kill="${escape(id)}" aria-label="Kill ${escape(id)}">${escape(id)}</button>`,
  )
  const replace =
    replaceBlocks === 0
      ? ''
      : `<span>or</span><button type="button" data-replace>replace ${plural(replaceBlocks, 'block')}</button>`
  write(
    'break',
    `<span>Try it: kill</span>${kills.join('')}${replace}<span id="refused" role="alert"></span>`,
  )
  write('request', escape(request))
}

/** @param {object} order */
async function send(order) {
  const response = await fetch('/orders', {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify(order),
  }).catch(() => undefined)
  const why =
    response === undefined ? 'the page has lost its server' : response.ok ? '' : await response.text()
  element('refused').textContent = why
}

element('break').addEventListener('click', ({ target }) => {
  if (!(target instanceof HTMLButtonElement)) return
  const { kill } = target.dataset
  void send(kill === undefined ? { kind: 'replaceBlocks' } : { kind: 'kill', id: kill })
})

async function copy() {
  await navigator.clipboard.writeText(element('request').textContent ?? '')
  element('copy').textContent = 'Copied'
  setTimeout(() => (element('copy').textContent = 'Copy'), COPIED_MS)
}
element('copy').addEventListener('click', () => void copy())
