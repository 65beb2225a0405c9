/**
 * Loaded before each test file. A test that fails or times out may leave a timer or a socket behind. Its process
 * would then keep one of the runner's places for good, and hold back the results of all later files.
 */
import { afterEach, beforeEach } from 'node:test'
import { isMainThread } from 'node:worker_threads'

/** Hooks may start a cluster between two tests. */
const IDLE_MS_MAX = 300_000

// Threads and forked processes of a test inherit this import.
if (isMainThread && /\.test\.(ts|mjs)$/.test(process.argv[1] ?? '')) {
  let running = 0
  let timer: NodeJS.Timeout | undefined
  beforeEach(() => {
    running++
    clearTimeout(timer)
  })
  afterEach(() => {
    if (--running === 0) timer = setTimeout(end, IDLE_MS_MAX).unref()
  })
}

function end(): never {
  console.error(`no test is running, but these remain: ${process.getActiveResourcesInfo().join(', ')}`)
  process.exit(1)
}
