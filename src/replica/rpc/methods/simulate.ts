/**
 * eth_simulateV1. Simulated blocks have real roots, which requires the state trie of the base block. A
 * replica without a trie forwards the call, because libraries reject a block that lacks a state root or hash.
 */
import type { StateOverrides } from '#ethereum/chain/call-input.ts'
import { SYSTEM_CONTRACTS } from '#ethereum/chain/ethereum/reported-names.ts'
import type { FailureCause } from '#ethereum/evm/simulate/failure.ts'
import { simulate } from '#ethereum/evm/simulate/simulate.ts'
import { EmptyBlockCache } from '#ethereum/evm/simulate/empty-block-cache.ts'
import type { Json } from '#ethereum/rpc/encode/encode.ts'
import { simulatedBlockJson } from '#ethereum/rpc/encode/simulation.ts'
import {
  type BlockSelector,
  blockSelector,
  LATEST,
  optional,
  readParams,
  required,
} from '#ethereum/rpc/decode/params.ts'
import { checkSimulationSize, simulationRequest } from '#ethereum/rpc/decode/simulation.ts'
import { type CODE, failed, UnsupportedInput } from '#ethereum/rpc/server/errors.ts'
import { rpcLimits } from '#ethereum/rpc/server/limits.ts'
import type { Hex } from '#base/lib/bytes.ts'
import type { Handler, Result } from '#replica/rpc/call/handler.ts'
import { CallResults } from '#replica/rpc/view/call-results.ts'
import {
  type RpcContext,
  forwardByRules,
  missingState,
  NO_CLIENT,
  noTrie,
  stateAt,
} from '#replica/rpc/view/rpc-context.ts'
import { guardPrecompiles } from '#replica/rpc/view/unconfirmed-precompiles.ts'
import { evmPace } from './call-context.ts'

const RIPEMD = '0x0000000000000000000000000000000000000003'

/** The JSON-RPC error code for each cause of a failed simulation. */
const CODE_OF = {
  nonceTooLow: 'nonceTooLow',
  nonceTooHigh: 'nonceTooHigh',
  feeCapTooLow: 'feeCapTooLow',
  tipAboveFeeCap: 'invalidParams',
  insufficientFunds: 'insufficientFunds',
  intrinsicGas: 'intrinsicGas',
  initCodeSize: 'initCodeSize',
  blockNumber: 'blockNumber',
  blockTime: 'blockTime',
  blockGas: 'blockGas',
  blockDifficulty: 'invalidParams',
  clientLimit: 'clientLimit',
  impossible: 'server',
  invalidParams: 'invalidParams',
  floorGas: 'internal',
  other: 'internal',
} as const satisfies Record<FailureCause, keyof typeof CODE>

export function createSimulate(): Handler {
  const blockCache = new EmptyBlockCache()
  return (params, context) => simulateV1(params, context, blockCache)
}

function simulateV1(
  params: Parameters<Handler>[0],
  context: RpcContext,
  blockCache: EmptyBlockCache,
): Result {
  const [request, where] = readParams(
    params,
    required(simulationRequest),
    optional<BlockSelector>(blockSelector, LATEST),
  )
  checkSimulationSize(request)
  forwardByRules(context, 'eth_simulateV1')

  const base = stateAt(context, where)
  const { header } = base
  const view = guardPrecompiles(
    context,
    base,
    request.blocks.map(({ state }) => state),
  )

  if (request.blocks.some(({ state }) => replacesSystemContract(state) || mayEmptyRipemd(state)))
    throw new UnsupportedInput(NO_CLIENT)

  const pace = evmPace(context)
  const trie = context.storeView.trieRows(header.number, pace)
  if (trie === undefined) throw noTrie(context, 'state roots')
  // Move the call to a compute thread now, because a simulation may be long and cannot be suspended.
  context.offloadNow?.()

  const { config, gasMax } = context
  const output = new CallResults(context)
  const simulated = simulate(request, {
    base: { header, view, trie, throwIfGuessed: () => context.storeView.pageCache.endIfMissed() },
    config,
    blocksMax: rpcLimits.simulatedBlocksMax.value,
    gasMax,
    chargeOutput: (bytes) => output.charge(bytes),
    pace,
    emptyBlockCache: blockCache,
  })

  if ('kind' in simulated) {
    if (simulated.kind === 'missing') throw missingState(context)

    // Leave the call to the node if a sender may be unable to afford its blobs. Without `validation`, geth
    // runs such a call although the sender's balance is too low.
    const hasBlobs = request.blocks.some(({ calls }) =>
      calls.some((call) => call.blobVersionedHashes?.length),
    )
    if (simulated.cause === 'insufficientFunds' && hasBlobs && !request.validation)
      throw new UnsupportedInput(NO_CLIENT)
    throw failed(CODE_OF[simulated.cause], simulated.reason)
  }

  const blocks = simulated.map((block, i): Json => {
    if (i > 0) pace()
    return simulatedBlockJson(block, request.fullTransactions ? 'full' : 'hashes', context.settings.dialect)
  })
  return output.encode(blocks)
}

/**
 * Returns whether overrides replace a system contract. The node has its own errors for a block in which one fails,
 * and keeps what one pays to the system address.
 */
function replacesSystemContract(overrides: StateOverrides): boolean {
  return SYSTEM_CONTRACTS.some(([, , address]) => overrides.get(address as Hex)?.code !== undefined)
}

/**
 * Returns whether overrides may leave the account of RIPEMD-160 empty. A reverted transfer to it then deletes it in
 * revm, but in geth only if it has no value. Both keep such a touch, as mainnet did in block 2,675,119.
 */
function mayEmptyRipemd(overrides: StateOverrides): boolean {
  const { nonce, balance, code, state, stateDiff } = overrides.get(RIPEMD) ?? {}
  const isOverridden = [nonce, balance, code, state, stateDiff].some((field) => field !== undefined)
  return isOverridden && !nonce && !balance && !code?.length
}
