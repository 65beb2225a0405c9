/**
 * A master that follows a real geth through its HTTP port. There is no WebSocket, so the master polls for
 * heads.
 */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import test from 'node:test'
import { createMemoryRecordLog } from '#base/io/testing/memory-record-log.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { bodiesOf, countCompleteFrames } from '#test/e2e/master/feed.ts'
import { startMaster } from '#test/e2e/master/one-master.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { Devnet } from './devnet.ts'

const WAIT_MS = 60_000
const BLOCKS = 5

test('a master follows a geth without WebSocket block by block', {
  ...needs('geth'),
  timeout: scaled(400_000),
}, async () => {
  const net = await Devnet.start({ alloc: {} })
  const [node] = net.nodes
  assert.ok(node)
  const log = createMemoryRecordLog()
  const genesisText = readFileSync(net.genesisFile, 'utf8')
  const master = startMaster({ url: node.http, genesisText, openLog: async () => log, kv: memoryKeyValue() })
  try {
    for (let i = 0; i < BLOCKS; i++) {
      const { hash, number } = await net.produce()
      await waitFor(`block ${number} to be announced`, WAIT_MS, async () =>
        (await bodiesOf(log, 'headEvent')).at(-1)?.head.hash === hash ? true : undefined,
      )
    }
    const counts = await countCompleteFrames(log)
    assert.equal(counts.size, BLOCKS)
    assert.ok([...counts.values()].every((count) => count === 1))
  } finally {
    await master.stop()
    await net.stop()
  }
})
