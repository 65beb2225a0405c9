/**
 * Draws calls that ask for more than the limits allow, and judges what a node has received (P11). The judge goes by
 * names and shapes, and not by the product's classification. No call has any code to run, so all are harmless.
 */
import type { createPrng } from '#base/lib/prng.ts'
import { type Method, methodOf } from '#ethereum/rpc/methods/method-table.ts'
import { PASS_THROUGH, TRACER_OPTIONS } from '#ethereum/rpc/pass-through/table.ts'
import { signatureOf } from '#ethereum/rpc/methods/signature.ts'

export interface ReceivedCall {
  readonly method: string
  readonly params: readonly unknown[]
}

/** A block to read, with one of its transactions. */
type Chain = { readonly number: number } & Readonly<Record<'hash' | 'transaction' | 'rlp', string>>
/** `transactions` is the least that a traced block has. */
type Limits = Readonly<Record<'gas' | 'callMs' | 'requestMs' | 'blocks' | 'transactions', number>>
type Fields = Readonly<Record<string, unknown>>

/** The recipient of every drawn call. */
export const RECIPIENT = `0x${'5a'.repeat(20)}`
const TRACE_BYTES_MAX = 32 * 2 ** 20
const NEVER =
  /^(debug_traceBlock|debug_traceCallMany|trace_(call|callMany|rawTransaction)|(debug|trace)_simulateV1)$|Bundle|InBlockBy/
const TRACERS = [
  'callTracer',
  'flatCallTracer',
  'erc7562Tracer',
  'prestateTracer',
  'keccak256PreimageTracer',
  '4byteTracer',
  'noopTracer',
]

/** Draws valid parameters for a method, in spellings that geth accepts. */
export function drawParams(method: string, chain: Chain, random: ReturnType<typeof createPrng>): unknown[] {
  /** Sets each field up to twice, in any case, to one of its values. */
  const struct = (fields: Record<string, readonly unknown[]>, spellings = [0, 1, 1, 2]): Fields =>
    Object.fromEntries(
      Object.entries(fields).flatMap(([name, values]) =>
        Array.from({ length: random.pick(spellings) }, () => [
          random.pick([name, name, name.toUpperCase(), name.replace(/^./, (first) => first.toUpperCase())]),
          random.pick(values),
        ]),
      ),
    )
  const number = `0x${chain.number.toString(16)}`
  const call = () => ({ to: RECIPIENT, ...struct({ gas: [null, '0x0', '0x30000', '0xf0000', '0Xf0000'] }) })
  const config = () => struct({ disableCode: [true, true, false, null] })
  const mux = () => ({ [random.pick(TRACERS)]: config(), muxTracer: { [random.pick(TRACERS)]: config() } })
  const range = {
    fromBlock: random.pick(['0x0', 'earliest', number]),
    toBlock: random.pick([number, 'latest']),
  }
  const values: Fields = {
    address: RECIPIENT,
    block: random.pick([number, number, chain.hash, 'latest', 'pending']),
    blocks: '0x20',
    boolean: false,
    bundles: [{ transactions: [call(), call()] }],
    bytes: '0x00',
    call: call(),
    calls: [[call(), ['trace']]],
    filter: range,
    hash: methodOf(method)?.blocks[0]?.by === 'transaction' ? chain.transaction : chain.hash,
    number: random.pick([number, number, 'latest', 'pending']),
    options: struct({
      tracer: [null, null, 'stateGasTracer', 'muxTracer', 'muxTracer', ...TRACERS],
      tracerConfig: [config(), mux(), mux()],
      timeout: [null, '1s', '40s', '0.01h', '1s1m'],
      limit: [null, 0, 100, 2 ** 26],
      reexec: [1, 200],
      unknownOption: [true],
    }),
    quantity: '0x0',
    rlp: chain.rlp,
    simulation: struct(
      { blockStateCalls: [[struct({ calls: [[call(), call()]] }, [1]), { calls: [call()] }]] },
      [1],
    ),
    slot: '0x0',
    stateContext: { blockNumber: number },
    types: random.pick([['trace'], ['stateDiff', 'vmTrace']]),
  }
  if (!PASS_THROUGH.has(method))
    return signatureOf(methodOf(method) as Method).params.map(
      ({ name, type, isList }) => values[name] ?? (isList ? [] : (values[type] ?? {})),
    )

  let first: unknown = number
  if (/Logs$/.test(method)) first = range
  else if (/_call$/.test(method)) first = call()
  return TRACER_OPTIONS.has(method) ? [first, '0x0', values['options']] : [first]
}

