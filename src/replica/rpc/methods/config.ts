/** eth_config (EIP-7910): returns the configuration of the chain's current, next and last known fork. */
import { forkId } from '#chain/fork/fork-id.ts'
import type { Header } from '#chain/header/header.ts'
import { isActive, type Rules, type TimeFork } from '#chain/fork/rules.ts'
import { fromHex, toHex } from '#lib/bytes.ts'
import { type Json, quantityText } from '#rpc/encode/encode.ts'
import { readParams } from '#rpc/decode/params.ts'
import {
  type RpcContext,
  forwardByRules,
  headerAt,
  needsExecutionClient,
  prunedHistory,
} from '#replica/rpc/view/rpc-context.ts'
import type { Handlers } from '#replica/rpc/call/handler.ts'
import { PRECOMPILES, SYSTEM_CONTRACTS } from '#chain/ethereum/reported-names.ts'

export const configMethods = {
  eth_config: (params, context) => {
    readParams(params)
    forwardByRules(context, 'eth_config')
    if (context.config.unknownForks.length > 0) throw needsExecutionClient('the rules of the next fork')
    const { times } = context.config.schedule
    const { timestamp } = headerAt(context, context.head.head.number)
    const genesis = context.snapshot.header(0)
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
    precompiles: Object.fromEntries(
      PRECOMPILES.filter(([since]) => isActive(rules, since)).map(([, address, name]) => [
        name,
        addressOf(address),
      ]),
    ),
    systemContracts: systemContracts(rules),
  }
}

function systemContracts(rules: Rules): Record<string, string> {
  const named = SYSTEM_CONTRACTS.filter(([since]) => isActive(rules, since)).map(([, name, address]) => [
    name,
    address,
  ])
  const deposits = toHex(rules.depositContract ?? new Uint8Array(20))
  return Object.fromEntries([
    ...named,
    ...(isActive(rules, 'prague') ? [['DEPOSIT_CONTRACT_ADDRESS', deposits]] : []),
  ]) as Record<string, string>
}

function addressOf(number: number): string {
  return `0x${number.toString(16).padStart(40, '0')}`
}
