import assert from 'node:assert/strict'
import { once } from 'node:events'
import test from 'node:test'
import { Worker } from 'node:worker_threads'
import { ownRelease } from '#service/runtime/release.ts'

test('runThread refuses to start if another release was installed over the running one', async () => {
  const entry = JSON.stringify(import.meta.resolve('./worker-entry.ts'))
  const code = `import(${entry}).then(({ runThread }) => runThread('test', async ({ stop }) => stop()))`
  const outcomeIn = async (release: string): Promise<unknown> =>
    (await once(new Worker(code, { eval: true, argv: [entry, release] }), 'message'))[0]
  assert.deepEqual(await outcomeIn(ownRelease()), { kind: 'started' })
  assert.partialDeepStrictEqual(await outcomeIn('0.0.0'), { kind: 'failed', code: 'thread/release-mismatch' })
})
