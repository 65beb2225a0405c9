/** Formats numbers, durations and sizes for display. An unknown value is shown as a dash, never as 0. */

export const UNKNOWN = '–'

/** Formats a number with thousands separators. @param {number | null | undefined} value */
export const formatCount = (value) => (value == null ? UNKNOWN : value.toLocaleString('en'))

/** Formats a rate. Only exactly none is shown as 0. @param {number | null} perSecond */
export function formatRate(perSecond) {
  if (perSecond === null) return UNKNOWN
  if (perSecond === 0 || perSecond >= 9.95) return formatCount(Math.round(perSecond))
  return perSecond < 0.05 ? '<0.1' : perSecond.toFixed(1)
}

/** Formats a count with its noun: `1 block`, `3 blocks`. @param {number} count @param {string} noun */
export const pluralize = (count, noun) => `${formatCount(count)} ${noun}${count === 1 ? '' : 's'}`

/** Formats a timestamp as 24-hour local time. @param {number} unixMs */
export const formatTime = (unixMs) => new Date(unixMs).toLocaleTimeString('en-GB')

/** Formats a duration in a suitable unit, from `0.8 ms` to `3 days`. @param {number | null | undefined} ms */
export function formatDuration(ms) {
  if (ms == null) return UNKNOWN
  if (ms < 9.95) return `${Math.max(0, ms).toFixed(1)} ms`
  if (ms < 1_000) return `${Math.round(ms)} ms`
  if (ms < 60_000) return `${(ms / 1_000).toFixed(ms < 9_950 ? 1 : 0)} s`
  if (ms < 5_400_000) return `${Math.round(ms / 60_000)} min`
  return ms < 172_800_000 ? `${Math.round(ms / 3_600_000)} h` : `${Math.round(ms / 86_400_000)} days`
}

/** Formats an approximate duration, without a trailing `.0`. @param {number} ms */
export const formatApproxDuration = (ms) => formatDuration(ms).replace('.0 ', ' ')

const BYTE_UNITS = ['B', 'kB', 'MB', 'GB', 'TB']

/** Formats a size in decimal units (1 kB is 1,000 bytes). @param {number | null | undefined} bytes */
export function formatBytes(bytes) {
  if (bytes == null) return UNKNOWN
  const power = Math.min(BYTE_UNITS.length - 1, Math.floor(Math.log10(Math.max(1, bytes)) / 3))
  const value = bytes / 1_000 ** power
  return `${value < 10 && power > 0 ? value.toFixed(1) : Math.round(value)} ${BYTE_UNITS[power]}`
}

/** Formats a fraction as a percentage. Only exactly none or all is shown as 0 or 100. @param {number} share */
export const formatShare = (share) =>
  `${Number.isInteger(share) ? 100 * share : Math.min(99.9, Math.max(0.1, 100 * share)).toFixed(1)} %`
