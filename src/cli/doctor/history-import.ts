/** Checks whether a node can supply the state history from before the feed, and estimates what importing it takes. */
import type { Clock } from '#base/io/clock.ts'
import { formatDuration, formatSize } from '#service/snapshot/progress.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import type { Finding } from '#master/profile/findings.ts'
import type { ClientProfile } from '#master/profile/profile.ts'
import type { CallClient } from '#replica/backfill/fetch-block.ts'
import { estimateImport } from '#replica/history/import/estimate.ts'
import { oldestState } from '#replica/history/import/node-state.ts'
import { OUTCOME_METHOD } from '#replica/history/import/old-outcome.ts'
import { stateSyncOptions } from '#replica/state-sync/options.ts'

/** A node that has the state of no more blocks than this is no archive. reth's pruned mode keeps 10,064. */
const PRUNED_BLOCKS_MAX = 10_064
const TIMED_BLOCKS = 4
/** A replica fetches a block, executes or decodes it, and checks each key. That takes several rounds of requests. */
const REPLICA_FACTOR = 3
const ROUNDS_MS = 50

/** Returns the finding on importing history, or none if the node keeps only recent state. */
export async function checkHistoryImport(
  client: ExecutionClient,
  { profile: { head }, hasRules, clock }: { profile: ClientProfile; hasRules: boolean; clock: Clock },
): Promise<Finding[]> {
  const call: CallClient = (method, params) => client.request(method, params)
  const oldest = head < 2 ? undefined : await oldestState(call, 0, head - 1)
  if (oldest === undefined || (oldest > 0 && head - oldest <= PRUNED_BLOCKS_MAX)) return []

  const topic = 'old state'
  const startMs = clock.nowMs()
  for (let i = 0; i < TIMED_BLOCKS; i++) {
    const block = quantityText(oldest + Math.ceil(((i + 0.5) * (head - oldest)) / TIMED_BLOCKS))
    const { error } = await (hasRules
      ? call('debug_traceBlockByNumber', [block, { tracer: 'prestateTracer' }])
      : call(OUTCOME_METHOD, [block]))
    if (error === undefined) continue

    const text = hasRules
      ? `the node has the state from block ${oldest} on, but traces no old block, so an import takes a call for each key`
      : `the node has the state from block ${oldest} on, but without trusted rules only reth's ${OUTCOME_METHOD} can supply its history`
    return [
      {
        topic,
        status: 'limited',
        text,
        remedy: `enable the node's ${hasRules ? 'debug' : 'reth'} namespace`,
      },
    ]
  }

  const dutyCycle = Number(stateSyncOptions.syncDutyCyclePercent.default)
  const blockMs = ROUNDS_MS + (REPLICA_FACTOR * (clock.nowMs() - startMs)) / TIMED_BLOCKS
  const time = formatDuration(Math.ceil((blockMs * (head - oldest) * 100) / dutyCycle))
  const bytes = await estimateImport(call, oldest, head)
  const text =
    `with --state-history all, replicas import the state from block ${oldest} on: about ${formatSize(bytes.history)} on each, ` +
    `and ${formatSize(bytes.blocks)} for the blocks. That takes about ${time} at a duty cycle of ${dutyCycle} %`
  return [{ topic, status: 'ok', text }]
}
