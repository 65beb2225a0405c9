/** DOM helpers of the dashboard: element lookup, HTML escaping, status icons and updates that skip unchanged HTML. */

/** @import { Level } from '../src/cluster/status/contract.ts' */

/**
 * Returns the element with this id.
 * @param {string} id
 * @returns {HTMLElement}
 * @throws if there is no such element
 */
export function byId(id) {
  const element = document.getElementById(id)
  if (element === null) throw new Error(`element #${id} not found`)
  return element
}

/** The HTML last rendered into each element, by id. @type {Map<string, string>} */
const rendered = new Map()

/**
 * Sets an element's HTML unless it is unchanged, which preserves focus and selection and avoids repeated
 * screen reader announcements.
 * @param {string} id
 * @param {string} html
 */
export function setHtml(id, html) {
  if (rendered.get(id) === html) return
  rendered.set(id, html)
  byId(id).innerHTML = html
}

/** Forces the next `setHtml` to write. Call it after recreating the element. @param {string} id */
export const invalidate = (id) => rendered.delete(id)

/** Escapes text for use in HTML content or a double-quoted attribute. @param {unknown} text */
export const escapeHtml = (text) => String(text).replace(/[&<>"]/g, (c) => `&#${c.charCodeAt(0)};`)

/** Each level has its own shape (circle, triangle, square, ring), so that colour is not the only cue. */
const ICON_PATHS = {
  ok: '<path d="M8 1a7 7 0 1 0 0 14A7 7 0 0 0 8 1m3.4 5.3-4 4.4a.8.8 0 0 1-1.2 0L4.4 8.8l1.1-1.1 1.3 1.3 3.5-3.8z"/>',
  warning: '<path d="M8 1.2 15.6 14.5H.4zM7.2 6v4.2h1.6V6zm0 5.4V13h1.6v-1.6z" fill-rule="evenodd"/>',
  unknown:
    '<path d="M8 1a7 7 0 1 0 0 14A7 7 0 0 0 8 1m0 2a5 5 0 1 1 0 10A5 5 0 0 1 8 3" fill-rule="evenodd"/>',
  critical: '<path d="M1.5 1.5h13v13h-13zM7.2 4v5h1.6V4zm0 6.4V12h1.6v-1.6z" fill-rule="evenodd"/>',
}

/** Returns the inline SVG icon of a severity level. @param {Level} level */
export const statusIcon = (level) =>
  `<svg class="icon ${level}" viewBox="0 0 16 16" aria-hidden="true">${ICON_PATHS[level]}</svg>`
