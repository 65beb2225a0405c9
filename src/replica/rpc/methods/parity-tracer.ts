/**
 * Tracers for the Parity (OpenEthereum) format, which Erigon, Nethermind and Reth also implement. Call frames
 * are those of geth's flatCallTracer, but with Parity's error messages and including value transfers to
 * precompiles.
 */
import type { TouchedAccount, TouchedSlot } from '#wasm/run-watcher.ts'
import { toHex, equalBytes, type Hex } from '#lib/bytes.ts'
import { type Json, quantityText } from '#rpc/encode/encode.ts'
import { failed } from '#rpc/errors.ts'
import { watchFlatFrames } from '#replica/rpc/tracers/flat-call-tracer.ts'
import type { TracedResult, Tracer, TracerDeps } from '#replica/rpc/tracers/tracer.ts'
import { exists } from '#evm/trace/touched-delta.ts'

export type FlatTrace = Readonly<Record<string, Json | undefined>>

const AS_PARITY = { convertParityErrors: true, includePayments: true }

/**
 * Creates a tracer that passes one transaction's traces, with their block and transaction fields, to a
 * callback.
 */
export function createLocatedTracer(
  { traced, budget }: TracerDeps,
  onTraces: (traces: readonly FlatTrace[]) => void,
): Tracer {
  const flat = watchFlatFrames(AS_PARITY, traced, budget)
  return { watcher: flat, write: (ended) => onTraces(flat.traces(ended).map(withResult)) }
}

const TYPES: readonly string[] = ['trace', 'stateDiff', 'vmTrace']
/** Memory held per touched account and per slot until the result is written. */
const ACCOUNT_BYTES = 1_600
const SLOT_BYTES = 800

/**
 * Creates the tracer for trace_replay* and trace_call*.
 *
 * @param more additional fields of the result
 * @throws RpcFailure if a trace type is not supported
 */
export function createReplayTracer(
  types: readonly string[],
  { traced, budget, out }: TracerDeps,
  { more = {}, touched }: { readonly more?: FlatTrace; readonly touched?: TouchedAccount[] } = {},
): Tracer {
  const unknown = types.find((type) => !TYPES.includes(type))
  if (unknown !== undefined)
    throw failed(
      'invalidParams',
      `the trace type ${unknown} is not supported: use trace, stateDiff or vmTrace`,
    )
  const flat = watchFlatFrames(AS_PARITY, traced, budget)
  const accounts = touched ?? []
  const hasDiff = types.includes('stateDiff')
  const hasOperations = types.includes('vmTrace')
  // The WebAssembly module emits this JSON during execution, so it must come first.
  out.text(hasOperations ? '{"vmTrace":' : '{"vmTrace":null')
  return {
    watcher: {
      ...(hasOperations && {
        operations(piece) {
          out.raw(piece)
          budget.recordOutput(piece.length)
        },
      }),
      ...(types.includes('trace') && { frames: flat.frames }),
      ...((hasDiff || touched !== undefined) && {
        touched: {
          hasCodes: true,
          account(account) {
            const { before, after, slots } = account
            budget.reserve(
              ACCOUNT_BYTES + SLOT_BYTES * slots.length + 2 * (before.code.length + after.code.length),
            )
            accounts.push(account)
          },
        },
      }),
    },
    write(ended: TracedResult) {
      budget.reserve(2 * ended.output.length)
      const traces = types.includes('trace') ? flat.traces(ended).map(withResult).map(withoutLocation) : []
      const result: Json = {
        output: toHex(ended.output),
        stateDiff: hasDiff ? stateDiff(accounts) : null,
        trace: traces,
        ...more,
      }
      out.text(',').text(JSON.stringify(result).slice(1))
    },
  }
}

/** A successful trace without a result gets an explicit `result: null`. */
function withResult(trace: FlatTrace): FlatTrace {
  return 'result' in trace || 'error' in trace ? trace : { ...trace, result: null }
}

function withoutLocation({
  blockHash: _hash,
  blockNumber: _number,
  transactionHash: _transaction,
  transactionPosition: _position,
  ...trace
}: FlatTrace): FlatTrace {
  return trace
}

type AccountChange = 'created' | 'deleted' | 'updated'

/**
 * Builds Parity's stateDiff: each account that a transaction changed, field by field. `=` means unchanged,
 * `+` created, `-` deleted, and `*` changed, with both values.
 */
export function stateDiff(accounts: readonly TouchedAccount[]): Json {
  const out: Record<Hex, Json> = {}
  for (const account of accounts) {
    const { before, after, slots } = account
    if (!exists(before) && !exists(after)) continue
    const kind = !exists(before) ? 'created' : exists(after) ? 'updated' : 'deleted'
    const changed = slots.filter((slot) => !equalBytes(slot.before, slot.after))
    const fields = {
      balance: fieldChange(quantityText(before.balance), quantityText(after.balance), kind),
      code: fieldChange(toHex(before.code), toHex(after.code), kind),
      nonce: fieldChange(quantityText(before.nonce), quantityText(after.nonce), kind),
    }
    if (changed.length === 0 && Object.values(fields).every((field) => field === '=')) continue
    out[toHex(account.address)] = { ...fields, storage: storageOf(changed, kind) }
  }
  return out
}

function storageOf(slots: readonly TouchedSlot[], kind: AccountChange): Json {
  return Object.fromEntries(
    slots.map(({ key, before, after }) => [toHex(key), fieldChange(toHex(before), toHex(after), kind)]),
  )
}

function fieldChange(from: Hex, to: Hex, kind: AccountChange): Json {
  if (kind === 'created') return { '+': to }
  if (kind === 'deleted') return { '-': from }
  return from === to ? '=' : { '*': { from, to } }
}
