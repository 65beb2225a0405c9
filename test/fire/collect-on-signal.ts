/**
 * Preloaded into each thread of a process. At SIGURG all threads collect their garbage, and each logs the bytes that
 * it still holds. So a fire can tell a leak from a heap that V8 has let grow.
 */
import { writeSync } from 'node:fs'
import { getHeapStatistics } from 'node:v8'
import { isMainThread } from 'node:worker_threads'

const STDERR = 2

let collections = 0
const threads = new BroadcastChannel('collect')
threads.onmessage = collect
threads.unref()
if (isMainThread)
  process.on('SIGURG', () => {
    threads.postMessage('now')
    collect()
  })

function collect(): void {
  // The second collection finishes freeing the buffers of the first.
  for (let i = 0; i < 2; i++) gc?.()
  const { used_heap_size, external_memory } = getHeapStatistics()
  writeSync(STDERR, `collection ${++collections} leaves ${used_heap_size + external_memory} bytes\n`)
}
