/**
 * A killed geth with the path scheme keeps blocks without their state. It treats them as known, and does not
 * move its head to them.
 */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import test from 'node:test'
import { fromHex } from '#lib/bytes.ts'
import { createMemoryRecordLog } from '#io/testing/memory-record-log.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { type RunningMaster, startMaster } from '#test/e2e/master/one-master.ts'
import { needs } from '#test/support/prerequisites.ts'
import { FULL_SIZE_ONLY } from '#test/support/size.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { Devnet } from './devnet.ts'
import type { GethNode } from './node.ts'
import { fund, Wallet } from './wallet.ts'

const WAIT_MS = 60_000
const BLOCKS = 40
const BLOCKS_MORE = 6

const headOf = async (node: GethNode): Promise<number> => Number(await node.rpc('eth_blockNumber'))

test('engine catch-up brings a killed geth to the head, although it treats blocks with lost state as known', {
  ...needs('geth'),
  ...FULL_SIZE_ONLY,
  timeout: scaled(400_000),
}, async (t) => {
  const wallet = new Wallet('payer')
  const net = await Devnet.start({ alloc: fund(wallet) })
  const masters: RunningMaster[] = []
  try {
    const [leading] = net.nodes as [GethNode]
    const killed = await net.addNode({ scheme: 'path', args: ['--gcmode', 'full'] })
    const pay = async (to: readonly GethNode[]): Promise<void> => {
      const tx = wallet.sign({ to: `0x${'22'.repeat(20)}`, value: 1n, gas: 21_000n })
      await net.produce({ txs: [await tx], to })
    }
    for (let i = 0; i < BLOCKS; i++) {
      // A clean stop persists the state. Without one, the kill would lose all of it.
      if (i === BLOCKS / 2) {
        await killed.stop()
        await killed.start()
      }
      await pay([leading, killed])
    }
    await killed.stop('SIGKILL')
    await killed.start()
    const lost = await headOf(killed)
    t.diagnostic(`of ${BLOCKS} blocks the killed geth has the state of ${lost}`)
    assert.ok(lost < BLOCKS, 'the kill must lose some state')
    for (let i = 0; i < BLOCKS_MORE; i++) await pay([leading])

    const log = createMemoryRecordLog()
    const genesisText = readFileSync(net.genesisFile, 'utf8')
    for (const [id, node] of [
      ['m1', leading],
      ['m2', killed],
    ] as const) {
      const secret = fromHex(`0x${node.settings.jwtSecret}`)
      const master = startMaster({
        url: node.webSocket,
        genesisText,
        kv: memoryKeyValue(),
        id,
        openLog: async () => ({ ...log, close: async () => {} }),
        engine: { url: `http://127.0.0.1:${node.ports.auth}`, secret },
      })
      masters.push(master)
      await waitFor(`${id} to serve`, WAIT_MS, () =>
        master.follower.phase() === 'serving' ? true : undefined,
      )
    }
    await waitFor('the killed geth to catch up', WAIT_MS, async () =>
      (await headOf(killed)) === BLOCKS + BLOCKS_MORE ? true : undefined,
    )
    // Engine catch-up may take several rounds, and each is counted after it has moved the head.
    const missing = BLOCKS + BLOCKS_MORE - lost
    const given = await waitFor('the blocks to be counted', WAIT_MS, () => {
      const [, count] = /engine_blocks_total (\d+)$/m.exec(masters[1]?.metrics ?? '') ?? []
      return Number(count) >= missing ? Number(count) : undefined
    })
    assert.equal(given, missing, 'it counts the blocks that moved the head')
  } finally {
    await Promise.all(masters.map((master) => master.stop().catch(() => {})))
    await net.stop()
  }
})
