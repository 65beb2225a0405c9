/**
 * Finds the tracers of a call that only a node can run.
 *
 * Execution clients disagree on which of `tracer` and `Tracer` counts, so every spelling that one of them
 * might read is reported. A duplicate key cannot hide a tracer, because calls are forwarded as they were
 * parsed.
 */
import { fieldNames, isPlainObject, structFields } from '#ethereum/rpc/decode/go-struct.ts'
import type { Call } from '#ethereum/rpc/server/envelope.ts'
import { CODE, type RpcError } from '#ethereum/rpc/server/errors.ts'
import { methodOf } from '#ethereum/rpc/methods/method-table.ts'
import { CLIENT_TRACERS, REPLICA_TRACERS, TRACER_OPTIONS } from './table.ts'

const FIELDS = fieldNames('tracer', 'tracerConfig')

/** Lists the names or sources of a call's tracers that replicas lack, at any depth of a `muxTracer`. */
export function clientTracersOf({ method, params }: Pick<Call, 'method' | 'params'>): readonly string[] {
  // For a known trace method, `index` is the position of the parameter with the trace's options.
  const index = TRACER_OPTIONS.get(method)
  if (index !== undefined && Array.isArray(params)) return clientTracersIn(params[index])

  // Search all parameters, because an unlisted method may take a tracer anywhere, and an upstream may accept parameters
  // by name.
  const isAnywhere = index !== undefined || methodOf(method) === undefined
  return isAnywhere ? objectsIn(params).flatMap(clientTracersIn) : []
}

/** Lists the same as {@link clientTracersOf}, given only the options of a trace. */
export function clientTracersIn(options: unknown): readonly string[] {
  if (isJsonText(options)) return [options]
  if (!isPlainObject(options)) return []

  const fields = structFields(options, FIELDS)
  const valuesOf = (field: string) => fields.filter(([name]) => name === field).map(([, value]) => value)
  const names = new Set(valuesOf('tracer').flatMap(namesIn))
  const muxed = names.has('muxTracer') ? valuesOf('tracerConfig').flatMap(muxedIn) : []
  return [...names, ...muxed].filter((name) => !(REPLICA_TRACERS as readonly string[]).includes(name))
}

/**
 * Returns the names in a `tracer` field. Besides a string, reth accepts an object whose key is a built-in
 * tracer.
 */
function namesIn(tracer: unknown): readonly string[] {
  if (!isPlainObject(tracer)) return typeof tracer === 'string' ? [tracer] : []
  return Object.keys(tracer).filter((name) => name === 'muxTracer' || CLIENT_TRACERS.has(name))
}

/** Returns the names of the tracers in the configuration of a `muxTracer`, at any depth. */
function muxedIn(config: unknown): readonly string[] {
  if (isJsonText(config)) return [config]
  if (!isPlainObject(config)) return []
  return Object.entries(config).flatMap(([name, own]) => (name === 'muxTracer' ? muxedIn(own) : [name]))
}

/**
 * Returns true for a string that may wrap a JSON object. geth rejects such a string, but it counts as a
 * script here, in case another execution client unwraps it.
 */
function isJsonText(value: unknown): value is string {
  return typeof value === 'string' && value.includes('{')
}

function objectsIn(value: unknown): readonly object[] {
  if (typeof value !== 'object' || value === null) return []
  return [value, ...Object.values(value).flatMap(objectsIn)]
}

/**
 * Returns geth's error for a mistyped or empty tracer name, which geth evaluates as JavaScript. Returns
 * undefined for a built-in tracer and for a script.
 */
export function unknownTracerError(name: string): RpcError | undefined {
  if (name === '')
    return {
      code: CODE.server,
      message: 'SyntaxError: SyntaxError: (anonymous): Line 1:3 Unexpected token )',
    }

  if (CLIENT_TRACERS.has(name) || !/^[a-z]\w{0,63}$/i.test(name)) return undefined
  return { code: CODE.server, message: `ReferenceError: ${name} is not defined at <eval>:1:2(0)` }
}
