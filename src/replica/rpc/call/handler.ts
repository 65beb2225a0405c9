/** How a method is answered: from its parameters, in the view of a body. */
import type { EncodedResult } from '#rpc/answer.ts'
import type { Json } from '#rpc/encode/encode.ts'
import type { Method } from '#rpc/method-table.ts'
import type { AnswerContext } from '#replica/rpc/view/answer-context.ts'
import type { ResultPage } from '#replica/rpc/view/result-page.ts'
import type { SpooledResult } from '#replica/rpc/view/trace-output.ts'

/** @throws RpcFailure, ForwardWanted, NotHereYet, and what the context's pace throws */
export type Handler = (
  params: unknown,
  context: AnswerContext,
) => Json | EncodedResult | ResultPage | SpooledResult
export type Handlers = Readonly<Record<string, Handler>>

/** The methods that a replica answers, by name: the handler, and the lane that the method table says. */
export type Methods = ReadonlyMap<string, { readonly handler: Handler; readonly lane: Method['lane'] }>
