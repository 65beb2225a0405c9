/** A proxy that makes geth the node of a profile: it has the chain's timestamps, and on Base it lists its changes. */
import type { Deployment } from '#test/bench/workload/deployment.ts'
import { SUBSCRIPTIONS } from '#test/e2e/execution-clients/base-replay.ts'
import { createSubscriptions } from '#test/e2e/execution-clients/proxy.ts'
import { rpcCall } from '#test/support/json-rpc.ts'
import { type Connection, type RpcServer, startRpcServer } from '#test/support/rpc-server.ts'
import type { RecordedBlock } from './bed.ts'
import type { Timestamps } from './timestamps.ts'

/** geth needs these flags, so that the proxy can reach all that its socket serves. */
export const NODE_FLAGS = ['--http.api', 'eth,net,web3,debug,admin,txpool']
const SUBSCRIPTION_ID = '0x1'

export interface StandIn extends RpcServer {
  /** geth's hashes of the blocks whose changes were requested, which would cost a real node an execution. */
  readonly outcomesServed: ReadonlySet<unknown>
  /** Sends a block's chain notification to its subscribers. */
  notify(block: RecordedBlock): void
}

export async function startStandIn(
  { node, nodeWebSocket, path, blocks }: Deployment,
  timestamps: Timestamps,
): Promise<StandIn> {
  const subscribe = createSubscriptions(nodeWebSocket)
  const subscribers = new Set<Connection>()
  const outcomesServed = new Set<unknown>()
  const rewriting = new WeakMap<Connection, Connection>()
  const withTimestamps = (connection: Connection): Connection => ({
    ...connection,
    send: (message) => connection.send(timestamps.fromGeth(message)),
  })

  const server = await startRpcServer('ipc', async (call, connection) => {
    if (connection && /^eth_(un)?subscribe$/.test(call.method))
      return subscribe(call, rewriting.getOrInsertComputed(connection, withTimestamps))

    if (connection && path === 'listed' && call.method === SUBSCRIPTIONS.chain.call.method) {
      subscribers.add(connection)
      return { result: SUBSCRIPTION_ID }
    }

    const params = timestamps.toGeth(call.params)
    const isOutcome = path === 'listed' && call.method === 'reth_getBlockExecutionOutcome'
    const recorded = isOutcome && (blocks as RecordedBlock[]).find(({ hash }) => hash === params[0])
    if (recorded) {
      outcomesServed.add(recorded.hash)
      return { result: recorded.notification.Commit.new.execution_outcome }
    }

    const reply = await rpcCall(node.http, call.method, params)
    return { ...reply, result: timestamps.fromGeth(reply.result) }
  })

  const notify = ({ notification }: RecordedBlock): void => {
    const params = { subscription: SUBSCRIPTION_ID, result: timestamps.fromGeth(notification) }
    for (const one of subscribers) one.send({ jsonrpc: '2.0', method: SUBSCRIPTIONS.chain.method, params })
  }
  return { ...server, outcomesServed, notify }
}
