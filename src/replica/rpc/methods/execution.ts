/** Assembles the methods that run the EVM. Those that run a single call share one EVM instance. */
import { createCallRunner } from '#evm/call/call.ts'
import type { Handlers } from '#replica/rpc/call/handler.ts'
import type { RpcContext } from '#replica/rpc/view/rpc-context.ts'
import { createAccessList } from './access-list.ts'
import { callMethods } from './calls.ts'
import { fillTransaction } from './fill-transaction.ts'
import { createSimulate } from './simulate.ts'

export function executionMethods(suggestedTip: (context: RpcContext) => bigint) {
  const runner = createCallRunner()
  return {
    ...callMethods(runner),
    eth_createAccessList: createAccessList(runner, suggestedTip),
    eth_fillTransaction: fillTransaction(runner, suggestedTip),
    eth_simulateV1: createSimulate(),
  } satisfies Handlers
}
