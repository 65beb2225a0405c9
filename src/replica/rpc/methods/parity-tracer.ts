/**
 * Traces as Parity (OpenEthereum) gave them and as Erigon, Nethermind and Reth still do. Frames are those of
 * geth's flatCallTracer, with Parity's words for failures, and with the payments to precompiles.
 */
import type { TouchedAccount } from '#wasm/run-watcher.ts'
import { toHex } from '#lib/bytes.ts'
import type { Json } from '#rpc/encode/encode.ts'
import { failed } from '#rpc/errors.ts'
import { watchFlatFrames } from '#replica/rpc/tracers/flat-call-tracer.ts'
import type { Ended, Tracer, TracerParts } from '#replica/rpc/tracers/tracer.ts'
import { stateDiff } from './state-diff.ts'

export type FlatTrace = Readonly<Record<string, Json | undefined>>

const AS_PARITY = { convertParityErrors: true, includePayments: true }

/** The traces of one transaction, with its place. */
export function createPlacedTracer(
  { traced, budget }: TracerParts,
  take: (traces: readonly FlatTrace[]) => void,
): Tracer {
  const flat = watchFlatFrames(AS_PARITY, traced, budget)
  return { watcher: flat, write: (ended) => take(flat.traces(ended).map(withResult)) }
}

const TYPES: readonly string[] = ['trace', 'stateDiff', 'vmTrace']
/** Memory of a touched account and of a slot, until they are written. */
const ACCOUNT_BYTES = 1_600
const SLOT_BYTES = 800

/** The tracer of a replay or a call. @param more further fields of the result @throws RpcFailure */
export function createReplayTracer(
  types: readonly string[],
  { traced, budget, out }: TracerParts,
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
  // The core makes this text while it runs, so it comes first.
  out.text(hasOperations ? '{"vmTrace":' : '{"vmTrace":null')
  return {
    watcher: {
      ...(hasOperations && {
        operations(piece) {
          out.raw(piece)
          budget.wrote(piece.length)
        },
      }),
      ...(types.includes('trace') && { frames: flat.frames }),
      ...((hasDiff || touched !== undefined) && {
        touched: {
          hasCodes: true,
          account(account) {
            const { before, after, slots } = account
            budget.take(
              ACCOUNT_BYTES + SLOT_BYTES * slots.length + 2 * (before.code.length + after.code.length),
            )
            accounts.push(account)
          },
        },
      }),
    },
    write(ended: Ended) {
      budget.take(2 * ended.output.length)
      const traces = types.includes('trace') ? flat.traces(ended).map(withResult).map(withoutPlace) : []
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

function withoutPlace({
  blockHash: _hash,
  blockNumber: _number,
  transactionHash: _transaction,
  transactionPosition: _position,
  ...trace
}: FlatTrace): FlatTrace {
  return trace
}
