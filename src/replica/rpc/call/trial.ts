/**
 * Runs calls as trials. A trial does not wait for the disk: if it needs a page that is not in memory, its
 * outcome is discarded, and the call is repeated once the page has been loaded
 * (base/io/storage/page-cache.ts).
 */
import type { Trials } from '#base/io/storage/page-cache.ts'
import type { Call } from '#ethereum/rpc/server/envelope.ts'
import { notSynced, type RpcContext } from '#replica/rpc/view/rpc-context.ts'
import { type CallAttempt, forwardCall } from './run-call.ts'

/**
 * Runs a call once.
 *
 * @param trials the record of the call's trials, with the pages that they have missed. Without it, reads
 * block.
 * @returns `trials` in place of the outcome if the call has missed a page, and must be repeated
 */
export function runTrial(
  trials: Trials | undefined,
  { storeView, spools }: Pick<RpcContext, 'storeView' | 'spools'>,
  run: () => CallAttempt,
): CallAttempt | Trials {
  try {
    const attempt = storeView.pageCache.run(trials, run)
    if (!trials?.misses) return attempt
    discard(attempt, spools)
  } catch (error) {
    if (!trials?.misses) throw error
  }
  return trials
}

/**
 * Runs a call on a replica that lacks some of the state. There, a read of a missing key may return a guessed
 * value, so that one run finds many missing keys. If the run has guessed any, this discards its outcome and
 * returns a request to fetch those keys.
 */
export function runGuessing(call: Call, context: RpcContext, run: () => CallAttempt): CallAttempt {
  const { pageCache } = context.storeView
  try {
    const attempt = run()
    if (!pageCache.hasGuessedKeys) return attempt
    discard(attempt, context.spools)
  } catch (error) {
    if (!pageCache.hasGuessedKeys) throw error
  }
  return forwardCall(call, notSynced(context.guesses?.take()), context)
}

/** Releases the buffer and the spool file of an outcome that will not be sent. */
function discard(attempt: CallAttempt, spools: RpcContext['spools']): void {
  if ('free' in attempt) attempt.free()
  if ('spool' in attempt) spools?.drop(attempt.spool)
}
