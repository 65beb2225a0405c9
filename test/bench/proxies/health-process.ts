/**
 * Serves the health check that geth lacks: it fails while the node does not respond, or lags the other. It is a process
 * of its own, because the benchmark's thread is at times too busy to respond.
 *
 * Arguments: PORT NODE_URL OTHER_URL LAG_BLOCKS
 */
import { createServer } from 'node:http'
import { rpcCall } from '#test/support/json-rpc.ts'
import { scaled } from '#test/support/wait.ts'

const TIMEOUT_MS = scaled(500)
const [port, node, other, lagBlocks] = process.argv.slice(2) as [string, string, string, string]

createServer((_, response) => {
  void Promise.all([headOf(node), headOf(other).catch(() => 0)])
    .then(([own, newest]) => own >= newest - Number(lagBlocks))
    .catch(() => false)
    .then((isHealthy) => response.writeHead(isHealthy ? 200 : 503).end())
}).listen(Number(port), '127.0.0.1')

async function headOf(url: string): Promise<number> {
  return Number((await rpcCall(url, 'eth_blockNumber', [], AbortSignal.timeout(TIMEOUT_MS))).result)
}
