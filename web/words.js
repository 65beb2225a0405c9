/** Numbers, times and signs as people read them. What is not known is a dash, never 0. */

/** @import { Level } from '../src/dashboard/contract.ts' */

const UNKNOWN = '–'

/** @param {unknown} text */
export const escape = (text) => String(text).replace(/[&<>"]/g, (c) => `&#${c.charCodeAt(0)};`)

/** @param {number | null | undefined} value */
export const count = (value) => (value == null ? UNKNOWN : value.toLocaleString('en'))

/** @param {number} n @param {string} word */
export const plural = (n, word) => `${count(n)} ${word}${n === 1 ? '' : 's'}`

/** @param {number} at since 1970 */
export const clockTime = (at) => new Date(at).toLocaleTimeString('en-GB')

/** @param {number | null | undefined} ms */
export function duration(ms) {
  if (ms == null) return UNKNOWN
  if (ms < 9.95) return `${Math.max(0, ms).toFixed(1)} ms`
  if (ms < 1_000) return `${Math.round(ms)} ms`
  if (ms < 60_000) return `${(ms / 1_000).toFixed(ms < 9_950 ? 1 : 0)} s`
  if (ms < 5_400_000) return `${Math.round(ms / 60_000)} min`
  return ms < 172_800_000 ? `${Math.round(ms / 3_600_000)} h` : `${Math.round(ms / 86_400_000)} days`
}

/** Without tenths: for what is only about so long. @param {number} ms */
export const roughly = (ms) => duration(ms).replace('.0 ', ' ')

const UNITS = ['B', 'kB', 'MB', 'GB', 'TB']

/** @param {number | null | undefined} n */
export function bytes(n) {
  if (n == null) return UNKNOWN
  const power = Math.min(UNITS.length - 1, Math.floor(Math.log10(Math.max(1, n)) / 3))
  const value = n / 1_000 ** power
  return `${value < 10 && power > 0 ? value.toFixed(1) : Math.round(value)} ${UNITS[power]}`
}

/** The shape says it as well as the colour: a circle, a triangle, a square. */
const SIGNS = {
  good: '<path d="M8 1a7 7 0 1 0 0 14A7 7 0 0 0 8 1m3.4 5.3-4 4.4a.8.8 0 0 1-1.2 0L4.4 8.8l1.1-1.1 1.3 1.3 3.5-3.8z"/>',
  watch: '<path d="M8 1.2 15.6 14.5H.4zM7.2 6v4.2h1.6V6zm0 5.4V13h1.6v-1.6z" fill-rule="evenodd"/>',
  bad: '<path d="M1.5 1.5h13v13h-13zM7.2 4v5h1.6V4zm0 6.4V12h1.6v-1.6z" fill-rule="evenodd"/>',
}

/** @param {Level} level */
export const sign = (level) =>
  `<svg class="sign ${level}" viewBox="0 0 16 16" aria-hidden="true">${SIGNS[level]}</svg>`

/** @param {string} id @returns {HTMLElement} */
export function element(id) {
  const found = document.getElementById(id)
  if (found === null) throw new Error(`the page has no #${id}`)
  return found
}

/** @type {Map<string, string>} */
const written = new Map()

/**
 * Writes a region only when its text has changed, so that focus, selection and screen readers are left in peace.
 * @param {string} id @param {string} html
 */
export function write(id, html) {
  if (written.get(id) === html) return
  written.set(id, html)
  element(id).innerHTML = html
}

/** The region was made anew and is empty. @param {string} id */
export const forget = (id) => written.delete(id)
