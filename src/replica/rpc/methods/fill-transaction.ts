/**
 * eth_fillTransaction: fills in the missing fields of a transaction for a wallet to sign. The call is
 * forwarded if it has no nonce or carries blobs, because only a transaction pool knows the sender's next
 * nonce, and only a node computes blob commitments.
 */
import { inDialect } from '#ethereum/chain/dialect.ts'
import type { CallRunner } from '#ethereum/evm/call/call.ts'
import { fillFees } from '#ethereum/evm/fill-fees.ts'
import { unsignedTransaction } from '#ethereum/evm/unsigned-transaction.ts'
import { equalBytes } from '#base/lib/bytes.ts'
import type { Steps } from '#base/lib/steps.ts'
import { type CallObject, callObject } from '#ethereum/rpc/decode/call-object.ts'
import { LATEST, readParams, required } from '#ethereum/rpc/decode/params.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import { filledTransactionJson } from '#ethereum/rpc/encode/filled-transaction.ts'
import { CODE, failed } from '#ethereum/rpc/server/errors.ts'
import { type Handler, PortableResult } from '#replica/rpc/call/handler.ts'
import { noRulesMessage, rulesIfTrusted } from '#replica/rpc/view/block-rules.ts'
import { guardPrecompiles } from '#replica/rpc/view/unconfirmed-precompiles.ts'
import {
  type RpcContext,
  ForwardRequired,
  NO_CLIENT,
  viewAndHeaderAt,
} from '#replica/rpc/view/rpc-context.ts'
import { evmPace } from './call-context.ts'
import { estimatedGas } from './calls.ts'
import { announcedTip } from './fees.ts'
import { type PortableBlock, portableFill } from './portable-call.ts'

/** Blob limit per transaction (EIP-7594). */
const BLOBS_MAX = 6

/** Creates the handler. It fills in the fees, the gas limit and the chain id, as of the latest block. */
export function fillTransaction(runner: CallRunner, suggestedTip: (context: RpcContext) => bigint): Handler {
  return function* (params, context) {
    const [call] = readParams(params, required(callObject))
    const { nonce } = call
    if (nonce === undefined || call.blobs)
      throw new ForwardRequired({ reason: nonce === undefined ? 'pending' : 'client_only', error: NO_CLIENT })

    const { view, header } = viewAndHeaderAt(context, LATEST)
    const rules = rulesIfTrusted(context, header)
    if (rules === undefined) {
      const [json] = params as readonly [object]
      return yield* fillWithoutRules({ json, call, nonce }, { view, header }, context)
    }

    // Fill in the fees. Unlike geth, some nodes leave no headroom for a rise of the base fee.
    const { dialect } = context.settings
    const hasNoHeadroom = inDialect(dialect, 'noFeeHeadroom')
    const priced = fillFees(call, { header, rules, suggestedTip: () => suggestedTip(context), hasNoHeadroom })
    if ('kind' in priced) throw failed('server', priced.reason)
    const message = validationError(call)
    if (message !== undefined) throw failed('server', message)

    const { nonce: _, chainId = rules.chainId, gas: wanted, ...estimated } = priced
    const { gasMax, isSliceOver } = context
    const guarded = guardPrecompiles(context, { view, header, rules })
    const at = { view: guarded, header, rules, gasMax, pace: evmPace(context), isSliceOver }
    const gas = wanted ?? (yield* estimatedGas(runner, { call: estimated, at }, context))

    if (chainId !== rules.chainId)
      throw failed('server', `chainId does not match node's (have=${chainId}, want=${rules.chainId})`)
    return filledTransactionJson(unsignedTransaction(priced, { nonce, gas, chainId }), dialect)
  }
}

/**
 * Fills a transaction at a block without trusted rules, using the node's suggested tip and a gas estimate
 * that runs as a portable call. On any error but a revert, it forwards the call, so that the caller gets the
 * node's own message.
 */
function* fillWithoutRules(
  { json, call, nonce }: { readonly json: object; readonly call: CallObject; readonly nonce: bigint },
  at: PortableBlock,
  context: RpcContext,
): Steps<PortableResult> {
  const { header } = at
  const forwarded = () =>
    new ForwardRequired({
      reason: 'no_rules',
      error: { code: CODE.server, message: noRulesMessage(header.number) },
    })

  const suggestedTip = (): bigint => {
    const tip = announcedTip(context)
    if (tip === undefined) throw forwarded()
    return tip
  }
  const { dialect } = context.settings
  const hasNoHeadroom = inDialect(dialect, 'noFeeHeadroom')
  const priced = fillFees(call, { header, rules: undefined, suggestedTip, hasNoHeadroom })
  if ('kind' in priced || validationError(call) !== undefined) throw forwarded()

  // Add the filled fees to the call's JSON too, because the checks of a portable call read from the JSON
  // which fields the call has.
  const names = ['gasPrice', 'maxFeePerGas', 'maxPriorityFeePerGas'] as const
  const fees: [name: string, quantity: string][] = []
  for (const name of names) {
    const fee = priced[name]
    if (fee !== undefined) fees.push([name, quantityText(fee)])
  }
  const request = { json: { ...json, ...Object.fromEntries(fees) }, call: priced, state: new Map() }

  const { chainId, gas } = yield* portableFill(request, at, context)
  if (typeof gas !== 'bigint') return new PortableResult({ error: gas })
  return new PortableResult({
    result: filledTransactionJson(unsignedTransaction(priced, { nonce, gas, chainId }), dialect),
  })
}

/** Returns geth's error message if a field without a default is missing or invalid. */
function validationError(call: CallObject): string | undefined {
  const { to, input, data, blobVersionedHashes: blobs, authorizationList } = call
  if (input && data && !equalBytes(input, data))
    return 'both "data" and "input" are set and not equal. Please use "input" to pass transaction call data'
  if (blobs?.length === 0) return 'need at least 1 blob for a blob transaction'
  if (blobs && blobs.length > BLOBS_MAX)
    return `too many blobs in transaction (have=${blobs.length}, max=${BLOBS_MAX})`

  if (to !== undefined) {
    const invalid = authorizationList?.findIndex(({ yParity }) => yParity > 1) ?? -1
    return invalid < 0 ? undefined : `authorization ${invalid}: 'yParity' field must be 0 or 1`
  }

  if (blobs) return 'missing "to" in blob transaction'
  if (input === undefined || input.length === 0) return 'contract creation without any data provided'
  return authorizationList && 'authorizationList provided for contract creation, but "to" field is missing'
}
