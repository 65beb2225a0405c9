/** Crash recovery of catch-up: a replica on LMDB is killed repeatedly while it applies blocks in bulk. */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { openLmdb } from '#store/lmdb/key-value.ts'
import { openStore } from '#store/open-store.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { allRows } from '#replica/sync/testing/history.ts'
import { farFeed, syncToEnd } from './far-behind.ts'

const directory = mkdtempSync(join(tmpdir(), 'drover-catch-up-'))
after(() => rmSync(directory, { recursive: true }))

test('catch-up that is killed repeatedly ends with the same rows as an uninterrupted one', async () => {
  const feed = await farFeed()
  const whole = memoryKeyValue()
  await syncToEnd(feed, whole, 'one by one')
  const expected = allRows(whole)
  let betweenBlocks = 0
  // The first process creates the store. Each further one starts from the state that the kill left.
  for (const [i, transactions] of [40, 3, 4, 5, 6, 7, 3, 4, 5].entries()) {
    const path = join(directory, 'killed')
    await killedAfter(path, transactions)
    const kv = openLmdb({ path, mode: 'writer', durable: false })
    const store = openStore(kv, { compress: stored })
    assert.ok(store.identity() !== undefined, 'the store was created before the kill')
    const storeView = store.view()
    if (storeView.catchingUpTo !== undefined) betweenBlocks++
    storeView.release()
    if (i === 8) {
      await syncToEnd(feed, kv, 8)
      assert.deepEqual(allRows(kv), expected)
    }
    await kv.close()
  }
  assert.ok(betweenBlocks > 0, 'at least one kill left the state between two blocks')
})

async function killedAfter(path: string, transactions: number): Promise<void> {
  const program = new URL('./catching-up-process.ts', import.meta.url).pathname
  const child = spawn(process.execPath, [program, path, String(transactions)], {
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  const exited = once(child, 'exit')
  child.stdout.on('data', () => child.kill('SIGKILL'))
  assert.deepEqual(await exited, [null, 'SIGKILL'])
}
