/**
 * Decodes the options of the `debug_trace*` methods: geth's `TraceConfig` and `TraceCallConfig`
 * (eth/tracers/api.go).
 */
import { failed } from '#ethereum/rpc/server/errors.ts'
import { type DecodeTarget, goKind, quantity } from './geth-hex.ts'
import {
  fieldNames,
  inside,
  isInt,
  type Location,
  objectOf,
  rootOf,
  structFields,
  typeMismatch,
} from './go-struct.ts'
import type { HeaderOverrides, StateOverrides } from '#ethereum/chain/call-input.ts'
import {
  accountOverrides,
  checkBlockOverrides,
  headerOverrides,
  type RawBlockOverrides,
} from './overrides.ts'

/** Options of the default tracer (the struct logger), which reports every opcode. */
export interface StepOptions {
  readonly enableMemory?: boolean
  readonly disableStack?: boolean
  readonly disableStorage?: boolean
  readonly enableReturnData?: boolean
  /** Maximum size of the output in bytes. 0 means no limit, and a negative value means no steps. */
  readonly limit?: number
}

export interface TraceConfig extends StepOptions {
  readonly tracer?: string
  /** A Go duration, read by {@link durationMs}. */
  readonly timeout?: string
  /** Tracer-specific options, passed on without decoding. */
  readonly tracerConfig?: unknown
}

export interface TraceCallConfig extends TraceConfig {
  readonly stateOverrides?: StateOverrides
  readonly blockOverrides?: HeaderOverrides
  readonly txIndex?: bigint
}

type Read = (value: unknown, at: Location) => unknown

/** This table and the next map each field of geth's struct to Drover's name for it and to its decoder. */
const FIELDS = {
  EnableMemory: ['enableMemory', kind('boolean', 'bool')],
  DisableStack: ['disableStack', kind('boolean', 'bool')],
  DisableStorage: ['disableStorage', kind('boolean', 'bool')],
  EnableReturnData: ['enableReturnData', kind('boolean', 'bool')],
  Limit: ['limit', kind('number', 'int')],
  Tracer: ['tracer', kind('string', 'string')],
  Timeout: ['timeout', kind('string', 'string')],
  TracerConfig: ['tracerConfig', (value) => value],
} as const satisfies Record<string, readonly [ours: string, read: Read]>
const CALL_FIELDS = {
  ...FIELDS,
  StateOverrides: ['stateOverrides', accountOverrides],
  BlockOverrides: ['blockOverrides', headerOverrides],
  TxIndex: ['txIndex', (value, { index }) => quantity(value, 64, { index, type: 'hexutil.Uint' })],
} as const satisfies Record<string, readonly [ours: string, read: Read]>

/**
 * Decodes parameter `index` as geth's `TraceConfig`.
 *
 * @throws RpcFailure
 */
export function traceConfig(value: unknown, index: number): TraceConfig {
  return read(value, { index, type: 'tracers.TraceConfig' }, FIELDS)
}

/**
 * Decodes parameter `index` as geth's `TraceCallConfig`, which adds overrides and `txIndex` to `TraceConfig`.
 *
 * @throws RpcFailure
 */
export function traceCallConfig(value: unknown, index: number): TraceCallConfig {
  const config = read(value, { index, type: 'tracers.TraceCallConfig' }, CALL_FIELDS)

  // Check the range of the block overrides last, because an invalid field takes precedence.
  const { blockOverrides } = config as { readonly blockOverrides?: RawBlockOverrides }
  return blockOverrides === undefined
    ? config
    : { ...config, blockOverrides: checkBlockOverrides(blockOverrides) }
}

/** Decodes the `fields` of a JSON object into an object with Drover's names. As in Go, null unsets a field. */
function read(
  value: unknown,
  { index, type }: DecodeTarget,
  fields: Readonly<Record<string, readonly [string, Read]>>,
): object {
  const at = rootOf(index)
  const out: Record<string, unknown> = {}
  for (const [name, given, key] of structFields(
    objectOf(value, at, type),
    fieldNames(...Object.keys(fields)),
  )) {
    const [ours, readField] = fields[name] as readonly [string, Read]
    if (given === null) delete out[ours]
    else out[ours] = readField(given, inside(at, key))
  }
  return out
}

/** Returns the decoder for a primitive, given its JavaScript and Go types. A number must be an integer. */
function kind(js: 'boolean' | 'number' | 'string', go: string): Read {
  return (value, at) => {
    if (typeof value === js && (typeof value !== 'number' || isInt(value))) return value
    const what = typeof value === 'number' && js === 'number' ? `number ${value}` : goKind(value)
    throw typeMismatch(what, at, go)
  }
}

const UNITS_MS: Readonly<Record<string, number>> = {
  ns: 1e-6, us: 1e-3, µs: 1e-3, μs: 1e-3, ms: 1, s: 1_000, m: 60_000, h: 3_600_000,
} // biome-ignore format: one table

/**
 * The longest duration that is parsed. No real one is longer, and splitting a string takes a hundred times
 * its size in memory.
 */
const DURATION_CHARACTERS_MAX = 1_000

/**
 * Parses a duration such as `1m30s`, `300ms` or `-1.5h` into milliseconds, as Go's `time.ParseDuration` does.
 *
 * @throws RpcFailure with Go's message
 */
export function durationMs(text: string): number {
  const quoted = JSON.stringify(text)
  if (text.length > DURATION_CHARACTERS_MAX) throw failed('server', `time: invalid duration ${quoted}`)

  const [, sign, rest = ''] = /^([-+]?)(.*)$/s.exec(text) ?? []
  if (rest === '0') return 0

  // Split the text into pairs of a number and a unit, which must cover all of it.
  const parts = [...rest.matchAll(/(\d+\.?\d*|\.\d+)([^\d.]*)/gy)]
  if (parts.length === 0 || parts.reduce((sum, [part]) => sum + part.length, 0) !== rest.length)
    throw failed('server', `time: invalid duration ${quoted}`)

  let ms = 0
  for (const [, number, unit = ''] of parts) {
    if (unit === '') throw failed('server', `time: missing unit in duration ${quoted}`)
    const unitMs = Object.hasOwn(UNITS_MS, unit) ? UNITS_MS[unit] : undefined
    if (unitMs === undefined)
      throw failed('server', `time: unknown unit ${JSON.stringify(unit)} in duration ${quoted}`)
    ms += Number(number) * unitMs
  }
  return sign === '-' ? -ms : ms
}
