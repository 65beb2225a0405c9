/**
 * Reads a JSON-RPC request body for a replica.
 *
 * A simple `eth_call` can take the *fast path*, on which native code decodes and runs it
 * (fast-calls/fast-calls.ts). If a body has only such calls, native code *scans* it, which finds each call's
 * place in the bytes. A scanned call is parsed in JavaScript only if it later leaves the fast path.
 */
import { assert } from '#base/lib/assert.ts'
import { type ScannedBody, type ScannedCall, scanCalls } from '#ethereum/revm/json-call.ts'
import { type Body, type BodyItem, type Call, readBody, readCall } from '#ethereum/rpc/server/envelope.ts'

const OPEN_BRACKET = 0x5b
const OPEN_BRACE = 0x7b

/** A valid call of a body. If the call has only been scanned, reading `call` parses it. */
export interface CallItem {
  readonly kind: 'call'
  readonly call: Call
  readonly scanned?: ScannedCall
  /** True until the call of a scanned item has been read. */
  readonly isUnparsed?: boolean
}

/** A request body: a batch or a single call, with invalid calls already rejected. */
export interface Calls {
  readonly kind: 'calls'
  readonly batch: boolean
  readonly items: readonly (CallItem | Extract<BodyItem, { kind: 'rejected' }>)[]
  /** Present if the items still refer to the bytes of the body. */
  readonly borrowed?: ScannedBody
}

/**
 * Parses a body as `readBody` does. The result borrows `bytes` until it is passed to {@link detach}.
 *
 * @param batchCallsMax 0 for no limit
 */
export function readCalls(
  bytes: Uint8Array,
  batchCallsMax: number,
): Calls | Extract<Body, { kind: 'rejected' }> {
  const borrowed = { bytes }
  const batch = bytes[0] === OPEN_BRACKET
  const scanned = batch || bytes[0] === OPEN_BRACE ? scanCalls(borrowed) : []
  if (scanned.length === 0 || scanned.length > (batchCallsMax || Infinity))
    return readBody(bytes, batchCallsMax)

  return { kind: 'calls', batch, items: scanned.map((call) => new ScannedItem(call)), borrowed }
}

/** Gives calls their own copy of the body, so that they can outlive the buffer that it was read into. */
export function detach({ borrowed }: Calls): void {
  if (borrowed !== undefined) borrowed.bytes = new Uint8Array(borrowed.bytes)
}

/** Returns the method of a call without parsing it. Only `eth_call` requests are scanned. */
export function methodNameOf(item: CallItem): string {
  return item.scanned === undefined ? item.call.method : 'eth_call'
}

/** A call that native code has scanned, and that is parsed on first use. */
class ScannedItem implements CallItem {
  readonly kind = 'call'
  readonly scanned: ScannedCall
  #call: Call | undefined

  constructor(scanned: ScannedCall) {
    this.scanned = scanned
  }

  get isUnparsed(): boolean {
    return this.#call === undefined
  }

  get call(): Call {
    if (this.#call !== undefined) return this.#call

    const item = readCall(this.scanned.text('request'))
    assert(item?.kind === 'call', 'a scanned request is a valid call')
    this.#call = item.call
    return this.#call
  }
}
