/** eth_config (EIP-7910): returns the configuration of the chain's current, next and last known fork. */
import { forkId } from '#ethereum/chain/fork/fork-id.ts'
import { trustedForksOf } from '#ethereum/chain/fork/fork-schedule.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { precompilesOf, reportedSince, systemContractsOf } from '#ethereum/chain/fork/reported-rules.ts'
import type { TimeFork } from '#ethereum/chain/fork/rules.ts'
import { fromHex } from '#base/lib/bytes.ts'
import { type Json, quantityText } from '#ethereum/rpc/encode/encode.ts'
import { readParams } from '#ethereum/rpc/decode/params.ts'
import {
  type RpcContext,
  forwardByRules,
  headerAt,
  needsExecutionClient,
  prunedHistory,
} from '#replica/rpc/view/rpc-context.ts'
import type { Handlers } from '#replica/rpc/call/handler.ts'

export const configMethods = {
  eth_config: (params, context) => {
    readParams(params)

    // Forward the call unless this replica knows the rules of every fork. The caller then gets the node's own
    // response, even if that is an error because the node lacks the method. The checks cover, in order:
    // - a head block without rules;
    // - a rule set that leaves this method to the node;
    // - forks that this release does not know, or that have only been marked as trusted;
    // - a config that was built from the node's `eth_config`, and so lacks the earlier forks.
    if (context.storeView.isWithoutRules(context.head.head.number))
      throw needsExecutionClient('the current rules')
    forwardByRules(context, 'eth_config')
    if (context.config.unknownForks.length + trustedForksOf(context.config).length > 0)
      throw needsExecutionClient('the rules of all forks')
    if (reportedSince(context.config) !== undefined) throw needsExecutionClient('the history of forks')

    const { times } = context.config.schedule
    const { timestamp } = headerAt(context, context.head.head.number)
    const genesis = context.storeView.header(0)
    if (genesis === undefined) throw prunedHistory(context)

    const passed = times.findLastIndex(({ at }) => at <= timestamp)
    const describe = (fork: TimeFork | undefined): Json =>
      fork === undefined ? null : describeFork(context, genesis, fork)
    const next = times[passed + 1]
    return {
      current: describe(times[passed]),
      next: describe(next),
      last: next === undefined ? null : describe(times.at(-1)),
    }
  },
} satisfies Handlers

function describeFork({ config }: RpcContext, genesis: Header, { at }: TimeFork): Json {
  const { schedule, chainId } = config
  const rules = config.simulatedRules({ number: Number.MAX_SAFE_INTEGER, timestamp: at, merged: true })
  // geth uses the last fork up to this time that sets blob parameters, including the last named fork.
  const blob = schedule.times.findLast((each) => each.at <= at && each.blob !== undefined)?.blob

  return {
    activationTime: genesis.timestamp >= at ? 0 : at,
    blobSchedule:
      blob === undefined ? null : { ...blob, baseFeeUpdateFraction: Number(blob.baseFeeUpdateFraction) },
    chainId: quantityText(chainId),
    forkId: forkId({ hash: fromHex(genesis.hash), timestamp: genesis.timestamp }, schedule, at),
    precompiles: precompilesOf(rules),
    systemContracts: systemContractsOf(rules),
  }
}
