/**
 * Creates the tracer that a request selects. Its configuration is parsed as Go would parse it, with geth's
 * errors.
 */
import { inDialect } from '#ethereum/chain/dialect.ts'
import { CODE, failed, type RpcError, type RpcFailure, NEEDS_CLIENT } from '#ethereum/rpc/server/errors.ts'
import { CLIENT_TRACERS, REPLICA_TRACERS } from '#ethereum/rpc/pass-through/table.ts'
import { unknownTracerError } from '#ethereum/rpc/pass-through/tracers.ts'
import type { TraceConfig } from '#ethereum/rpc/decode/trace-config.ts'
import { goKind, tryQuantity } from '#ethereum/rpc/decode/geth-hex.ts'
import {
  fieldNames,
  isInt,
  isPlainObject,
  type Location,
  mismatchMessage,
  structFields,
} from '#ethereum/rpc/decode/go-struct.ts'
import { createCallTracer } from './call-tracer.ts'
import { createErc7562Tracer, type Erc7562TracerConfig } from './erc7562-tracer.ts'
import { createFlatCallTracer } from './flat-call-tracer.ts'
import { createPrestateTracer } from './prestate-tracer.ts'
import {
  createFourByteTracer,
  createMuxTracer,
  createNoopTracer,
  createPreimageTracer,
} from './small-tracers.ts'
import { createStructLogger } from './struct-logger.ts'
import type { Tracer, TracerDeps } from './tracer.ts'
import { createParityFlatTracer, createReplayTracer } from './parity-tracer.ts'
import { TRACE_TYPES } from '#ethereum/rpc/decode/trace-filter.ts'

type Create = (config: unknown, deps: TracerDeps) => Tracer

/** The parsers of the configurations that consist of booleans. */
const FLAGS = {
  callTracer: (config) => flags(config, 'callTracerConfig', ['onlyTopCall', 'withLog']),
  flatCallTracer: (config) =>
    flags(config, 'flatCallTracerConfig', ['convertParityErrors', 'includePrecompiles']),
  prestateTracer: (config) =>
    flags(config, 'PrestateTracerConfig', ['diffMode', 'disableCode', 'disableStorage', 'includeEmpty']),
} satisfies Record<string, (config: unknown) => object>

