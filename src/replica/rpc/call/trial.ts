/** Runs calls as trials, whose reads do not wait for the disk (base/io/storage/page-cache.ts). */
import type { Trials } from '#base/io/storage/page-cache.ts'
import type { RpcContext } from '#replica/rpc/view/rpc-context.ts'
import type { CallAttempt } from './run-call.ts'

/**
 * Runs a call once. Without `trials`, its reads block.
 *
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
    if ('free' in attempt) attempt.free()
    if ('spool' in attempt) spools?.drop(attempt.spool)
  } catch (error) {
    if (!trials?.misses) throw error
  }
  return trials
}
