/** The threads on which a master decodes and proves blocks without rules. The first heavy block starts them. */
import { availableParallelism } from 'node:os'
import { type BlockWorkers, createBlockTasks } from '#master/prove/block-tasks.ts'
import type { Runtime } from '#service/runtime/runtime.ts'
import { TaskThreads } from '#service/runtime/threads/task-threads.ts'

const entry = new URL('./workers/blocks.ts', import.meta.url)
/** The most threads. With more, the executor or the main thread would be the limit. */
const THREADS_MAX = 4
/** The size of a thread's young generation. Few objects outlive a task, and a task has about this many at most. */
const YOUNG_MB = 24

/** Returns how many threads a master may start: one for each core. `DROVER_TEST_CORES` overrides the number of cores. */
export function blockThreadCount(): number {
  return Math.min(THREADS_MAX, Number(process.env['DROVER_TEST_CORES'] || availableParallelism()))
}

/** Creates a master's workers, which stop with the scope. */
export function createBlockThreads({
  clock,
  log,
  meter,
  scope,
}: Pick<Runtime, 'clock' | 'log' | 'meter' | 'scope'>): BlockWorkers {
  const size = blockThreadCount()
  const data = () => ({ count: size, meterPort: meter.connectThread() })
  const threads = new TaskThreads(
    { name: 'blocks', entry, size, data, resourceLimits: { maxYoungGenerationSizeMb: YOUNG_MB } },
    { tasks: createBlockTasks(clock), clock, log },
  )
  scope.defer(() => threads.stop())
  return threads
}
