/**
 * Entry point of every process and worker thread. It enables the compile cache of Node.js, which halves the
 * startup time, and then loads the CLI or the thread's entry file (`argv[2]`). Only modules loaded afterwards
 * are cached, so this file must import almost nothing statically.
 */
import { enableCompileCache } from 'node:module'
import { isMainThread } from 'node:worker_threads'
import { compileCacheDir } from '#base/io/node/disk/private-temp-dir.ts'
import { setProcessTitle } from '#service/runtime/lifecycle/process-title.ts'
import { resetYoungGenerationFlag } from '#service/runtime/threads/young-generation.ts'

if (isMainThread) {
  setProcessTitle(process.argv.slice(2))
  resetYoungGenerationFlag()
}

const cache = compileCacheDir()
if (cache !== undefined) enableCompileCache(cache)

if (isMainThread) await import('./run.ts')
else await import(String(process.argv[2]))
