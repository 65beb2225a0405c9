/** A lying node: an HTTP proxy in front of a real one that falsifies its results. */
import { rpcCall } from '#test/support/json-rpc.ts'
import { type Call, type Reply, type RpcServer, startRpcServer } from '#test/support/rpc-server.ts'

/** Transforms a result, as JSON text. */
export type Lie = (json: string, call: Call) => string

export interface Proxy extends RpcServer {
  /** Returns the number of results that the lie has changed. */
  falsified(): number
}

/** A master that gets a raw block recovers its senders, and never requests the JSON that most lies falsify. */
export const NO_RAW_BLOCKS = { debug_getRawBlock: { error: { code: -32601, message: 'method not found' } } }

/**
 * Starts the proxy.
 *
 * @param fixed canned responses by method, for which the real node is not called
 */
export async function startProxy(
  client: string,
  lie: Lie = (truth) => truth,
  fixed: Readonly<Record<string, Reply>> = NO_RAW_BLOCKS,
): Promise<Proxy> {
  let falsified = 0
  const server = await startRpcServer('http', async (call) => {
    const canned = fixed[call.method]
    if (canned !== undefined) return canned
    const real = await rpcCall(client, call.method, call.params)
    if (real.error !== undefined) return real
    const truth = JSON.stringify(real.result)
    const forged = lie(truth, call)
    if (forged !== truth) falsified++
    return { result: JSON.parse(forged) }
  })
  return { ...server, falsified: () => falsified }
}

/** Makes a master take the node for a dev node, whose blocks it publishes without a state root. */
export const AS_ANVIL = { hardhat_metadata: { result: { instanceId: '0x1' } } }
