/**
 * The rules that masters and gateways share for caching a node's responses: which results are permanent for
 * their block, and which requests are the same.
 */
import { textKey } from '#ethereum/chain/codec/map-key.ts'
import { isPlainObject } from '#ethereum/rpc/decode/go-struct.ts'
import { CLIENT_TRACERS, PASS_THROUGH } from '#ethereum/rpc/pass-through/table.ts'
import { clientTracersOf } from '#ethereum/rpc/pass-through/tracers.ts'
import { hasTrait, methodOf } from './method-table.ts'

interface ListedCall {
  readonly method: string
  readonly params: readonly unknown[]
}

const INTERRUPTED = /timeout|timed out|abort|cancel|interrupt/i

/** Returns true if a call may have another result for the same block later. */
export function isImpermanent(call: ListedCall): boolean {
  if (hasTrait(call.method, 'impermanent')) return true

  // Treat a JavaScript tracer as impermanent, because it may read the clock. Of the call's tracers that
  // replicas lack, any that is not built into a node (`CLIENT_TRACERS`) is JavaScript source.
  return clientTracersOf(call).some(
    (name) => !CLIENT_TRACERS.has(name) || CLIENT_TRACERS.get(name)?.isJavaScript,
  )
}

/**
 * Returns true if a part of a result has failed. A trace of several transactions reports a timeout or missing
 * state in the item of the affected transaction.
 *
 * @param isItem true if `result` is an element of the result's list. Parity's call frames are such elements
 * too, and are recognised by their `action`.
 */
export function hasFailedItem(result: unknown, isItem = false): boolean {
  if (Array.isArray(result)) return result.some((item) => hasFailedItem(item, true))
  if (!isPlainObject(result)) return false
  const { error, action } = result as Readonly<Record<string, unknown>>

  // The error of a call frame is usually the EVM's, and so a valid result. It counts only if it reports an interruption.
  const isTransactionItem = isItem && action === undefined
  return error != null && (isTransactionItem || INTERRUPTED.test(JSON.stringify(error)))
}

/**
 * Returns a key that is the same for the usual spellings of a request.
 *
 * @param number the number of the canonical block that the call names by its hash. The call then gets the
 * same key as its variant by number.
 */
export function keyOf({ method, params }: ListedCall, number?: number): string {
  const given = params.slice(0, params.findLastIndex((value) => value !== null) + 1)
  const [only] = methodOf(method)?.blocks ?? []

  // Replace the hash with the number, if the method's first block parameter is the block itself, and not a
  // transaction or a field of an object. Skip a method that only nodes have (`PASS_THROUGH`), because no
  // replica has validated its parameters.
  const isRenamed =
    number !== undefined && only?.by === 'block' && only.field === undefined && !PASS_THROUGH.has(method)
  if (isRenamed) given[only.index] = `0x${number.toString(16)}`

  const key = `${isRenamed ? method.replace('Hash', 'Number') : method} ${JSON.stringify(given, normalize)}`
  return textKey(key)
}

/** Lowers the case of hex, and sorts the keys of objects. It is a replacer for `JSON.stringify`. */
function normalize(_: string, value: unknown): unknown {
  if (typeof value === 'string') return /^0x[\da-fA-F]*$/.test(value) ? value.toLowerCase() : value
  if (!isPlainObject(value)) return value

  // Keep the order of keys that differ only in case, because Go uses the last of them.
  const entries = Object.entries(value)
  const names = new Set(entries.map(([name]) => name.toLowerCase().toUpperCase()))
  if (names.size < entries.length) return value
  return Object.fromEntries(entries.sort(([a], [b]) => (a < b ? -1 : 1)))
}
