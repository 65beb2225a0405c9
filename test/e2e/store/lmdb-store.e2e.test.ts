/** Tests the store on LMDB across threads and processes, which the in-memory store cannot cover. */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { Worker } from 'node:worker_threads'
import * as fc from 'fast-check'
import { type LmdbKeyValue, openLmdb } from '#store/lmdb/key-value.ts'
import { openStore } from '#store/open-store.ts'
import { EAGER_MERGES } from '#store/testing/eager-merges.ts'
import { command, runAgainstModel } from '#store/testing/state-model.ts'
import { stored } from '#store/testing/stored.ts'
import { builder, checkConsistent, countingBlock, openCounting } from './counting-chain.ts'

/** Number of commits that the reader must see. */
const COMMITS_SEEN = 50

const directory = mkdtempSync(join(tmpdir(), 'drover-store-'))
after(() => rmSync(directory, { recursive: true }))

test('every retained block reads correctly after LMDB is closed and reopened', async () => {
  let runs = 0
  await fc.assert(
    fc.property(fc.array(command, { maxLength: 12 }), async (commands) => {
      const path = join(directory, `model-${runs++}`)
      let kv: LmdbKeyValue | undefined
      await runAgainstModel(
        {
          open() {
            kv = openLmdb({ path, mode: 'writer', durable: false })
            return openStore(kv, { compress: stored, policy: EAGER_MERGES })
          },
          close: () => kv?.close() ?? Promise.resolve(),
        },
        commands,
      )
      await kv?.close()
    }),
    { numRuns: 20 },
  )
})

test('a reader in another thread only sees complete views, in order', async () => {
  const path = join(directory, 'threads')
  const { kv, store } = openCounting(path, 'writer')
  // A flag that stops the thread, and the number of commits that it has seen.
  const shared = new Int32Array(new SharedArrayBuffer(8))
  const worker = new Worker(new URL('./reading-thread.ts', import.meta.url), { workerData: { path, shared } })
  const ended = once(worker, 'exit')
  let isReading = true
  worker.once('error', () => (isReading = false))
  let parent: Parameters<typeof countingBlock>[0] = builder.genesis
  while (isReading && Atomics.load(shared, 1) < COMMITS_SEEN) {
    const frame = countingBlock(parent)
    store.commit((writer) => writer.apply(frame))
    parent = frame.block
    await sleep(0)
  }
  Atomics.store(shared, 0, 1)
  assert.deepEqual(await ended, [0])
  assert.ok(Atomics.load(shared, 1) >= COMMITS_SEEN)
  await kv.close()
})

test('a writer killed at any moment leaves the store at a complete block, where the next writer resumes', async () => {
  const path = join(directory, 'killed')
  let highest = 0
  for (const commits of [1, 2, 7, 20, 40]) {
    const child = spawn(process.execPath, [new URL('./writing-process.ts', import.meta.url).pathname, path], {
      stdio: ['ignore', 'pipe', 'inherit'],
    })
    const exited = once(child, 'exit')
    let seen = 0
    const begun = new Promise<void>((resolve) => {
      child.stdout.on('data', (bytes: Uint8Array) => {
        seen += bytes.length
        if (seen >= commits) resolve()
      })
    })
    await Promise.race([begun, exited])
    assert.ok(seen >= commits, 'the writer commits until it is killed')
    await sleep(3 * Math.random())
    child.kill('SIGKILL')
    assert.deepEqual(await exited, [null, 'SIGKILL'])
    const { kv, store } = openCounting(path, 'writer')
    const storeView = store.view()
    highest = Math.max(highest, checkConsistent(storeView))
    storeView.release()
    await kv.close()
  }
  assert.ok(highest > 10, `the writers reached block ${highest}`)
})
