/**
 * Flush control: trie flushes of a real geth, requested under leases. A geth with the hash scheme is flushed,
 * as its log shows. A geth with the path scheme and anvil report that they do not support it. A flush
 * interval left behind by a dead master is corrected.
 */
import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { devGenesis } from '#cli/dev/genesis.ts'
import { createMemoryRecordLog } from '#base/io/testing/memory-record-log.ts'
import { goDurationMs } from '#master/client-care/flush-control.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { Anvil } from '#test/support/anvil.ts'
import { type RunningMaster, startMaster } from '#test/e2e/master/one-master.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { Devnet } from './devnet.ts'
import type { GethNode } from './node.ts'

const WAIT_MS = 60_000
/** geth's constant: it flushes nothing below this block number. */
const TRIES_IN_MEMORY = 128
const EVERY_MS = 3_000
const LONG = 2 * EVERY_MS

const interval = async (node: GethNode): Promise<number> =>
  goDurationMs(String(await node.rpc('debug_getTrieFlushInterval')))
/** Counts the flushes in geth's log. */
const persisted = (node: GethNode): number => node.logTail(5_000).split('Persisted trie').length - 1
const state = (master: RunningMaster): string | undefined =>
  master.follower.maintenance.status().clientCare.find(({ task }) => task === 'flush control')?.state

function keepProducing(net: Devnet): AsyncDisposable {
  let isOver = false
  const producing = (async () => {
    for (; !isOver; await sleep(100)) await net.produce()
  })()
  return {
    [Symbol.asyncDispose]() {
      isOver = true
      return producing
    },
  }
}

test('a geth with the hash scheme is flushed under a lease, and never by itself', {
  ...needs('geth'),
  timeout: scaled(400_000),
}, async (t) => {
  const net = await Devnet.start({ alloc: {}, nodes: 0 })
  const masters: RunningMaster[] = []
  try {
    const hash = await net.addNode({ args: ['--gcmode', 'full'] })
    const path = await net.addNode({ scheme: 'path', args: ['--gcmode', 'full'] })
    const genesisText = readFileSync(net.genesisFile, 'utf8')
    const log = createMemoryRecordLog()
    const openLog = async () => ({ ...log, close: async () => {} })
    const start = (id: string, node: GethNode): RunningMaster => {
      const kv = memoryKeyValue()
      const more = { flushEveryMs: EVERY_MS }
      const master = startMaster({ url: node.webSocket, genesisText, openLog, kv, id, more })
      masters.push(master)
      return master
    }
    for (let i = 0; i < TRIES_IN_MEMORY + 10; i++) await net.produce()
    const byHash = start('m1', hash)
    const byPath = start('m2', path)

    await t.test('the status reports the reason if the node rejects the call', async () => {
      const reason = await waitFor('the rejection', WAIT_MS, () => state(byPath))
      assert.equal(
        reason,
        'not supported by the node: trie flush interval is undefined for path-based scheme',
      )
    })
    await t.test('the master sets the long flush interval', async () => {
      await waitFor('it', WAIT_MS, async () => ((await interval(hash)) === LONG ? true : undefined))
    })
    const before = persisted(hash) // includes the flush of genesis
    await t.test('a flush is requested under a lease while the other node serves', async () => {
      await using _ = keepProducing(net)
      await waitFor('a lease of m1', WAIT_MS, () =>
        byPath.follower.maintenance.status().open.some((one) => one.holder === 'm1') ? true : undefined,
      )
      await waitFor('a flush', WAIT_MS, () => (/flushes_total [1-9]/.test(byHash.metrics) ? true : undefined))
      await waitFor('the end of the flush', WAIT_MS, async () =>
        (await interval(hash)) === LONG ? true : undefined,
      )
      await waitFor('m1 to serve', WAIT_MS, () => (byHash.follower.phase() === 'serving' ? true : undefined))
      // The next flush may already be due and waiting for m2.
      await waitFor('the state "on"', WAIT_MS, () => state(byHash) === 'on' || undefined)
      // Without m2 no further lease is granted, however long the next test takes.
      await byPath.stop()
      await waitFor('the end of the last lease', WAIT_MS, async () => {
        const isLong = (await interval(hash)) === LONG
        return (isLong && byHash.follower.maintenance.status().open.length === 0) || undefined
      })
    })
    await t.test('geth has flushed once, and does not flush again', async () => {
      const flushes = persisted(hash)
      assert.ok(flushes > before)
      for (let i = 0; i < 5; i++) await net.produce()
      assert.equal(persisted(hash), flushes)
      await byHash.stop()
    })
    await t.test(
      'a restarted master corrects the interval that it left behind when it was killed',
      async () => {
        await hash.rpc('debug_setTrieFlushInterval', '0s')
        assert.equal(await interval(hash), 0)
        start('m1', hash)
        await waitFor('it', WAIT_MS, async () => ((await interval(hash)) === LONG ? true : undefined))
      },
    )
  } finally {
    await Promise.all(masters.map((master) => master.stop().catch(() => {})))
    await net.stop()
  }
})

test('flush control reports a node without the method only once', needs('anvil'), async () => {
  const dir = mkdtempSync(join(tmpdir(), 'drover-flush-'))
  const genesisText = JSON.stringify(devGenesis(1_700_000_000))
  const genesisFile = join(dir, 'genesis.json')
  writeFileSync(genesisFile, genesisText)
  const anvil = await Anvil.start(genesisFile)
  const log = createMemoryRecordLog()
  const logged: string[] = []
  const noted = (message: string): unknown => logged.push(message)
  const master = startMaster({
    url: anvil.webSocket,
    genesisText,
    kv: memoryKeyValue(),
    openLog: async () => log,
    log: { error: noted, warn: noted, info: noted, debug() {}, with: (): never => assert.fail('not used') },
    more: { flushEveryMs: EVERY_MS },
  })
  try {
    await anvil.mine()
    const reason = await waitFor('the state of flush control', WAIT_MS, () => state(master))
    assert.match(reason, /^not supported by the node: /)
    assert.equal(logged.filter((message) => message === 'flush control').length, 1)
    await waitFor('the master to serve', WAIT_MS, () =>
      master.follower.phase() === 'serving' ? true : undefined,
    )
  } finally {
    await master.stop()
    await anvil.stop()
    rmSync(dir, { recursive: true, force: true })
  }
})
