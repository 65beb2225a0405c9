/**
 * Lets a task on a worker call the node. The main thread has the connections and sends the calls, but passes a large
 * response on as bytes, which the worker parses.
 */
import type { TaskContext } from '#base/io/workers.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import { parseResult } from '#ethereum/rpc/client/unparsed-response.ts'
import { isResponseTooLarge, type RpcOutcome } from '#master/client/calls.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import type { EngineClient } from '#master/client/engine-client.ts'
import { cloneable, readResponse, unparsedClient } from '#master/client/unparsed-client.ts'

/** The connections to the node. `heavy` is for large responses. */
export interface NodeClients {
  readonly client: ExecutionClient
  readonly heavy?: ExecutionClient | undefined
  readonly engine?: EngineClient | undefined
}

interface Call<Via> {
  readonly via: Via
  readonly method: string
  readonly params: readonly unknown[]
}

/** The methods of `ExecutionClient` and `EngineClient` for a task. */
export interface NodeHost {
  call(call: Call<'client' | 'heavy'>): Promise<unknown>
  request(call: Call<keyof NodeClients>): Promise<RpcOutcome | undefined>
}

/** Creates the main thread's side. `onUnparsed` is called for each large response. */
export function createNodeHost(
  { client, heavy = client, engine }: NodeClients,
  onUnparsed: () => void,
): NodeHost {
  const clients = {
    client: unparsedClient(client, onUnparsed),
    heavy: unparsedClient(heavy, onUnparsed),
    engine: engine && {
      request: async (method: string, params: readonly unknown[]) =>
        cloneable(method, await engine.request(method, params)),
    },
  }
  return {
    call: ({ via, method, params }) => clients[via].call(method, params).catch(withoutCause),
    request: async ({ via, method, params }) => clients[via]?.request(method, params).catch(withoutCause),
  }
}

/** Creates a task's side. */
export function hostedClients(
  host: TaskContext<NodeHost>,
  { hasEngine }: { readonly hasEngine: boolean },
): NodeClients {
  const request = async (call: Call<keyof NodeClients>): Promise<RpcOutcome> => {
    const outcome = (await host.request('request', call)) as RpcOutcome
    return 'result' in outcome ? { result: parsed(call.method, outcome.result) } : outcome
  }
  const clientOf = (via: 'client' | 'heavy'): ExecutionClient => ({
    call: async (method, params) => parsed(method, await host.request('call', { via, method, params })),
    request: (method, params) => request({ via, method, params }),
    connected: () => true,
    run: async () => {},
  })

  const engine: EngineClient = { request: (method, params) => request({ via: 'engine', method, params }) }
  return { client: clientOf('client'), heavy: clientOf('heavy'), engine: hasEngine ? engine : undefined }
}

/** @throws Fault master/client-bad-response */
function parsed(method: string, result: unknown): unknown {
  return readResponse(method, () => parseResult(result))
}

/** Rethrows an error so that it means the same without its cause, which does not reach another thread. */
function withoutCause(error: unknown): never {
  throw isResponseTooLarge(error) ? new Fault('net/response-too-large', messageOf(error)) : error
}
