import assert from 'node:assert/strict'
import { once } from 'node:events'
import test from 'node:test'
import { Worker } from 'node:worker_threads'
import { BACKGROUND_JOBS, createProblemLog } from '#base/io/logger.ts'
import { keepsFailing } from './failing-jobs.ts'
import { loggerFor } from '#service/runtime/output/logging.ts'

const failingIn = (ms: number) => BACKGROUND_JOBS.filter((job) => keepsFailing(job, Date.now() + ms))

test('keepsFailing reports each job from a while after its failure until it succeeds', () => {
  const log = loggerFor('test', { logLevel: 'error', logFormat: 'json' }).with({ thread: 1 })
  for (const job of BACKGROUND_JOBS) {
    const problem = createProblemLog(log, { job, message: 'failed', resolved: 'resumed' })
    problem.report({})
    assert.deepEqual([failingIn(0), failingIn(60_000)], [[], [job]])
    problem.resolved()
    assert.deepEqual(failingIn(60_000), [])
  }
})

test('keepsFailing sees a failure in another thread', async () => {
  const code = `import('${import.meta.resolve('./failing-jobs.ts')}').then((it) => it.recordJob('rebase', 'failed'))`
  await once(new Worker(code, { eval: true }), 'exit')
  assert.deepEqual(failingIn(60_000), ['rebase'])
})
