import assert from 'node:assert/strict'
import { once } from 'node:events'
import test from 'node:test'
import { Worker } from 'node:worker_threads'
import { LMDB_PREBUILD } from './native-modules.ts'

const THREAD = `import(${JSON.stringify(import.meta.resolve('./native-modules.ts'))}).then((native) => {
  const reasons = []
  native.logFallbacksTo({ warn: (_, { reason }) => reasons.push(reason) })
  native.loadNative('lmdb')
  native.warnOfFallback('lmdb')
  native.warnOfFallback('lmdb')
  require('node:worker_threads').parentPort.postMessage(reasons)
})`

test('warnOfFallback warns once for all threads', async () => {
  const env = { [LMDB_PREBUILD.variable]: 'elsewhere' }
  const messages = [1, 2].map(() => once(new Worker(THREAD, { eval: true, env }), 'message'))
  assert.deepEqual((await Promise.all(messages)).flat(2), ['LMDB_PREBUILD selects another build'])
})
