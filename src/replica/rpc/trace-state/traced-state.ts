/**
 * The state of a trace in a store that began without one. A trace reads the store alone. At the first missing key it
 * ends with a need, the supplier fills the base, and the trace runs again.
 *
 * A block needs its witness. The block runs once on it, and the keys that the store lacked go into the base. A call
 * asks the client's prestate tracer which keys it reads, and those are fetched with proofs. Any key that is still
 * missing then is fetched alone. So the client's word names keys, and never gives a value.
 */
import { witnessFromJson } from '#chain/block/witness.ts'
import { ancestorsOf } from '#chain/proof/ancestors.ts'
import { ProvenState } from '#chain/proof/proven-state.ts'
import { ACCOUNT_BYTES, EMPTY_CODE_HASH, Lookup, type StateView } from '#chain/state-view.ts'
import { type Replay, stateBeforeTransaction } from '#evm/trace/block-session.ts'
import { fromHex, toHex } from '#lib/bytes.ts'
import { faultCode } from '#lib/fault.ts'
import { isPlainObject } from '#rpc/decode/go-struct.ts'
import { CODE } from '#rpc/errors.ts'
import type { Found } from '#store/base-state/base.ts'
import type { ColdKey } from '#replica/rpc/state-fetch/cold-keys.ts'
import { ColdView } from '#replica/rpc/state-fetch/cold-view.ts'
import type { Need } from '#replica/rpc/state-fetch/need.ts'
import {
  type AnswerContext,
  coldPlace,
  coldState,
  ForwardWanted,
  headerAt,
} from '#replica/rpc/view/answer-context.ts'

/** Keys from the client's prestate tracer that are prefetched per trace; the rest are fetched on demand. */
const KEYS_MAX = 4_096
/** Calls of one trace_callMany that are sent to the client's prestate tracer. */
const CALLS_MAX = 32
/** Offset within the 72 bytes of an account. */
const CODE_HASH_AT = 40

/**
 * The state of the block's parent; `replay.view` if nothing can be supplied.
 * @throws ForwardWanted, as the view does
 */
export function stateOfBlock(context: AnswerContext, replay: Omit<Replay, 'pace'>): StateView {
  const { supplied, snapshot } = context
  const place = supplied && coldPlace(context)
  if (supplied === undefined || place === undefined) return replay.view
  const { number: of, hash: block } = replay.block.header
  const view = snapshot.stateAt(of - 1)
  if (supplied.of === of && supplied.kind === 'witness') {
    const found = provenBy(
      supplied.json,
      { ...replay, view, pace: context.pace },
      headerAt(context, of - 1).stateRoot,
    )
    throw needing({ of, kind: 'keep', block, first: place.first, found })
  }
  if (supplied.of === of && supplied.kind === 'noWitness' && of <= supplied.oldestState) {
    const range = `${supplied.oldestState + 1} to ${context.head.head.number}`
    const message = `block ${of} cannot be traced: this replica lacks state that it reads, and the execution client has witnesses of blocks ${range}`
    throw new ForwardWanted({ error: { code: CODE.server, message } })
  }
  return new ColdView(view, place, (cold) => {
    throw needing(supplied.of === of ? { of, kind: 'keys', cold } : { of, kind: 'witness', block })
  })
}

/** A call and its overrides, as the user wrote them. */
export interface WrittenCall {
  readonly call: unknown
  readonly stateOverrides?: unknown
  readonly blockOverrides?: unknown
}

/**
 * The state after block `number` for these calls; undefined if nothing can be supplied.
 * @throws ForwardWanted, as the view does
 */
export function stateOfCalls(
  context: AnswerContext,
  number: number,
  written: readonly WrittenCall[],
): StateView | undefined {
  const { supplied, snapshot } = context
  const place = supplied && coldPlace(context)
  if (supplied === undefined || place === undefined) return undefined
  const view = snapshot.stateAt(number)
  const of = 'calls'
  return new ColdView(view, place, (cold) => {
    if (supplied.of === of) {
      const named = supplied.kind === 'prestates' ? missingOf(supplied.jsons, view) : []
      throw needing({ of, kind: 'keys', cold: { ...cold, keys: [...cold.keys, ...named] } })
    }
    const at = { blockHash: snapshot.hashAt(number) }
    const tracer = { tracer: 'prestateTracer', tracerConfig: { disableCode: true, includeEmpty: true } }
    const calls = written
      .slice(0, CALLS_MAX)
      .map(({ call, stateOverrides, blockOverrides }) => [
        call,
        at,
        { ...tracer, stateOverrides, blockOverrides },
      ])
    throw needing({ of, kind: 'prestates', calls })
  })
}

/** If the need is not met, a master's client is asked for the trace. */
function needing(need: Need): ForwardWanted {
  return new ForwardWanted(coldState().otherwise, need)
}

/** The state that the block reads and the store lacks, if the witness proves it against the parent's root. */
function provenBy(json: unknown, replay: Replay, stateRoot: Uint8Array): readonly Found[] {
  const { block, view } = replay
  const found: Found[] = []
  try {
    const proven = new ProvenState(stateRoot, witnessFromJson(json), ancestorsOf(block.header, []))
    stateBeforeTransaction({ ...replay, view: filledFrom(view, proven, found) }, block.transactions.length)
  } catch (thrown) {
    if (faultCode(thrown)?.startsWith('chain/') !== true) throw thrown // a garbled witness proves no more
  }
  return found
}

/** Adds to `found` what only `proven` has. */
function filledFrom(view: StateView, proven: StateView, found: Found[]): StateView {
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

/** The keys that these results of the prestate tracer name, and the view lacks. */
function missingOf(prestates: readonly unknown[], view: StateView): readonly ColdKey[] {
  const keys: ColdKey[] = []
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

/** The members of an object whose names are hex of this many bytes. */
function hexEntries(json: unknown, bytes: number): (readonly [Uint8Array, unknown])[] {
  return Object.entries(isPlainObject(json) ? json : {})
    .filter(([name]) => name.length === 2 + 2 * bytes && /^0x[0-9a-f]+$/i.test(name))
    .map(([name, value]) => [fromHex(name.toLowerCase()), value])
}
