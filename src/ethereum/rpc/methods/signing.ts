/**
 * Methods that sign with a node's key. No process in a cluster holds keys, so these behave like a geth
 * without accounts. They are never forwarded to a node, which may have accounts.
 */
import { callObject } from '#ethereum/rpc/decode/call-object.ts'
import { anyBytes, quantity } from '#ethereum/rpc/decode/geth-hex.ts'
import { address, optional, type Param, readParams, required } from '#ethereum/rpc/decode/params.ts'
import { failed } from '#ethereum/rpc/server/errors.ts'

type Handler = (params: unknown) => never

const CALL = required(callObject)
const bytes = required((value, index) => anyBytes(value, { index, type: 'hexutil.Bytes' }))
const bits = (count: number, type: string): Param<bigint | undefined> =>
  optional((value, index) => quantity(value, count, { index, type }), undefined)

export const signingMethods = {
  eth_sign: rejecting(required(address), bytes),
  eth_sendTransaction: rejecting(CALL),
  eth_signTransaction(params) {
    const [{ gas, gasPrice, maxFeePerGas, maxPriorityFeePerGas, nonce }] = readParams(params, CALL)
    if (gas === undefined) throw failed('server', 'gas not specified')
    if (gasPrice === undefined && (maxFeePerGas === undefined || maxPriorityFeePerGas === undefined))
      throw failed('server', 'missing gasPrice or maxFeePerGas/maxPriorityFeePerGas')
    if (nonce === undefined) throw failed('server', 'nonce not specified')
    throw unknownAccount()
  },
  eth_resend(params) {
    const [{ nonce }] = readParams(params, CALL, bits(256, '*hexutil.Big'), bits(64, 'hexutil.Uint64'))
    if (nonce === undefined) throw failed('server', 'missing transaction nonce in transaction spec')
    throw unknownAccount()
  },
} satisfies Record<string, Handler>

/** Returns a handler that validates its parameters, and then fails with "unknown account". */
function rejecting(...shape: readonly Param<unknown>[]): Handler {
  return (params) => {
    readParams(params, ...shape)
    throw unknownAccount()
  }
}

function unknownAccount(): Error {
  return failed('server', 'unknown account')
}
