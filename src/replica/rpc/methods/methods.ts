/**
 * The table of all JSON-RPC method handlers of a replica. A method that the shared method table assigns to
 * replicas fails to compile without a handler here.
 */
import { encodeSyncing } from '#ethereum/rpc/methods/sync-status.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { equalBytes, toHex } from '#base/lib/bytes.ts'
import { anyBytes } from '#ethereum/rpc/decode/geth-hex.ts'
import { type Json, quantityText } from '#ethereum/rpc/encode/encode.ts'
import { METHODS, MODULES } from '#ethereum/rpc/methods/method-table.ts'
import { openRpcDocument } from '#ethereum/rpc/methods/open-rpc.ts'
import { signingMethods } from '#ethereum/rpc/methods/signing.ts'
import { readParams, required } from '#ethereum/rpc/decode/params.ts'
import { createAccessList } from './access-list.ts'
import { ethCallMany } from './call-many.ts'
import { callMethods } from './calls.ts'
import { fillTransaction } from './fill-transaction.ts'
import { createPortableTrial } from './portable-trial.ts'
import { createNearestRulesCall } from './nearest-rules.ts'
import { createSimulate } from './simulate.ts'
import { type RpcContext, ForwardRequired } from '#replica/rpc/view/rpc-context.ts'
import { END_KEY } from '#store/base-state/entries.ts'
import type { StoreView } from '#store/store-view.ts'
import type { Handler, Handlers, Methods } from '#replica/rpc/call/handler.ts'
import { createCallRunner } from '#ethereum/evm/call/call.ts'
import { parityMethods } from './parity-methods.ts'
import { blockMethods } from './block.ts'
import { receiptMethods } from './receipts.ts'
import { configMethods } from './config.ts'
import { droverMethods } from './drover.ts'
import { feeHistoryMethods } from './fee-history.ts'
import { createTipOracle, feeMethods } from './fees.ts'
import { logMethods } from './logs.ts'
import { pagedLogs } from './paged-logs.ts'
import { proofMethods } from './proof.ts'
import { rawMethods } from './raw.ts'
import { stateMethods } from './state.ts'
import { traceMethods } from './trace.ts'
import { transactionMethods } from './transaction.ts'
import { isTrusted } from '#store/base-state/repair-marker.ts'

/** The methods that the shared method table assigns to replicas. */
type LocalMethod = {
  [M in keyof typeof METHODS]: (typeof METHODS)[M]['where'] extends 'master' | 'filter' ? never : M
}[keyof typeof METHODS]

/** Creates the handler table for one thread. `clientVersion` is the result of web3_clientVersion. */
export function createMethods(clientVersion: string): Methods {
  const handlers = createHandlers(clientVersion)
  const names = Object.keys(handlers) as LocalMethod[]
  return new Map(names.map((name) => [name, { handler: handlers[name], costClass: METHODS[name].costClass }]))
}

function createHandlers(clientVersion: string): Record<LocalMethod, Handler> {
  const document = openRpcDocument(clientVersion)
  const meta = {
    web3_clientVersion: withoutParams(() => clientVersion),
    web3_sha3: (params) => {
      const [bytes] = readParams(
        params,
        required((value, index) => anyBytes(value, { index, type: 'hexutil.Bytes' })),
      )
      return toHex(keccak256(bytes))
    },
    net_version: withoutParams(
      ({ config, storeView }) => storeView.identity().networkId ?? String(config.chainId),
    ),
    net_listening: withoutParams(() => true),
    net_peerCount: withoutParams(() => {
      throw new ForwardRequired({ reason: 'client_only', result: '0x0' })
    }),
    eth_chainId: withoutParams(({ config }) => quantityText(config.chainId)),
    eth_blockNumber: withoutParams(({ head }) => quantityText(head.head.number)),
    eth_syncing: withoutParams(({ head: { head }, announcedNumber, isHeadStale }) => {
      const currentBlock = head.number
      const highestBlock = Math.max(head.number, announcedNumber)
      return encodeSyncing(
        isHeadStale ? { startingBlock: currentBlock, currentBlock, highestBlock } : undefined,
      )
    }),
    eth_accounts: withoutParams(() => []),
    // geth lists the pending transactions of the node's own accounts here, and reth lists its whole pool.
    eth_pendingTransactions: withoutParams(() => {
      throw new ForwardRequired({ reason: 'client_only', result: [] })
    }),
    eth_capabilities: withoutParams(capabilities),
    rpc_modules: withoutParams(() => {
      throw new ForwardRequired({ reason: 'client_only', result: MODULES }) // a gateway adds the node's modules
    }),
    'rpc.discover': withoutParams(() => document),
  } satisfies Handlers

  const suggestedTip = createTipOracle()
  return {
    ...meta,
    ...signingMethods,
    ...droverMethods,
    drover_getLogs: pagedLogs,
    ...stateMethods(),
    ...executionMethods(suggestedTip),
    ...proofMethods,
    ...rawMethods,
    ...configMethods,
    ...blockMethods,
    ...receiptMethods,
    ...transactionMethods,
    ...logMethods,
    ...feeMethods(suggestedTip),
    ...feeHistoryMethods,
    ...traceMethods(),
    ...parityMethods(),
  }
}

/** Wraps a method that takes no parameters. */
function withoutParams(compute: (context: RpcContext) => Json): Handler {
  return (params, context) => {
    readParams(params)
    return compute(context)
  }
}

/**
 * eth_capabilities: reports the blocks for which this replica has each kind of data. It always asks for the
 * call to be forwarded, with its own result attached, so that a gateway can add what the nodes have.
 */
function capabilities({ head, storeView }: RpcContext): never {
  const from = (oldest: number): Json => ({ disabled: false, oldestBlock: quantityText(oldest) })
  const chain = from(Math.min(storeView.chainFrom, head.head.number))
  const proofsFrom = storeView.proofsFrom()

  // The store has all state if its own rows hold it, if a snapshot supplies the rest (`baseMarker`), or if
  // state sync has finished. Even then it serves none after a wrong state root, until the root matches again
  // (`isTrusted`).
  const hasAllState =
    !storeView.hasPartialState || storeView.baseMarker() !== undefined || isSynced(storeView)

  throw new ForwardRequired({
    reason: 'client_only',
    result: {
      head: { number: quantityText(head.head.number), hash: head.head.hash },
      state:
        hasAllState && isTrusted(storeView.repairMarker()) ? from(storeView.historyFrom) : { disabled: true },
      tx: chain,
      logs: chain,
      receipts: chain,
      blocks: chain,
      stateproofs: proofsFrom === undefined ? { disabled: true } : from(proofsFrom),
    },
  })
}

/** Returns true if the state sync has reached the last key. */
function isSynced(storeView: StoreView): boolean {
  const marker = storeView.stateSyncMarker()
  return marker !== undefined && equalBytes(marker.next, END_KEY)
}

/** Assembles the methods that run the EVM. Those that run a single call share one EVM instance. */
function executionMethods(suggestedTip: (context: RpcContext) => bigint) {
  const runner = createCallRunner()
  const calls = callMethods(runner)
  return {
    ...calls,
    drover_callWithNearestRules: createNearestRulesCall(calls),
    drover_portableCall: createPortableTrial(calls),
    eth_callMany: ethCallMany,
    eth_createAccessList: createAccessList(runner, suggestedTip),
    eth_fillTransaction: fillTransaction(runner, suggestedTip),
    eth_simulateV1: createSimulate(),
  } satisfies Handlers
}
