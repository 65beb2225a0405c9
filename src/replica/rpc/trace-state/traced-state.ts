/**
 * State views for tracing on a store that started without the state, and so lacks some keys. A trace reads
 * only the store. At the first missing key it aborts, by throwing a `ForwardRequired` (as `notSynced` builds
 * it) that carries a `StateNeed`. Its *supplier*, on another thread, then fetches what is needed, and the
 * trace runs again with the result in `context.supplied`. In both the need and the result, `of` says what is
 * being traced: a block, by its number, or `calls`.
 *
 * While a complete replica supplies the keys, no key appears missing here, because its value is guessed
 * (state-fetch/guessed-keys.ts). Otherwise a block trace requests the block's witness, executes the block on
 * it once, and stores the keys that were missing. A call trace learns which keys it reads from its
 * *prestate*, the result of the node's `prestateTracer`, and fetches them with proofs. Any key that is still
 * missing is then fetched individually. Unverified data from the node therefore only selects keys, and never
 * provides a value.
 */
import { witnessFromJson } from '#ethereum/chain/block/witness.ts'
import { ancestorsOf } from '#ethereum/chain/proof/ancestors.ts'
import { ProvenState } from '#ethereum/chain/proof/proven-state.ts'
import { ACCOUNT_BYTES, EMPTY_CODE_HASH, Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { type Replay, stateBeforeTransaction } from '#ethereum/evm/trace/block-session.ts'
import { fromHex, toHex } from '#base/lib/bytes.ts'
import { faultCode } from '#base/lib/fault.ts'
import { isPlainObject } from '#ethereum/rpc/decode/go-struct.ts'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import type { FetchedValue } from '#store/base-state/base.ts'
import { blockToFetch, fetchTarget } from '#replica/rpc/state-fetch/fetch-target.ts'
import type { MissingKey } from '#replica/rpc/state-fetch/missing-keys.ts'
import { PartialStateView } from '#replica/rpc/state-fetch/partial-state-view.ts'
import {
  type RpcContext,
  lostState,
  notSynced,
  ForwardRequired,
  headerAt,
} from '#replica/rpc/view/rpc-context.ts'
import { prestateCalls, type RawCall } from './prestate-call.ts'

/**
 * The most keys from prestates that are prefetched for one trace. Further keys are fetched when the trace
 * reads them.
 */
const KEYS_MAX = 4_096
/** Offset of the code hash in the 72-byte account record. */
const CODE_HASH_AT = 40

/**
 * Returns the parent state for tracing a block, or `replay.view` if missing state cannot be supplied.
 *
 * @throws ForwardRequired, as does the returned view at a missing key
 */
export function stateOfBlock(context: RpcContext, replay: Omit<Replay, 'pace'>): StateView {
  const { supplied, storeView } = context
  const { number: of, hash: block } = replay.block.header

  // Choose the block at which to fetch missing keys. The head will normally do, because a key that the store
  // lacks has not changed since the store began. Use the parent if this block or a later one has cleared an
  // account's storage, or if the block is not canonical, because the head may then have other values.
  const isAtParent = storeView.isSideChain || storeView.lastClearedAt >= of
  const target = supplied && fetchTarget(context, isAtParent ? of - 1 : context.head.head.number)
  if (supplied === undefined || target === undefined) return replay.view

  // If the witness has arrived, ask the supplier to store the state that it proves. The trace then runs
  // again.
  const view = storeView.stateAt(of - 1)
  if (supplied.of === of && supplied.kind === 'witness') {
    const found = provenBy(
      supplied.json,
      { ...replay, view, pace: context.pace },
      headerAt(context, of - 1).stateRoot,
    )
    throw notSynced({ of, kind: 'keep', block, first: target.first, found })
  }

  // Give up if the node has no witness, and has also pruned the parent's state. It keeps the state from block
  // `oldestState` on.
  if (supplied.of === of && supplied.kind === 'noWitness' && of <= supplied.oldestState) {
    const range = `${supplied.oldestState + 1} to ${context.head.head.number}`
    const message = `block ${of} cannot be traced: this replica lacks state that it reads, and the node has witnesses of blocks ${range}`
    throw new ForwardRequired({ reason: 'old_state', error: { code: CODE.server, message } })
  }

  // At a missing key, request the block's witness first, and single keys in later rounds.
  return new PartialStateView(view, (key) => {
    throw notSynced(
      supplied.of === of
        ? { of, kind: 'keys', cold: { ...target, keys: [key] } }
        : { of, kind: 'witness', block },
    )
  })
}

/**
 * Returns the state after block `number` for tracing these calls, or undefined if missing state cannot be
 * supplied. The view throws `ForwardRequired` at a missing key.
 */
export function stateOfCalls(
  context: RpcContext,
  number: number,
  rawCalls: readonly RawCall[],
): StateView | undefined {
  const { supplied, storeView } = context
  if (supplied === undefined || fetchTarget(context, context.head.head.number) === undefined) return undefined

  const view = storeView.stateAt(number)
  const of = 'calls'
  return new PartialStateView(view, (key) => {
    // Fetch the key at the head, or at the call's own block if the head may have another value. `lostState` is
    // the error for the latter case, which is not retryable, because the node may have pruned that block.
    const fetchAt = blockToFetch(context, number, key)
    const target = fetchTarget(context, fetchAt)
    if (target === undefined) throw lostState(number, key)

    // On the call's first run, request its prestates (below). On later runs, fetch this key together with the
    // missing keys that those prestates list.
    if (supplied.of === of) {
      const named = supplied.kind === 'prestates' ? missingOf(supplied.jsons, view) : []
      const keys = [key, ...named.filter((other) => blockToFetch(context, number, other) === fetchAt)]
      const { fallback } = fetchAt < context.head.head.number ? lostState(number, key) : notSynced()
      throw new ForwardRequired(fallback, { of, kind: 'keys', cold: { ...target, keys } })
    }

    const at = { blockHash: storeView.hashAt(number) }
    const calls = prestateCalls(rawCalls, at, context.settings).map(([, params]) => params)
    throw notSynced({ of, kind: 'prestates', calls })
  })
}

/**
 * Returns the state that the block reads and the store lacks, as far as the witness proves it against the
 * parent's root.
 */
function provenBy(json: unknown, replay: Replay, stateRoot: Uint8Array): readonly FetchedValue[] {
  const { block, view } = replay
  const found: FetchedValue[] = []
  try {
    const proven = new ProvenState(stateRoot, witnessFromJson(json), ancestorsOf(block.header, []))
    stateBeforeTransaction({ ...replay, view: withFallback(view, proven, found) }, block.transactions.length)
  } catch (error) {
    if (faultCode(error)?.startsWith('chain/') !== true) throw error // a malformed witness proves nothing further
  }
  return found
}

/** Returns a view that falls back from `view` to `proven`, and appends each fallback value to `found`. */
function withFallback(view: StateView, proven: StateView, found: FetchedValue[]): StateView {
  return {
    account(address, out) {
      const own = view.account(address, out)
      if (own !== Lookup.missing) return own
      const lookup = proven.account(address, out)
      const account = lookup === Lookup.found ? out.slice(0, ACCOUNT_BYTES) : undefined
      if (lookup !== Lookup.missing) found.push({ kind: 'account', address: address.slice(), account })
      return lookup
    },
    slot(address, slot, out) {
      const own = view.slot(address, slot, out)
      if (own !== Lookup.missing) return own
      const lookup = proven.slot(address, slot, out)
      if (lookup !== Lookup.missing)
        found.push({ kind: 'slot', address: address.slice(), slot: slot.slice(), value: out.slice(0, 32) })
      return lookup
    },
    code(hash) {
      const own = view.code(hash)
      const code = own ?? proven.code(hash)
      if (own === undefined && code !== undefined) found.push({ kind: 'code', hash: hash.slice(), code })
      return code
    },
    blockHash: (number, out) => view.blockHash(number, out),
  }
}

/** Lists the keys in these prestate tracer results that the view lacks. */
function missingOf(prestates: readonly unknown[], view: StateView): readonly MissingKey[] {
  const keys: MissingKey[] = []
  const out = new Uint8Array(ACCOUNT_BYTES)
  const lacksCode = (): boolean =>
    toHex(out, CODE_HASH_AT) !== EMPTY_CODE_HASH && view.code(out.subarray(CODE_HASH_AT)) === undefined

  for (const [who, account] of prestates.flatMap((prestate) => hexEntries(prestate, 20))) {
    const address = toHex(who)
    const lookup = view.account(who, out)
    if (lookup === Lookup.missing) keys.push({ kind: 'account', address })
    if (lookup === Lookup.found && lacksCode()) keys.push({ kind: 'code', address })
    for (const [slot] of hexEntries((account as { readonly storage?: unknown } | null)?.storage, 32))
      if (view.slot(who, slot, out) === Lookup.missing)
        keys.push({ kind: 'slot', address, slot: toHex(slot) })
  }
  return keys.slice(0, KEYS_MAX)
}

/** Returns the entries of an object whose keys are hex strings of the given byte length. */
function hexEntries(json: unknown, bytes: number): (readonly [Uint8Array, unknown])[] {
  return Object.entries(isPlainObject(json) ? json : {})
    .filter(([name]) => name.length === 2 + 2 * bytes && /^0x[0-9a-f]+$/i.test(name))
    .map(([name, value]) => [fromHex(name.toLowerCase()), value])
}
