/** Records a program's calls that run the EVM, and compares those that stayed off the node with geth's responses. */
import assert from 'node:assert/strict'
import { type JsonRpcResponse, rpcCall } from '#test/support/json-rpc.ts'
import { postRaw } from '#test/support/post-text.ts'
import { type Call, startRpcServer } from '#test/support/rpc-server.ts'

/**
 * The methods that count. `eth_fillTransaction` does not: alto either gives it a gas limit, so that nothing runs, or
 * leaves out the nonce, which only a node knows.
 */
const METHODS = ['eth_call', 'eth_estimateGas', 'debug_traceCall']
/** How far an estimate may be from the node's (docs/concepts/guarantees.md#portable-calls). */
const ESTIMATE_ERROR_MAX = 0.016

export interface Execution extends Call {
  readonly response: JsonRpcResponse
  readonly isForwarded: boolean
  /** The hash of the block that `latest` stood for. */
  readonly head: string
  /** The steps of the call's route, from `X-Drover-Explain`. */
  readonly explanation: string
}

/**
 * Runs `work` with the URL of a proxy for the gateway. The proxy sends the calls of a batch one by one, because the
 * response headers describe a whole request.
 */
export async function recordExecutions(
  gateway: string,
  work: (url: string) => Promise<unknown>,
): Promise<Execution[]> {
  const executions: Execution[] = []
  const proxy = await startRpcServer('http', async (call) => {
    const request = JSON.stringify({ jsonrpc: '2.0', id: 1, ...call })
    const { headers, body } = await postRaw(gateway, request, { headers: { 'x-drover-explain': '1' } })
    const response: JsonRpcResponse = JSON.parse(body.toString())

    if (METHODS.includes(call.method))
      executions.push({
        ...call,
        response,
        isForwarded: 'x-drover-forwarded' in headers,
        head: String(headers['x-block-hash']),
        explanation: String(headers['x-drover-explain']),
      })
    return response
  })

  try {
    await work(proxy.url)
  } finally {
    proxy.stop()
  }
  return executions
}

/** Repeats a call at the node, at the block at which the gateway served it, and asserts that the responses agree. */
export async function assertEqualsNode(execution: Execution, node: string): Promise<void> {
  const { method, params, head, response } = execution
  const [transaction, block = 'latest', ...overrides] = params
  const expected = await rpcCall(node, method, [transaction, block === 'latest' ? head : block, ...overrides])
  const context = JSON.stringify({ method, head, response, expected, params }, abridge)

  assert.deepEqual(response.error, expected.error, context)
  if (method === 'eth_estimateGas' && expected.error === undefined)
    assert.ok(Math.abs(Number(response.result) / Number(expected.result) - 1) <= ESTIMATE_ERROR_MAX, context)
  else assert.deepEqual(response.result, expected.result, context)
}

/** Shortens long strings in a failure's message, because the programs send whole contracts. */
function abridge(_key: string, value: unknown): unknown {
  return typeof value === 'string' && value.length > 1_000 ? `${value.slice(0, 1_000)}…` : value
}
