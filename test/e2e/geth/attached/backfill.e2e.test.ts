/**
 * A replica with `--block-history` backfills the blocks from before its feed started, despite falsified responses
 * and a kill. It then serves them without the execution client.
 */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { toHex } from '#test/e2e/geth/devnet.ts'
import { startProxy } from '#test/e2e/geth/dishonest/proxy.ts'
import { freePort } from '#test/support/free-port.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { rpcCall, result, resultsOf } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import { startAttachedRig } from './rig.ts'

const WAIT_MS = 120_000
const BLOCKS = 14
const FALSIFIED_BLOCK = 5
/** Pads a response to the size of the receipts of a large mainnet block. */
const PADDING = `"padding":"${'0'.repeat(3_000_000)}",`

test(
  'a replica serves backfilled blocks, receipts and logs like geth after geth has stopped',
  needs('geth'),
  async (t) => {
    const rig = await startAttachedRig({
      accounts: 20,
      slots: 200,
      seed: 'history',
      history: BLOCKS,
      finalityLag: 2,
    })
    let isLying = true
    const proxy = await startProxy(rig.client.node.http, (json, { method }) => {
      if (method !== 'eth_getBlockReceipts' || !json.includes(`"blockNumber":"${toHex(FALSIFIED_BLOCK)}"`))
        return json
      return isLying ? json.replace('"status":"0x1"', '"status":"0x0"') : json.replace('{', `{${PADDING}`)
    })
    const dir = mkdtempSync(join(tmpdir(), 'drover-history-'))
    const socket = (name: string): string => `unix:${join(dir, `${name}.sock`)}`
    const memberArgs = (id: string) => [
      '--id',
      id,
      '--datadir',
      join(dir, id),
      '--link',
      socket(id),
      '--feed',
      socket('feed'),
    ]
    const port = String(await freePort())
    const url = `http://127.0.0.1:${port}`
    const feed = new DroverProcess(
      'feed',
      'serve',
      '--datadir',
      join(dir, 'feed'),
      '--listen',
      socket('feed'),
    )
    const master = new DroverProcess('master', ...memberArgs('m1'), '--port', '0', '--client', proxy.url)
    const copying = [
      '--masters',
      socket('m1'),
      '--block-history',
      'all',
      '--sync-duty-cycle',
      '80',
      '--min-free-disk',
      '1MiB',
    ]
    const replica = new DroverProcess(
      'replica',
      ...memberArgs('r1'),
      ...copying,
      '--port',
      port,
      '--rpc-threads',
      '1',
    )
    t.after(async () => {
      for (const process of [replica, master, feed]) await process.stop()
      proxy.stop()
      await rig.stop()
      rmSync(dir, { recursive: true })
    })
    const logs = (text: RegExp) =>
      waitFor(String(text), WAIT_MS, () => assert.match(replica.log, text) ?? true)
    await Promise.all([replica.start(WAIT_MS), master.start(WAIT_MS), feed.start(WAIT_MS)])

    await logs(/backfill\/unproven.*receiptsRoot/)
    await logs(/backfilling blocks.*secondsLeft/)
    assert.match(
      await (await fetch(`${url}/metrics`)).text(),
      /^drover_replica_backfill_remaining_blocks 6$/m,
    )
    assert.equal((await rpcCall(url, 'eth_getBlockReceipts', [toHex(FALSIFIED_BLOCK)])).error?.code, -32000)
    await replica.kill('SIGKILL')
    isLying = false
    await rig.network.block()
    await replica.start(WAIT_MS)
    await logs(/backfill complete/)
    await waitFor(
      'the new block',
      WAIT_MS,
      async () => Number(await result(url, 'eth_blockNumber')) > BLOCKS || undefined,
    )
    await rig.client.stop()
    await rig.client.node.stop()

    const calls = await requestsFor(rig.twin, rig.world.token)
    assert.ok(calls.length > 300, `only ${calls.length} requests`)
    const [ours, theirs] = [await resultsOf(url, calls, 50), await resultsOf(rig.twin, calls, 50)]
    for (const [i, call] of calls.entries()) assert.deepEqual(ours[i], theirs[i], JSON.stringify(call))
    assert.equal((await rpcCall(url, 'debug_traceBlockByNumber', ['0x2'])).error?.code, -32000)
    assert.equal((await rpcCall(url, 'eth_getBalance', [rig.world.token, '0x2'])).error?.code, -32000)
  },
)

async function requestsFor(geth: string, address: string): Promise<[string, unknown[]][]> {
  const unknown = `0x${'12'.repeat(32)}`
  const calls: [string, unknown[]][] = [
    ['eth_getLogs', [{ fromBlock: 'earliest' }]],
    ['eth_getLogs', [{ fromBlock: '0x0', address }]],
    ['eth_feeHistory', ['0xc', '0xd', [50]]],
    ['eth_getBlockByHash', [unknown, false]],
    ['eth_getTransactionReceipt', [unknown]],
  ]
  for (let number = 0; number <= BLOCKS; number++) {
    const at = toHex(number)
    const { hash, transactions } = (await result(geth, 'eth_getBlockByNumber', [at, false])) as {
      hash: string
      transactions: string[]
    }
    calls.push(['eth_getBlockByNumber', [at, true]], ['eth_getBlockByHash', [hash, false]])
    calls.push(['eth_getBlockReceipts', [at]], ['debug_getRawBlock', [at]])
    for (const one of transactions)
      calls.push(['eth_getTransactionByHash', [one]], ['eth_getTransactionReceipt', [one]])
  }
  return calls
}
