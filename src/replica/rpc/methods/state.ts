/** JSON-RPC methods that read balances, nonces, code and storage at a block. */
import { ACCOUNT_BYTES, EMPTY_CODE_HASH, Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { type Hex, toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { EncodedResult } from '#ethereum/rpc/server/response.ts'
import { hasNonceKey } from '#ethereum/rpc/decode/nonce-key.ts'
import {
  address,
  type BlockSelector,
  blockSelector,
  checkSlotCount,
  LATEST,
  optional,
  readParams,
  required,
  slotsByAddress,
  storageKey,
  string,
} from '#ethereum/rpc/decode/params.ts'
import { type Json, quantityOfBytes } from '#ethereum/rpc/encode/encode.ts'
import { jsonBytes } from '#ethereum/rpc/encode/json-bytes.ts'
import { type RpcContext, needsExecutionClient, notSynced, viewAt } from '#replica/rpc/view/rpc-context.ts'
import type { Handlers } from '#replica/rpc/call/handler.ts'

const NO_CODE = new Uint8Array(0)
const ADDRESS = required(address)
const AT = optional<BlockSelector>(blockSelector, LATEST)

export function stateMethods() {
  const accountOf = createAccountReader()
  return {
    eth_getBalance: (params, context) => {
      const { record } = accountOf(readParams(params, ADDRESS, AT), context)
      return quantityOfBytes(record, 8, 40)
    },
    eth_getTransactionCount: (params, context) => {
      if (hasNonceKey('eth_getTransactionCount', params)) throw needsExecutionClient('nonce keys')
      const { record } = accountOf(readParams(params, ADDRESS, AT), context)
      return quantityOfBytes(record, 0, 8)
    },
    eth_getCode: (params, context) => {
      const { record, view } = accountOf(readParams(params, ADDRESS, AT), context)
      const code = codeOf(view, record, context)
      return code.length === 0 ? '0x' : codeText(code)
    },
    eth_getAccountInfo: (params, context) => {
      const { record, view } = accountOf(readParams(params, ADDRESS, AT), context)
      const fields = `{"balance":"${quantityOfBytes(record, 8, 40)}","nonce":"${quantityOfBytes(record, 0, 8)}","code":`
      const code = codeOf(view, record, context)
      return new EncodedResult(
        jsonBytes((out) => {
          out.text(fields).hex(code).text('}')
        }),
      )
    },
    eth_getStorageAt: (params, context) => {
      const [who, text, where] = readParams(params, ADDRESS, required(string), AT)
      const view = viewAt(context, where)
      return slotText(view, who, storageKey(text))
    },
    *eth_getStorageValues(params, context) {
      const [wanted, where] = readParams(params, required(slotsByAddress), AT)
      checkSlotCount(wanted)
      const view = viewAt(context, where)

      const out: Record<string, Json> = {}
      const value = new Uint8Array(32)
      let isMissing = false
      for (const [who, keys] of wanted) {
        const values: Hex[] = []
        for (const key of keys) {
          context.pace()
          // Keep reading after a missing key, so that all missing keys are fetched together.
          if (view.slot(who, key, value) === Lookup.missing) isMissing = true
          values.push(toHex(value))
          // `pace` throws if the call must stop. A yield lets other calls run once this one's time slice is over.
          if (context.isSliceOver?.()) yield
        }
        out[toHex(who)] = values
      }

      if (isMissing) throw notSynced()
      return out
    },
  } satisfies Handlers
}

/**
 * Creates an account reader that reuses one buffer, so each read overwrites the previous record. A record is
 * `nonce 8 ‖ balance 32 ‖ code hash 32`, with sizes in bytes, and is all zeros if the account does not exist.
 */
function createAccountReader() {
  const record = new Uint8Array(ACCOUNT_BYTES)
  return (
    [who, where]: readonly [Uint8Array, BlockSelector],
    context: RpcContext,
  ): { record: Uint8Array; view: StateView } => {
    const view = viewAt(context, where)
    if (requireLocal(view.account(who, record)) === Lookup.absent) record.fill(0)
    return { record, view }
  }
}

function slotText(view: StateView, who: Uint8Array, key: Uint8Array): Hex {
  const value = new Uint8Array(32)
  requireLocal(view.slot(who, key, value))
  return toHex(value)
}

/**
 * Returns the result of a lookup, after checking that the store knows the key's value.
 *
 * @throws ForwardRequired if the store started without the state, and still lacks the key
 */
function requireLocal(lookup: Lookup): Lookup {
  if (lookup === Lookup.missing) throw notSynced()
  return lookup
}

/**
 * Encodes code directly as bytes, because as a string, large code would be copied and garbage-collected
 * several times.
 */
function codeText(code: Uint8Array): EncodedResult {
  return new EncodedResult(
    jsonBytes((out) => {
      out.hex(code)
    }),
  )
}

/** Reads the code of an account record. Missing code is damage, unless the store started without the state. */
function codeOf(view: StateView, record: Uint8Array, { storeView }: RpcContext): Uint8Array {
  const hash = record.subarray(40, 72)
  if (hash.every((byte) => byte === 0) || toHex(hash) === EMPTY_CODE_HASH) return NO_CODE

  const code = view.code(hash)
  if (code === undefined && storeView.hasPartialState) throw notSynced()
  if (code === undefined) throw new Fault('store/damaged', `the code ${toHex(hash)} is not in the store`)
  return code
}
