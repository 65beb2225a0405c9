/**
 * Polygon's state sync transaction, type 0x7f (PIP-74), which delivers events from the bridge on Ethereum.
 * From the Madhugiri fork on, a block's events form its last transaction, whose payload is a list of `[id,
 * receiver, data, Ethereum transaction hash]`. The node passes each event to the *state receiver*, a system
 * contract, which then calls the event's own receiver.
 */
import { decodeRlp, encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { rlpBigint, rlpBytes, rlpFixed, rlpList, rlpOf } from '#ethereum/chain/codec/rlp-fields.ts'
import type { SystemType } from '#ethereum/chain/transaction/system-type.ts'
import { bigintFrom, bigintTo, concatBytes, fromHex, toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'

const NO_BYTES = new Uint8Array(0)
/** `commitState(uint256 syncTime, bytes record)` of the state receiver. */
const COMMIT_STATE = fromHex('0x19494a17')
/** `onStateReceive(uint256 id, bytes data)`, which the state receiver calls on the receiver of an event. */
const ON_STATE_RECEIVE = fromHex('0x26c53bea')
const STATE_RECEIVER = '0x0000000000000000000000000000000000001001'

export const STATE_SYNC: SystemType = {
  type: 0x7f,
  decode(raw) {
    eventsIn(raw) // throws if the payload is malformed
    return { from: new Uint8Array(20), to: new Uint8Array(20), gasLimit: 0n, value: 0n, data: NO_BYTES }
  },
  rpcFields: () => ({ maxFeePerGas: 0n, maxPriorityFeePerGas: 0n, yParity: 0n }),
  isUntraced: true,
  // A node cannot trace this transaction, so a master has it trace these calls instead, to learn which keys
  // the transaction writes. List the calls of `onStateReceive` and not those of `commitState`, because
  // `commitState` accepts only the next event and so cannot be repeated.
  innerCalls: (raw) =>
    eventsIn(raw).map(([id = NO_BYTES, receiver = NO_BYTES, data = NO_BYTES]) => ({
      from: STATE_RECEIVER,
      to: toHex(receiver),
      data: toHex(calldata(ON_STATE_RECEIVE, bigintFrom(id), data)),
    })),
  receiptExtra: [],
}

/**
 * Builds the `commitState` calldata for each event. The transaction omits an event's time, log index and
 * chain id. The state receiver reads none of them, so they are filled in as bor does for traces.
 */
export function commitStateCalls(raw: Uint8Array, timestamp: number): Uint8Array[] {
  return eventsIn(raw).map((event) =>
    calldata(COMMIT_STATE, BigInt(timestamp), encodeRlp([...event, NO_BYTES, NO_BYTES])),
  )
}

/** Encodes a call of a function with the parameters `(uint256, bytes)`. */
function calldata(selector: Uint8Array, integer: bigint, bytes: Uint8Array): Uint8Array {
  const words = [integer, 64n, BigInt(bytes.length)].map((value) => bigintTo(value, 32))
  const padding = new Uint8Array(-bytes.length & 31) // up to a multiple of 32 bytes
  return concatBytes(selector, ...words, bytes, padding)
}

/** Decodes and validates the events of a state sync transaction, each as `[id, receiver, data, hash]`. */
function eventsIn(raw: Uint8Array): Uint8Array[][] {
  return rlpList(decodeRlp(raw.subarray(1)), 'a state sync').map((event) => {
    const [id, receiver, data, hash, ...rest] = rlpList(event, 'an event')
    if (rest.length > 0) throw new Fault('chain/malformed', 'state sync event must have four fields')
    return [
      rlpOf(rlpBigint(id, 'id', 8)),
      rlpFixed(receiver, 20, 'receiver'),
      rlpBytes(data, 'data'),
      rlpFixed(hash, 32, 'hash'),
    ]
  })
}
