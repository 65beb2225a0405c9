/**
 * Decodes the options of the `debug_trace*` methods: geth's `TraceConfig` and `TraceCallConfig`
 * (eth/tracers/api.go).
 */
import { failed } from '#ethereum/rpc/server/errors.ts'
import { goKind, quantity } from './geth-hex.ts'
import { isInt, rootOf, typeMismatch } from './go-struct.ts'
import { type Read, readFields, struct } from './struct-fields.ts'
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

const CONFIG = struct('tracers.TraceConfig', {
  EnableMemory: { ours: 'enableMemory', read: kind('boolean', 'bool') },
  DisableStack: { ours: 'disableStack', read: kind('boolean', 'bool') },
  DisableStorage: { ours: 'disableStorage', read: kind('boolean', 'bool') },
  EnableReturnData: { ours: 'enableReturnData', read: kind('boolean', 'bool') },
  Limit: { ours: 'limit', read: kind('number', 'int') },
  Tracer: { ours: 'tracer', read: kind('string', 'string') },
  Timeout: { ours: 'timeout', read: kind('string', 'string') },
  TracerConfig: { ours: 'tracerConfig', read: (value) => value },
})
const CALL_CONFIG = struct('tracers.TraceCallConfig', {
  ...CONFIG.fields,
  StateOverrides: { ours: 'stateOverrides', read: accountOverrides },
  BlockOverrides: { ours: 'blockOverrides', read: headerOverrides },
  TxIndex: {
    ours: 'txIndex',
    read: (value, { index }) => quantity(value, 64, { index, type: 'hexutil.Uint' }),
  },
})

/**
 * Decodes parameter `index` as geth's `TraceConfig`.
 *
 * @throws RpcFailure
 */
export function traceConfig(value: unknown, index: number): TraceConfig {
  return readFields(value, CONFIG, rootOf(index))
}

/**
 * Decodes parameter `index` as geth's `TraceCallConfig`, which adds overrides and `txIndex` to `TraceConfig`.
 *
 * @throws RpcFailure
 */
export function traceCallConfig(value: unknown, index: number): TraceCallConfig {
  const config = readFields(value, CALL_CONFIG, rootOf(index))

  // Check the range of the block overrides last, because an invalid field takes precedence.
  const { blockOverrides } = config as { readonly blockOverrides?: RawBlockOverrides }
  return blockOverrides === undefined
    ? config
    : { ...config, blockOverrides: checkBlockOverrides(blockOverrides) }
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
