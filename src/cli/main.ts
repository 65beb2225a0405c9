/**
 * The first file of each process and thread. Modules that are imported after this call come from the compile cache,
 * which halves the start. So this file imports next to nothing before. A thread is given its entry file.
 */
import { enableCompileCache } from 'node:module'
import { isMainThread } from 'node:worker_threads'
import { compileCacheDir } from '#io/node/disk/private-temp-dir.ts'
import { setProcessTitle } from './shared/process-title.ts'

if (isMainThread) setProcessTitle(process.argv.slice(2))
const cache = compileCacheDir()
if (cache !== undefined) enableCompileCache(cache)
if (isMainThread) await import('./run.ts')
else await import(String(process.argv[2]))
