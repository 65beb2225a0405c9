/**
 * The tasks of a master's workers: all work on a block without rules whose cost grows with the block, except what the
 * executor does. The main thread only makes their calls to the node, and passes bytes between them.
 */
import type { Clock } from '#base/io/clock.ts'
import type { Workers } from '#base/io/workers.ts'
import { OPAQUE_TASKS } from '#ethereum/rpc/client/opaque-tasks.ts'
import { NOTIFICATION_TASKS } from '#master/client/decode-notification.ts'
import { createClaimTasks } from './changes/claim-tasks.ts'
import { createTrieTasks } from './changes/trie-sources.ts'

export type BlockTasks = ReturnType<typeof createBlockTasks>
export type BlockWorkers = Workers<BlockTasks>

/** Creates the tasks of one worker. @param workers how many share the memory for caches */
export function createBlockTasks(clock: Clock, workers = 1) {
  return {
    ...OPAQUE_TASKS,
    ...NOTIFICATION_TASKS,
    ...createClaimTasks(clock),
    ...createTrieTasks(clock, workers),
  }
}
