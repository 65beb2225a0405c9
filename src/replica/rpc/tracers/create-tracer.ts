/**
 * Creates the tracer that a request selects. Its configuration is parsed as Go would parse it, with geth's
 * errors.
 */
import { failed, type RpcFailure } from '#rpc/errors.ts'
import type { TraceConfig } from '#rpc/decode/trace-config.ts'
import { goKind } from '#rpc/decode/geth-hex.ts'
import { fieldNames, isPlainObject, structFields } from '#rpc/decode/go-struct.ts'
import { createCallTracer } from './call-tracer.ts'
import { createFlatCallTracer } from './flat-call-tracer.ts'
import { createPrestateTracer } from './prestate-tracer.ts'
import { createFourByteTracer, createMuxTracer, createNoopTracer } from './small-tracers.ts'
import { createStructLogger } from './struct-logger.ts'
import type { Tracer, TracerDeps } from './tracer.ts'

type Create = (config: unknown, deps: TracerDeps) => Tracer

const TRACERS: Readonly<Record<string, Create>> = {
  callTracer: (config, deps) =>
    createCallTracer(flags(config, 'callTracerConfig', ['onlyTopCall', 'withLog']), deps),
  flatCallTracer: (config, deps) =>
    createFlatCallTracer(
      flags(config, 'flatCallTracerConfig', ['convertParityErrors', 'includePrecompiles']),
      deps,
    ),
  prestateTracer: (config, deps) => {
    const names = ['diffMode', 'disableCode', 'disableStorage', 'includeEmpty'] as const
    const read = flags(config, 'PrestateTracerConfig', names)
    if (read.diffMode === true && read.includeEmpty === true)
      throw failed('server', 'cannot use diffMode with includeEmpty')
    return createPrestateTracer(read, deps)
  },
  '4byteTracer': (_, deps) => createFourByteTracer(deps),
  noopTracer: (_, deps) => createNoopTracer(deps),
  muxTracer: (config, deps) => {
    if (config !== null && !isPlainObject(config)) throw wrongKind(config, 'map[string]json.RawMessage')
    const tracers = Object.entries(config ?? {}).map(
      ([name, own]) => [name, createNamed(name, own, deps)] as const,
    )
    return createMuxTracer(tracers, deps)
  },
}

/**
 * Creates the named tracer, or the struct logger if the config names none.
 *
 * @throws RpcFailure if the tracer is not supported or its configuration is invalid
 */
export function createTracer({ tracer, tracerConfig, ...options }: TraceConfig, deps: TracerDeps): Tracer {
  return tracer === undefined
    ? createStructLogger(options, deps)
    : createNamed(tracer, tracerConfig ?? {}, deps)
}

function createNamed(name: string, config: unknown, deps: TracerDeps): Tracer {
  rejectUnsupported(name)
  return (TRACERS[name] as Create)(config, deps)
}

/**
 * Rejects every tracer that is not built in. Call it before a request can be forwarded, because an execution
 * client would run such a tracer as JavaScript.
 *
 * @throws RpcFailure
 */
export function rejectJavaScript({ tracer, tracerConfig }: TraceConfig): void {
  if (tracer === undefined) return
  rejectUnsupported(tracer)
  if (tracer === 'muxTracer' && isPlainObject(tracerConfig))
    for (const [name, own] of Object.entries(tracerConfig))
      rejectJavaScript({ tracer: name, tracerConfig: own as unknown })
}

const GETH_NATIVE = /^(erc7562|keccak256Preimage)Tracer$/
/** Tracers that geth has and Drover lacks. */
const GETH_ONLY = /^(unigram|bigram|trigram|evmdis|opcount|erc7562|keccak256Preimage)Tracer$|TracerLegacy$/

function rejectUnsupported(name: string): void {
  if (Object.hasOwn(TRACERS, name)) return
  // A mistyped or empty name is not a script. geth's messages for these come from its JavaScript engine.
  if (/^[a-z]\w{0,63}$/i.test(name) && !GETH_ONLY.test(name))
    throw failed('server', `ReferenceError: ${name} is not defined at <eval>:1:2(0)`)
  if (name === '')
    throw failed('server', 'SyntaxError: SyntaxError: (anonymous): Line 1:3 Unexpected token )')
  const known = Object.keys(TRACERS).join(', ')
  const what = GETH_NATIVE.test(name) ? `${name} is` : 'tracers in JavaScript are'
  throw failed('server', `${what} not supported: use one of ${known}, or none`)
}

/** Parses a Go struct of booleans. Unknown fields are ignored, and the first invalid field is reported. */
function flags<const N extends string>(
  value: unknown,
  struct: string,
  names: readonly N[],
): { readonly [K in N]?: boolean } {
  if (value === null) return {}
  if (!isPlainObject(value)) throw wrongKind(value, `native.${struct}`)
  if (Object.keys(value).length === 0) return {} // fast path: this runs for each transaction of a block
  const read: { [K in N]?: boolean } = {}
  let error: RpcFailure | undefined
  for (const [name, given] of structFields(value, fieldNames(...names))) {
    if (typeof given === 'boolean') read[name] = given
    else if (given !== null) error ??= wrongField(given, `${struct}.${name}`)
  }
  if (error !== undefined) throw error
  return read
}

function wrongKind(value: unknown, type: string): RpcFailure {
  return failed('server', `json: cannot unmarshal ${goKind(value)} into Go value of type ${type}`)
}

function wrongField(value: unknown, field: string): RpcFailure {
  return failed(
    'server',
    `json: cannot unmarshal ${goKind(value)} into Go struct field ${field} of type bool`,
  )
}