/** Returns what is wrong with a call that a node has received, or undefined. */
export function violationOf({ method, params }: ReceivedCall, limits: Limits): string | undefined {
  if (params.length === 0) return undefined
  const text = JSON.stringify(params)
  if (NEVER.test(method) || text.includes('vmTrace')) return 'unbounded work'
  if (method.startsWith('trace_') && text.includes('"pending"')) return 'a trace of the pending block'
  // The node executes such a call only if it has to estimate its gas.
  if (method === 'eth_fillTransaction') return (params[0] as Fields)['gas'] == null ? 'no gas' : undefined
  const calls = objectsIn(params).filter(({ to }) => to === RECIPIENT)
  const gas = calls.map((call) =>
    Math.max(...spellingsOf(call, 'gas').map((value) => Number(value ?? Infinity))),
  )
  if (gas.some((each) => each > limits.gas || (method === 'eth_estimateGas' && each < 21_000)))
    return 'too much gas'
  if (method === 'eth_simulateV1' && gas.reduce((a, b) => a + b, 0) > limits.gas) return 'too much gas in all'
  if (method === 'eth_feeHistory' && Number(params[0]) > limits.blocks) return 'a long fee history'
  const { fromBlock, toBlock } = (params[0] ?? {}) as Fields
  if (Number(toBlock) - (Number(fromBlock) || 0) > limits.blocks) return 'a long range'
  return method.startsWith('debug_trace') ? traceViolationOf({ method, params }, limits) : undefined
}

function traceViolationOf({ method, params }: ReceivedCall, limits: Limits): string | undefined {
  const options = params.at(-1) as Fields
  const { tracer, timeout, limit, reexec = 0 } = options
  const isOwn = method === 'debug_traceCall'
  if (Object.keys(options).some((name) => /^[A-Z]|unknown/.test(name))) return 'an unchecked option'
  const [, count, unit] = /^(\d+)(m?s)$/.exec(String(timeout)) ?? []
  if (!(Number(count) * (unit === 's' ? 1_000 : 1) <= (isOwn ? limits.callMs : limits.requestMs)))
    return 'too much time'
  if (Number(reexec) > 128) return 'a long replay'
  const traces = /^debug_trace(Bad)?Block/.test(method) ? limits.transactions : 1
  if (tracer == null)
    return Number(limit) > 0 && traces * Number(limit) <= TRACE_BYTES_MAX
      ? undefined
      : 'unlimited struct logs'
  const names = JSON.stringify(tracer === 'muxTracer' ? options : tracer).match(/\b(?!mux)\w+Tracer\b/g) ?? []
  if (new Set(names).size < names.length) return 'a repeated tracer'
  const copiesInputs = names.some((name) => /call|7562|keccak/i.test(name))
  return copiesInputs && (isOwn || params[0] === 'pending') ? 'unlimited call frames' : undefined
}

/** Lists the values that some execution client may read for a field. */
function spellingsOf(fields: Fields, name: string): unknown[] {
  return [
    fields[name],
    ...Object.keys(fields).flatMap((key) => (key.toLowerCase() === name ? [fields[key]] : [])),
  ]
}

function objectsIn(value: unknown): Fields[] {
  return typeof value === 'object' && value !== null
    ? [value as Fields, ...Object.values(value).flatMap(objectsIn)]
    : []
}
