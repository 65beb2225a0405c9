import assert from 'node:assert/strict'
import test from 'node:test'
import { openThread } from './worker.ts'

test("openThread fails with the code and the detail of the thread's fault", async () => {
  const code = `
    import { runThread } from ${JSON.stringify(import.meta.resolve('./worker-entry.ts'))}
    import { Fault } from ${JSON.stringify(import.meta.resolve('#base/lib/fault.ts'))}
    await runThread('test', async () => {
      throw new Fault('feed/replaced', 'another feed', { feed: 'found' })
    })`
  const entry = new URL(`data:text/javascript,${encodeURIComponent(code)}`)

  await assert.rejects(openThread({ name: 'test', entry, data: {} }).started, {
    code: 'feed/replaced',
    detail: { feed: 'found', thread: 'test' },
  })
})
