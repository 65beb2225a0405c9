/**
 * Preload script that runs in every thread of a process. On SIGURG each thread runs a garbage collection and
 * logs the bytes that it still holds, so a chaos test can distinguish a leak from a heap that V8 has let
 * grow. WebAssembly memories are counted separately, because each stays at the size of its largest call until
 * the thread drops it.
 */
import { writeSync } from 'node:fs'
import { getHeapStatistics } from 'node:v8'
import { isMainThread } from 'node:worker_threads'

const STDERR = 2

let collections = 0
const memories: WeakRef<WebAssembly.Memory>[] = []
WebAssembly.Instance = new Proxy(WebAssembly.Instance, {
  construct(Instance, args) {
    const made = Reflect.construct(Instance, args) as WebAssembly.Instance
    memories.push(new WeakRef(made.exports['memory'] as WebAssembly.Memory))
    return made
  },
})
const threads = new BroadcastChannel('collect')
threads.onmessage = ({ data }) => collect(data as number)
threads.unref()
if (isMainThread)
  process.on('SIGURG', () => {
    threads.postMessage(++collections)
    collect(collections)
  })

/** @param round counted by the main thread, because other threads may have started later */
function collect(round: number): void {
  // The second collection finishes freeing the buffers of the first.
  for (let i = 0; i < 2; i++) gc?.()
  const { used_heap_size, external_memory } = getHeapStatistics()
  const evmBytes = memories.reduce((sum, one) => sum + (one.deref()?.buffer.byteLength ?? 0), 0)
  const objectBytes = used_heap_size + external_memory - evmBytes
  writeSync(STDERR, `collection ${round} leaves ${objectBytes} ${evmBytes} bytes\n`)
}
