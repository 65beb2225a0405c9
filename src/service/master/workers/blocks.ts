/** Entry file of a thread that decodes and proves parts of blocks for a master. */
import { setImmediate } from 'node:timers/promises'
import { type MessagePort, workerData } from 'node:worker_threads'
import { installPrebuiltWasm } from '#service/runtime/wasm.ts'
import type { Clock } from '#base/io/clock.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { createMailbox } from '#base/io/node/thread/mailbox.ts'
import { createThreadMeter } from '#base/telemetry/node/process-meter.ts'
import { createBlockTasks } from '#master/prove/block-tasks.ts'
import { serveTasks } from '#service/runtime/threads/task-threads.ts'
import { runThread } from '#service/runtime/threads/worker-entry.ts'

const { port, meterPort, count } = workerData as Record<'port' | 'meterPort', MessagePort> & {
  readonly count: number
}

await runThread('blocks', async ({ scope }) => {
  installPrebuiltWasm()
  scope.defer(() => port.close())
  createThreadMeter(meterPort, 'blocks', scope)

  // Do not use a timer between two time slices, because it would leave the thread idle for a millisecond.
  const timers = createClock()
  const clock: Clock = {
    ...timers,
    sleep: (ms, signal) => (ms === 0 ? setImmediate() : timers.sleep(ms, signal)),
  }
  serveTasks(createMailbox(port), createBlockTasks(clock, count))
})