const TRACERS: Readonly<Record<(typeof REPLICA_TRACERS)[number], Create>> = {
  callTracer: (config, deps) => createCallTracer(FLAGS.callTracer(config), deps),
  flatCallTracer: (config, deps) => {
    // Use Parity's variant if the node's own flatCallTracer follows it instead of geth's.
    const create = inDialect(deps.traced.dialect, 'parityFlatCalls')
      ? createParityFlatTracer
      : createFlatCallTracer
    return create(FLAGS.flatCallTracer(config), deps)
  },
  prestateTracer: (config, deps) => {
    const read = FLAGS.prestateTracer(config)
    if (read.diffMode === true && read.includeEmpty === true)
      throw failed('server', 'cannot use diffMode with includeEmpty')
    return createPrestateTracer(read, deps)
  },
  '4byteTracer': (_, deps) => createFourByteTracer(deps),
  erc7562Tracer: (config, deps) => createErc7562Tracer(erc7562Config(config), deps),
  keccak256PreimageTracer: (_, deps) => createPreimageTracer(deps),
  parityTracer: (config, deps) => {
    const read = flags(config, 'Config', TRACE_TYPES, 'parity')
    const types = TRACE_TYPES.filter((type) => read[type])
    return createReplayTracer({ format: 'geth', types: types.length > 0 ? types : ['trace'] }, deps)
  },
  noopTracer: (_, deps) => createNoopTracer(deps),
  muxTracer: (config, deps) => {
    if (config !== null && !isPlainObject(config)) throw wrongKind(config, 'map[string]jsontext.Value')
    const tracers = Object.entries(config ?? {}).map(
      ([name, own]) => [name, createNamed(name, own, { ...deps, isNested: true })] as const,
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

/**
 * Returns a cache key that is equal only for tracers with the same output.
 *
 * @throws RpcFailure if the configuration is invalid
 */
export function tracerKey(name: string, config: unknown): string {
  if (!Object.hasOwn(FLAGS, name)) return name + JSON.stringify(config)

  const read = Object.entries(FLAGS[name as keyof typeof FLAGS](config))
  const setFlags = read.filter(([, isSet]) => isSet).map(([flag]) => flag)
  return [name, ...setFlags.sort()].join()
}

function createNamed(name: string, config: unknown, deps: TracerDeps): Tracer {
  if (!Object.hasOwn(TRACERS, name)) throw new ClientTracerRequired(name)
  return TRACERS[name as keyof typeof TRACERS](config, deps)
}

/** Thrown by a handler for a tracer that replicas lack. The call is then passed through to a node. */
export class ClientTracerRequired extends Error {
  override name = 'ClientTracerRequired'
  /** The response if there is no node. */
  readonly error: RpcError

  constructor(tracer: string) {
    super('only a node has this tracer')
    const what = CLIENT_TRACERS.has(tracer) ? tracer : 'a JavaScript tracer'
    const message = `${what} ${NEEDS_CLIENT}: use a gateway that is linked to a master, or one of ${REPLICA_TRACERS.join(', ')}`
    this.error = unknownTracerError(tracer) ?? { code: CODE.server, message }
  }
}

/** Parses a Go struct of booleans. Unknown fields are ignored, and the first invalid field is reported. */
function flags<const N extends string>(
  value: unknown,
  struct: string,
  names: readonly N[],
  goPackage = 'native',
): { readonly [K in N]?: boolean } {
  if (value === null) return {}
  if (!isPlainObject(value)) throw wrongKind(value, `${goPackage}.${struct}`)
  if (Object.keys(value).length === 0) return {} // fast path: this runs for each transaction of a block

  const read: { [K in N]?: boolean } = {}
  for (const [name, given, key] of structFields(value, fieldNames(...names))) {
    if (typeof given === 'boolean') read[name] = given
    else if (given !== null) throw wrongField(goKind(given), { root: struct, path: `.${key}` }, 'bool')
  }
  return read
}

const ERC7562_FIELDS = fieldNames('stackTopItemsSize', 'ignoredOpcodes', 'withLog')

/**
 * Parses the configuration of erc7562Tracer. `stackTopItemsSize` is only validated, because it has no effect
 * on geth's output.
 */
function erc7562Config(value: unknown): Erc7562TracerConfig {
  if (value === null) return {}
  if (!isPlainObject(value)) throw wrongKind(value, 'native.erc7562TracerConfig')

  let ignoredOpcodes: readonly number[] | undefined
  let withLog = false
  for (const [name, given, key] of structFields(value, ERC7562_FIELDS)) {
    const at = { root: 'erc7562TracerConfig', path: `.${key}` }
    switch (name) {
      case 'ignoredOpcodes':
        if (given !== null && !Array.isArray(given)) throw wrongField(goKind(given), at, '[]hexutil.Uint64')
        ignoredOpcodes = given?.map(opcodeOf)
        break
      case 'withLog':
        if (typeof given === 'boolean') withLog = given
        else if (given !== null) throw wrongField(goKind(given), at, 'bool')
        break
      default:
        checkInt(given, at)
    }
  }
  return { ignoredOpcodes, withLog }
}

/** Throws Go's error if a value is neither null nor a valid `int`. */
function checkInt(value: unknown, at: Field): void {
  if (value === null) return
  if (typeof value !== 'number') throw wrongField(goKind(value), at, 'int')
  if (!isInt(value)) throw wrongField(`number ${value}`, at, 'int')
}

/** Parses an opcode. As in geth, any 64-bit quantity is accepted, and only its lowest byte is used. */
function opcodeOf(value: unknown): number {
  const read = tryQuantity(value, 64)
  if (typeof read === 'string') throw wrongField(read, WHOLE, 'hexutil.Uint64')
  return Number(read & 0xffn)
}

/** The location of a value within a configuration. */
type Field = Omit<Location, 'index'>
const WHOLE: Field = { root: '', path: '' }

function wrongKind(value: unknown, type: string): RpcFailure {
  return wrongField(goKind(value), WHOLE, type)
}

function wrongField(what: string, at: Field, type: string): RpcFailure {
  return failed('server', mismatchMessage(what, at, type))
}
