/**
 * Tests the `Network` fixture that other tests use. Its nodes must follow it through delays,
 * pauses, restarts, kills, wipes and reorgs.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { needs } from '#test/support/prerequisites.ts'
import { FULL_SIZE_ONLY } from '#test/support/size.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import type { DrivenClient } from './driven-client.ts'
import { Network } from './network.ts'

const WAIT_MS = 60_000
const PAUSE_MS = 300

test('nodes catch up with the test network after every kind of fault', {
  ...needs('geth'),
  ...FULL_SIZE_ONLY,
  timeout: scaled(400_000),
}, async (t) => {
  const network = await Network.start({ clients: 2, blockTimeMs: 50 })
  const [first, second] = network.clients as [DrivenClient, DrivenClient]
  const headOf = async ({ node }: DrivenClient): Promise<unknown> =>
    ((await node.rpc('eth_getBlockByNumber', 'latest', false)) as { hash: string }).hash
  const bothAtHead = async (): Promise<void> => {
    const wanted = network.chain.at(-1)?.hash
    for (const client of network.clients)
      await waitFor(`block ${network.chain.length}`, WAIT_MS, async () =>
        (await headOf(client)) === wanted ? true : undefined,
      ).catch((error: unknown) => {
        throw new Error(client.describe(), { cause: error })
      })
  }
  const blocks = async (count: number): Promise<void> => {
    for (let i = 0; i < count; i++) await network.block()
  }
  try {
    await t.test('nodes stay in sync without faults', async () => {
      await blocks(20)
      await bothAtHead()
    })
    await t.test('a node catches up after being delayed and held', async () => {
      second.delayMs = 200
      await blocks(2)
      await waitFor('the first', WAIT_MS, () => (first.isUpToDate ? true : undefined))
      await bothAtHead()
      second.delayMs = 0
      second.hold()
      await blocks(3)
      await waitFor('the first', WAIT_MS, async () =>
        (await headOf(first)) === network.chain.at(-1)?.hash ? true : undefined,
      )
      assert.equal(await headOf(second), network.chain.at(-4)?.hash)
      second.release()
      await bothAtHead()
    })
    await t.test('nodes follow a reorg', async () => {
      await network.reorg(3)
      await bothAtHead()
    })
    await t.test('a node catches up after a pause while the chain grows', async () => {
      first.node.pause()
      await blocks(5)
      await new Promise((resolve) => setTimeout(resolve, PAUSE_MS))
      first.node.resume()
      await bothAtHead()
    })
    await t.test('a node catches up after a restart, a kill and a wipe', async () => {
      network.begin()
      await first.restart()
      await second.kill({ wipe: false })
      await first.kill({ wipe: true })
      await network.quiet()
      await bothAtHead()
      assert.ok(first.wipes >= 1)
      assert.deepEqual([first.rejected, second.rejected], [[], []])
    })
  } finally {
    await network.stop()
  }
})
