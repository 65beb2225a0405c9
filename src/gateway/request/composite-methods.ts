/**
 * The reads whose response the gateway composes from several sources, such as a replica and a node, once no
 * replica has served them alone. Every other read simply goes on to the nodes and upstreams
 * (forward/call-route.ts).
 */
import type { Link } from '#cluster/link/client.ts'
import type { ForwardLists } from '#ethereum/rpc/pass-through/table.ts'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
import type { CallRoute, Served } from '#gateway/forward/call-route.ts'
import { ownCall } from '#gateway/calls/calls.ts'
import { clusterCapabilities, clusterStatus } from '#gateway/forward/capabilities.ts'
import type { Forwarder } from '#gateway/forward/forward.ts'
import {
  type ClientResponse,
  gatewayError,
  gatewayResult,
  isForwarded,
} from '#gateway/forward/master-request.ts'
import { clusterModules } from '#gateway/forward/modules.ts'
import { toCheck } from '#gateway/forward/pin.ts'
import { readSplitLogs } from '#gateway/forward/split-logs.ts'
import type { CallLimits } from '#gateway/routing/route-loop.ts'
import { nonceRequestOf } from '#gateway/transactions/next-nonce.ts'
import { UNKNOWN } from '#gateway/transactions/pending-queries.ts'
import type { Transactions } from '#gateway/transactions/transactions.ts'

export interface CompositeContext {
  readonly limits: CallLimits
  readonly forwarder: Forwarder
  readonly transactions: Transactions
  readonly masters: readonly Link[]
  /** Lists the links to the replicas of the served feed. */
  readonly replicas: () => readonly Link[]
  /** The methods that the gateway's options and the caller's API key allow or deny. */
  readonly lists: readonly ForwardLists[]
  readonly logsMax: number
  readonly preconfirmations?: boolean | undefined
}

/** Serves one method. Resolves to undefined if the call needs a node, and none has responded. */
type Composite = (route: CallRoute, context: CompositeContext) => Promise<Served | undefined>

/**
 * Serves a valid read that no replica has served. Unless its method is in `COMPOSITES`, it goes to the nodes
 * and upstreams, with a plan for searching their pools if it looks for a pending transaction.
 */
export const compose: Composite = (route, context) => {
  const { call } = route
  const { transactions, limits } = context
  if (Object.hasOwn(COMPOSITES, call.method)) return (COMPOSITES[call.method] as Composite)(route, context)
  return route.fromAnySource({ search: transactions.planPoolSearch(call, limits.caller.callerKey) })
}

/**
 * Serves a call that depends on an account's next nonce. That nonce is determined from all nodes' transaction
 * pools and from the transactions that this gateway has recently sent, instead of by a single node.
 */
const withNextNonce: Composite = async (route, { transactions, limits }) => {
  const request = nonceRequestOf(route.call)
  if (request === undefined) return route.fromAnySource()

  route.forwardedFor = 'pending'
  const nonce = await transactions.pendingNonce(request.address, limits)
  if (request.withNonce === undefined || nonce?.kind !== 'result') return nonce

  // The call is an `eth_fillTransaction`. Add the nonce, and try a replica before a node.
  const params = request.withNonce(JSON.parse(nonce.json) as string)
  const local = await fillAtReplica(route, params)
  if (local !== undefined) return { ...nonce, json: local }

  const served = await route.fromAnySource({ params })
  if (!isForwarded(served) || served.isOwn) return served

  // Report the later of the heads of the two nodes that gave the nonce and filled the transaction, because
  // the response depends on both.
  const isLater = (nonce.clientHead?.number ?? -1) > (served.clientHead?.number ?? -1)
  return isLater ? { ...served, clientHead: nonce.clientHead } : served
}

/**
 * Lets a replica fill a transaction now that it has a nonce, and returns the result as JSON. Wallets such as
 * viem never send a nonce, so the node would otherwise estimate all their transactions.
 *
 * Returns undefined if the replica fails, so that every error comes from the node and has its wording.
 */
async function fillAtReplica(route: CallRoute, params: unknown): Promise<string | undefined> {
  // `route.lack` is the reason why a replica has not served the call. Try one again only if it lacked just
  // the pending nonce.
  if (route.lack?.reason !== 'pending') return undefined

  const served = await route.beside(ownCall(route.call.method, params as unknown[])).fromReplicas()
  const { result }: ClientResponse = served?.kind === 'responded' ? JSON.parse(served.json) : {}
  return result === undefined ? undefined : JSON.stringify(result)
}

const COMPOSITES: Readonly<Record<string, Composite>> = {
  eth_getTransactionCount: withNextNonce,
  eth_fillTransaction: withNextNonce,
  eth_getLogs: (route, { logsMax, limits }) => readSplitLogs(route, logsMax, limits.caller),
  async eth_getTransactionReceipt(route, { transactions, limits, masters, preconfirmations }) {
    // If a replica has not found the receipt, and only lacks older blocks to be sure (`old_block`), return
    // null without asking a node if the masters can prove that the transaction is in none of those. Skip that
    // with `--preconfirmations`, which returns a node's receipt even if its block is not served yet, and
    // beside a dev node, whose hash of an impersonated transaction replicas cannot derive.
    const asksNode = preconfirmations || masters.some(({ member }) => member.isDevNode)
    const isPoll = !asksNode && (route.lack?.reason ?? 'old_block') === 'old_block'
    const isUnmined = isPoll && (await transactions.isUnmined(route.call.params, route.searched, limits))
    return isUnmined ? gatewayResult(null) : route.fromAnySource()
  },
  async drover_transactionStatus(route, { transactions, limits }) {
    route.forwardedFor = 'pending'
    const status = await transactions.status((route.call.params as [string])[0], route.searched, limits)
    // Do not report `unknown` while a replica that may have the transaction has not responded, because geth
    // does not find transactions that are older than its index.
    if (status === UNKNOWN && route.hasUnansweredReplica())
      return gatewayError(retryError('no_replica_with_data'))
    return status
  },
  async eth_capabilities({ fallback, head }, { masters, replicas }) {
    const own = fallback ? JSON.parse(fallback.json) : { head: toCheck(head.head) }
    return clusterCapabilities(own, { masters, replicas: replicas() })
  },
  async drover_status(route, { replicas }) {
    const { fallback } = route
    return fallback?.kind === 'result'
      ? clusterStatus(JSON.parse(fallback.json), replicas())
      : route.fromAnySource()
  },
  async rpc_modules(route, { forwarder, limits, lists }) {
    const offered = await forwarder.request({ method: 'rpc_modules', isOptional: true }, limits)
    if (offered !== undefined) route.forwardedFor = 'client_only'
    return clusterModules(offered, lists)
  },
}
