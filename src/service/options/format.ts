/** Formats option values for display: redacts secrets, adds units to quantities, and aligns tables. */
import type { Horizon, OptionSpec } from '#base/lib/options.ts'
import type { LimitUnit } from '#base/lib/limit.ts'
import { REDACTED, redactUrl } from '#base/lib/url-format.ts'

/** Formats an option's value, with secrets redacted. Returns an empty string if the option is not set. */
export function formatValue(spec: OptionSpec, value: unknown): string {
  if (value === undefined) return ''
  if (spec.secret === 'value') return REDACTED
  if (Array.isArray(value)) return value.map((one) => formatText(spec, String(one))).join(',')
  if (value === Number.MAX_SAFE_INTEGER && value === spec.aliases?.max) return 'max'
  if (spec.type === 'bytes') return formatQuantity(Number(value), 'bytes')
  if (spec.type === 'duration') return formatQuantity(Number(value), 'ms')
  if (spec.type === 'horizon') return formatHorizon(value as Horizon)
  return formatText(spec, String(value))
}

/**
 * Formats a horizon, which is a limit on history in blocks, time or bytes, as a text that `parseHorizon`
 * accepts.
 */
function formatHorizon(horizon: Horizon): string {
  if (horizon.kind === 'all') return 'all'

  const limits: string[] = []
  if (horizon.kind === 'blocks') limits.push(String(horizon.blocks))
  else if (horizon.kind === 'time') limits.push(formatQuantity(1_000 * horizon.seconds, 'ms'))
  if (horizon.bytes !== undefined) limits.push(formatSize(horizon.bytes))
  return limits.join()
}

/** Formats a size without spaces or commas, so that it can be part of an option's value. */
function formatSize(bytes: number): string {
  return bytes % 1e9 === 0 ? `${bytes / 1e9}GB` : formatQuantity(bytes, 'bytes').replaceAll(/[ ,]/g, '')
}

function formatText(spec: OptionSpec, text: string): string {
  return spec.secret === 'url' ? redactUrl(text) : text
}

const BYTES = [
  [1_073_741_824, 'GiB'],
  [1_048_576, 'MiB'],
  [1_024, 'KiB'],
] as const
const MILLISECONDS = [
  [3_600_000, 'h'],
  [60_000, 'm'],
  [1_000, 's'],
] as const

/** Formats a quantity exactly, in the largest unit that leaves no fraction. */
export function formatQuantity(value: number, unit: LimitUnit): string {
  if (unit !== 'bytes' && unit !== 'ms') return `${value.toLocaleString('en')} ${unit}`
  return unit === 'bytes' ? formatBytes(value) : formatMilliseconds(value)
}

function formatBytes(bytes: number): string {
  for (const [size, name] of BYTES) if (bytes >= size && bytes % size === 0) return `${bytes / size} ${name}`
  return `${bytes.toLocaleString('en')} B`
}

function formatMilliseconds(ms: number): string {
  for (const [size, name] of MILLISECONDS) if (ms >= size && ms % size === 0) return `${ms / size}${name}`
  return `${ms.toLocaleString('en').replaceAll(',', '')}ms`
}

/** Aligns rows into lines of text. Each column is as wide as its widest cell, plus two spaces. */
export function formatColumns(rows: readonly (readonly string[])[]): string[] {
  const widths: number[] = []
  for (const row of rows)
    for (const [at, cell] of row.entries()) widths[at] = Math.max(widths[at] ?? 0, cell.length)

  return rows.map((row) =>
    row
      .map((cell, at) => cell.padEnd((widths[at] ?? 0) + 2))
      .join('')
      .trimEnd(),
  )
}
