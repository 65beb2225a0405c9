/** The type of a JSON-RPC method handler, and of the table that maps method names to handlers. */
import type { EncodedParts, EncodedResult } from '#ethereum/rpc/server/response.ts'
import type { RpcError } from '#ethereum/rpc/server/errors.ts'
import type { Steps } from '#base/lib/steps.ts'
import type { Json } from '#ethereum/rpc/encode/encode.ts'
import type { Method } from '#ethereum/rpc/methods/method-table.ts'
import type { RpcContext } from '#replica/rpc/view/rpc-context.ts'
import type { ResultPage } from '#replica/rpc/view/result-page.ts'
import type { SpooledResult } from '#replica/rpc/view/trace-output.ts'

/**
 * Computes a method's result from its parameters. A handler that is a generator function is *resumable*: it
 * yields whenever `context.isSliceOver` reports the end of its time slice, so that the thread can serve other
 * requests.
 *
 * @throws RpcFailure, ForwardRequired, BlockNotYetServed, and whatever `context.pace` throws
 */
export type Handler = (params: unknown, context: RpcContext) => Result | Steps<Result>
export type Result = Json | EncodedResult | EncodedParts | ResultPage | SpooledResult | PortableResult
export type Handlers = Readonly<Record<string, Handler>>

/** The result or the revert of a portable call, whose response is marked as such. */
export class PortableResult {
  readonly outcome: { readonly result: Json | EncodedResult } | { readonly error: RpcError }

  constructor(outcome: PortableResult['outcome']) {
    this.outcome = outcome
  }
}

/**
 * The methods that a replica serves, by name. `costClass` decides whether a call runs on an RPC or a compute
 * thread.
 */
export type Methods = ReadonlyMap<
  string,
  { readonly handler: Handler; readonly costClass: Method['costClass'] }
>

const GeneratorFunction = function* () {}.constructor

/** Returns true if the handler is a generator function, so that its calls can run in time slices. */
export function isResumable(handler: Handler): handler is (...given: Parameters<Handler>) => Steps<Result> {
  return handler.constructor === GeneratorFunction
}
