/** Parses human-readable durations, sizes and history limits. */
import type { Horizon } from './options.ts'

const MILLISECONDS: Record<string, number> = { ms: 1, s: 1_000, m: 60_000, h: 3_600_000, d: 86_400_000 }
const BYTES: Record<string, number> = {
  B: 1,
  KB: 1_000,
  MB: 1e6,
  GB: 1e9,
  TB: 1e12,
  KiB: 1_024,
  MiB: 1_048_576,
  GiB: 1_073_741_824,
  TiB: 1_099_511_627_776,
}

const DURATION_PART = /(\d+(?:\.\d+)?) ?(ms|s|m|h|d)/gy

/**
 * Parses a duration such as `250ms` or `1.5m` into milliseconds, also in Go's forms `1m30s` and `0`. Returns undefined
 * if it is malformed.
 */
export function parseDuration(text: string): number | undefined {
  if (text === '0') return 0

  const parts = [...text.matchAll(DURATION_PART)]
  if (parts.length === 0 || parts.map(([part]) => part).join('') !== text) return undefined
  return parts.reduce((sum, part) => sum + (scaled(part, MILLISECONDS) as number), 0)
}

/**
 * Parses a size such as `900KB` or `64 MiB` into bytes. A bare number is bytes. Returns undefined if it is
 * malformed.
 */
export function parseBytes(text: string): number | undefined {
  const withUnit = /^\d+$/.test(text) ? `${text}B` : text
  return scaled(/^(\d+(?:\.\d+)?) ?((?:[KMGT]i?)?B)$/.exec(withUnit), BYTES)
}

/**
 * Parses a history limit: `128` (blocks), `12h`, `20GB`, `all`, or one of the first two with a size, as in
 * `12h,20GB`. Returns undefined if it is malformed.
 */
export function parseHorizon(text: string): Horizon | undefined {
  const bounds = text.split(',').map((part) => parseBound(part.trim()))
  if (bounds.length === 1) return bounds[0]

  const age = bounds.find((bound) => bound?.kind === 'blocks' || bound?.kind === 'time')
  const size = bounds.find((bound) => bound?.kind === 'bytes')
  return bounds.length === 2 && age && size ? { ...age, bytes: size.bytes } : undefined
}

function parseBound(text: string): Horizon | undefined {
  if (text.toLowerCase() === 'all') return { kind: 'all' }
  if (/^\d{1,15}$/.test(text)) return { kind: 'blocks', blocks: Number(text) }

  const milliseconds = parseDuration(text)
  if (milliseconds !== undefined) return { kind: 'time', seconds: Math.ceil(milliseconds / 1_000) }

  const bytes = parseBytes(text)
  return bytes === undefined ? undefined : { kind: 'bytes', bytes }
}

/** Multiplies a matched number by its matched unit, and rounds the result. Returns undefined without a match. */
function scaled(match: RegExpExecArray | null, units: Record<string, number>): number | undefined {
  return match === null ? undefined : Math.round(Number(match[1]) * (units[match[2] as string] as number))
}
