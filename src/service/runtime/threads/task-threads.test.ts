import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { silent } from '#base/io/logger.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import type { TaskContext } from '#base/io/workers.ts'
import { Fault } from '#base/lib/fault.ts'
import { TaskThreads } from './task-threads.ts'

const SOURCE = `
  import { threadId, workerData } from 'node:worker_threads'
  import { createMailbox } from '${import.meta.resolve('#base/io/node/thread/mailbox.ts')}'
  import { serveTasks } from '${import.meta.resolve('./task-threads.ts')}'
  import { runThread } from '${import.meta.resolve('./worker-entry.ts')}'
  await runThread('test', async () =>
    serveTasks(createMailbox(workerData.port), {
      thread: async (_, host) => ((await host.request('mustCrash')) ? process.exit(1) : threadId),
    }),
  )`
const MAIN_THREAD = 0

function open(t: TestContext) {
  const clock = createVirtualClock()
  const warnings: string[] = []
  const tasks = { thread: (_: undefined, _host: TaskContext) => MAIN_THREAD }
  const threads = new TaskThreads(
    { name: 'test', entry: new URL(`data:text/javascript,${encodeURIComponent(SOURCE)}`), size: 2 },
    {
      tasks,
      clock,
      log: { ...silent, warn: (message) => void warnings.push(message) },
    },
  )
  t.after(() => threads.stop())

  const run = (mustCrash = (): boolean => false) => threads.run('thread', undefined, { host: { mustCrash } })
  return { threads, run, clock, warnings }
}

test('TaskThreads uses all threads from heavy work on, until they are idle', async (t) => {
  const { threads, run, clock, warnings } = open(t)
  assert.deepEqual([threads.count(), await run()], [1, MAIN_THREAD])

  threads.useThreads()
  const ids = new Set(await Promise.all([run(), run(), run()]))
  assert.deepEqual([threads.count(), ids.size, ids.has(MAIN_THREAD)], [2, 2, false])

  // An error of the host is the task's, even if it looks like the failure of a thread.
  const refuse = (): never => {
    throw new Fault('thread/failed', 'of the host')
  }
  await assert.rejects(run(refuse), { message: 'of the host' })

  await clock.advance(300_000)
  assert.equal(await run(), MAIN_THREAD)
  threads.useThreads()
  assert.ok(![MAIN_THREAD, ...ids].includes(await run()))
  assert.deepEqual(warnings, [])
})

test('TaskThreads repeats the task of a crashed thread, and does without threads while they keep crashing', async (t) => {
  const { threads, run, clock, warnings } = open(t)
  threads.useThreads()

  let crashes = 1
  assert.notEqual(await run(() => crashes-- > 0), MAIN_THREAD)
  assert.equal(warnings.length, 1)

  assert.equal(await run(() => true), MAIN_THREAD)
  threads.useThreads()
  assert.equal(await run(), MAIN_THREAD)

  await clock.advance(60_000)
  assert.notEqual(await run(), MAIN_THREAD)
})
