/**
 * Creates the tracer that a request selects. Its configuration is parsed as Go would parse it, with geth's
 * errors.
 */
import { CODE, failed, type RpcError, type RpcFailure } from '#rpc/errors.ts'
import { CLIENT_TRACERS, REPLICA_TRACERS } from '#rpc/pass-through/table.ts'
import { unknownTracerError } from '#rpc/pass-through/tracers.ts'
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

const TRACERS: Readonly<Record<(typeof REPLICA_TRACERS)[number], Create>> = {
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
 * @throws RpcFailure if its configuration is invalid; ClientTracerRequired
 */
export function createTracer({ tracer, tracerConfig, ...options }: TraceConfig, deps: TracerDeps): Tracer {
  return tracer === undefined
    ? createStructLogger(options, deps)
    : createNamed(tracer, tracerConfig ?? {}, deps)
}

function createNamed(name: string, config: unknown, deps: TracerDeps): Tracer {
  if (!Object.hasOwn(TRACERS, name)) throw new ClientTracerRequired(name)
  return TRACERS[name as keyof typeof TRACERS](config, deps)
}

/** Thrown by a handler for a tracer that replicas lack. The call is then passed through to an execution client. */
export class ClientTracerRequired extends Error {
  override name = 'ClientTracerRequired'
  /** The response if there is no client. */
  readonly error: RpcError

  constructor(tracer: string) {
    super('only an execution client has this tracer')
    const what = CLIENT_TRACERS.has(tracer) ? tracer : 'a JavaScript tracer'
    const message = `${what} needs an execution client: use a gateway that is linked to a master, or one of ${REPLICA_TRACERS.join(', ')}`
    this.error = unknownTracerError(tracer) ?? { code: CODE.server, message }
  }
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
