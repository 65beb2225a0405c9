/**
 * Decodes the options of the `debug_trace*` methods: geth's `TraceConfig` and `TraceCallConfig`
 * (eth/tracers/api.go).
 */
import { failed } from '#ethereum/rpc/server/errors.ts'
import { cannotUnmarshal, goKind, type DecodeTarget, quantity } from './geth-hex.ts'
import { fieldNames, objectOf, unmarshal, type DecodeState, structFields } from './go-struct.ts'
import type { HeaderOverrides, StateOverrides } from '#ethereum/chain/call-input.ts'
import { accountOverrides, headerOverrides, checkBlockOverrides } from './overrides.ts'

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

type Read = (value: unknown, into: DecodeTarget, state: DecodeState) => unknown

/** This table and the next two map each field of geth's struct to Drover's name for it and to its decoder. */
const STEP_FIELDS = {
  EnableMemory: ['enableMemory', kind('boolean', 'bool')],
  DisableStack: ['disableStack', kind('boolean', 'bool')],
  DisableStorage: ['disableStorage', kind('boolean', 'bool')],
  EnableReturnData: ['enableReturnData', kind('boolean', 'bool')],
  Limit: ['limit', kind('number', 'int')],
} as const satisfies Record<string, readonly [ours: string, read: Read]>
const FIELDS = {
  ...STEP_FIELDS,
  Tracer: ['tracer', kind('string', 'string')],
  Timeout: ['timeout', kind('string', 'string')],
  TracerConfig: ['tracerConfig', (value) => value],
} as const satisfies Record<string, readonly [ours: string, read: Read]>
const CALL_FIELDS = {
  ...FIELDS,
  StateOverrides: [
    'stateOverrides',
    (value, { index }, state) =>
      accountOverrides(value, { index, field: 'TraceCallConfig.StateOverrides' }, state),
  ],
  BlockOverrides: [
    'blockOverrides',
    (value, { index }, state) =>
      checkBlockOverrides(headerOverrides(value, { index, field: 'TraceCallConfig.BlockOverrides' }, state)),
  ],
  TxIndex: ['txIndex', (value, into) => quantity(value, 64, { ...into, type: 'hexutil.Uint' })],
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
  return read(value, { index, type: 'tracers.TraceCallConfig' }, CALL_FIELDS)
}

/**
 * Returns a field's path as Go prints it in errors, including the embedded structs that contain the field.
 */
function pathOf(name: string, struct: string): string {
  const within = name in STEP_FIELDS ? `Config.${name}` : name
  return struct === 'TraceCallConfig' && name in FIELDS
    ? `${struct}.TraceConfig.${within}`
    : `${struct}.${within}`
}

/**
 * Decodes the `fields` of a JSON object into an object with Drover's names. As in Go, null unsets a field, and
 * the first type mismatch is kept in `state` and reported when decoding ends.
 */
function read(
  value: unknown,
  into: DecodeTarget,
  fields: Readonly<Record<string, readonly [string, Read]>>,
): object {
  const struct = into.type.replace('tracers.', '')
  return unmarshal((state) => {
    const out: Record<string, unknown> = {}
    const json = objectOf(value, into, state) ?? {}
    for (const [name, given] of structFields(json, fieldNames(...Object.keys(fields)))) {
      const [ours, readField] = fields[name] as readonly [string, Read]
      const found =
        given === null ? undefined : readField(given, { ...into, field: pathOf(name, struct) }, state)
      if (found === undefined) delete out[ours]
      else out[ours] = found
    }
    return out
  })
}

/** Returns the decoder for a primitive, given its JavaScript and Go types. A number must be an integer. */
function kind(js: 'boolean' | 'number' | 'string', go: string): Read {
  return (value, into, state) => {
    if (typeof value === js && (js !== 'number' || Number.isSafeInteger(value))) return value
    const what = typeof value === 'number' && js === 'number' ? `number ${value}` : goKind(value)
    state.error ??= cannotUnmarshal(what, { ...into, type: go })
    return undefined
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
