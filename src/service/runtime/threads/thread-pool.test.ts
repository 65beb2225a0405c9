import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ThreadPool } from './thread-pool.ts'

const SOURCE = `
  import { threadId, workerData } from 'node:worker_threads'
  import { Channel } from '${import.meta.resolve('#base/io/channel.ts')}'
  import { createMailbox } from '${import.meta.resolve('#base/io/node/thread/mailbox.ts')}'
  import { runThread } from '${import.meta.resolve('./worker-entry.ts')}'
  await runThread('test', async () =>
    new Channel(createMailbox(workerData.port)).serve({
      id: () => threadId,
      wait: () => new Promise(() => {}),
      exit: () => process.exit(1),
    }),
  )`

test('a ThreadPool grows while it is busy, replaces a failed thread, and leaves no call open', async (t) => {
  const failed: number[] = []
  const pool = new ThreadPool<{ id(): number; wait(): void; exit(): void }>({
    name: 'test',
    entry: new URL(`data:text/javascript,${encodeURIComponent(SOURCE)}`),
    size: 2,
    onFailure: (index) => failed.push(index),
  })
  t.after(() => pool.stop())
  const id = () => pool.leastBusy().request('id', undefined)
  const first = await id()
  assert.equal(await id(), first)
  const ids = new Set(await Promise.all([id(), id(), id()]))
  assert.equal(ids.size, 2)

  await assert.rejects(pool.at(0).request('exit', undefined), { code: 'thread/failed' })
  assert.ok(!ids.has(await id()))

  await Promise.all([
    assert.rejects(pool.at(1).request('wait', undefined), { code: 'scope/closed' }),
    pool.stop(),
  ])
  assert.deepEqual(failed, [0])
})
