/**
 * A replica with `--block-history` backfills the blocks from before its feed started, despite falsified responses,
 * a pruned node and kills. It then serves them without the node.
 */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import type { GatewayStatus } from '#gateway/status/status.ts'
import { toHex } from '#test/e2e/geth/devnet.ts'
import { startProxy } from '#test/e2e/geth/dishonest/proxy.ts'
import { freePort } from '#test/support/free-port.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { rpcCall, result, resultsOf } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import type { Call } from '#test/support/rpc-server.ts'
import { waitFor } from '#test/support/wait.ts'
import { untilLinked } from '#test/support/wait-for-links.ts'
import { startAttachedRig } from './rig.ts'

const WAIT_MS = 120_000
const BLOCKS = 14
const FALSIFIED_BLOCK = 9
const OLDEST_KEPT = 6
/** The replica is killed when it requests this block. */
const KILLED_AT = 2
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
      client: { kind: 'ordinary', args: ['--http.api', 'eth,net,web3,debug'] },
    })
    const numbers = new Map<unknown, number>()
    for (let number = 0; number <= BLOCKS; number++) {
      const block = (await result(rig.twin, 'eth_getBlockByNumber', [toHex(number), false])) as {
        hash: string
      }
      numbers.set(block.hash, number).set(toHex(number), number)
    }
    let node: 'lying' | 'pruned' | 'killing' | 'honest' = 'lying'
    const reached: Call[] = []
    const respond = (json: string, call: Call): string => {
      const { method, params } = call
      const number = numbers.get((params as unknown[] | undefined)?.[0]) ?? Number.NaN
      reached.push(call)
      if (node === 'pruned' && number < OLDEST_KEPT && method.endsWith('Receipts')) return 'null'
      if (node === 'killing' && number === KILLED_AT && method === 'debug_getRawBlock') {
        node = 'honest'
        void replica.kill('SIGKILL')
      }
      if (number !== FALSIFIED_BLOCK) return json
      if (method === 'debug_getRawReceipts') return '[]'
      if (method !== 'eth_getBlockReceipts') return json
      return node === 'lying'
        ? json.replace('"status":"0x1"', '"status":"0x0"')
        : json.replace('{', `{${PADDING}`)
    }
    const proxy = await startProxy(rig.client.node.http, respond, {})
    const dir = mkdtempSync(join(tmpdir(), 'drover-history-'))
    const socket = (name: string): string => `unix:${join(dir, `${name}.sock`)}`
    const memberArgs = (id: string) => [
      '--id',
      id,
      '--datadir',
      join(dir, id),
      '--listen',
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
    const gatewayPort = String(await freePort())
    const gatewayUrl = `http://127.0.0.1:${gatewayPort}`
    const members = ['--replicas', socket('r1'), '--masters', socket('m1')]
    const gateway = new DroverProcess('gateway', ...members, '--port', gatewayPort)
    t.after(async () => {
      for (const process of [gateway, replica, master, feed]) await process.stop()
      proxy.stop()
      await rig.stop()
      rmSync(dir, { recursive: true })
    })
    const logs = (text: RegExp) =>
      waitFor(String(text), WAIT_MS, () => assert.match(replica.log, text) ?? true)
    const metrics = async (): Promise<string> => (await fetch(`${url}/metrics`)).text()
    const shows = (line: RegExp) =>
      waitFor(String(line), WAIT_MS, async () => assert.match(await metrics(), line) ?? true)
    await Promise.all([replica, master, feed, gateway].map((process) => process.start(WAIT_MS)))

    await logs(/backfill\/unproven.*receiptsRoot/)
    await shows(/^drover_replica_backfill_remaining_blocks 10$/m)
    assert.equal((await rpcCall(url, 'eth_getBlockReceipts', [toHex(FALSIFIED_BLOCK)])).error?.code, -32000)

    node = 'pruned'
    await logs(/backfill has stopped.*backfill\/pruned.*"block":"5 /)
    await shows(/^drover_replica_condition\{code="backfill\/pruned"\} 1$/m)
    await shows(/^drover_replica_backfill_oldest_block 6$/m)
    assert.equal(replica.log.match(/backfill has stopped/g)?.length, 1)
    await untilLinked(gatewayUrl)
    const older = [toHex(OLDEST_KEPT - 1), true]
    assert.deepEqual(
      await result(gatewayUrl, 'eth_getBlockByNumber', older),
      await result(rig.twin, 'eth_getBlockByNumber', older),
    )

    await replica.kill('SIGKILL')
    node = 'killing'
    reached.length = 0
    await rig.network.block()
    await replica.start(WAIT_MS).catch(() => {}) // the kill may come first
    await replica.waitForExit()
    assert.equal(replica.exitStatus, 'SIGKILL')
    await replica.start(WAIT_MS)
    await logs(/backfill complete/)
    const refetched = reached.filter(
      ({ method, params }) =>
        method === 'debug_getRawReceipts' && (numbers.get((params as unknown[])[0]) ?? 0) >= OLDEST_KEPT,
    )
    assert.deepEqual(refetched, [])
    await waitFor('the new block', WAIT_MS, async () => {
      const { replicas } = (await (await fetch(`${gatewayUrl}/status`)).json()) as GatewayStatus
      const isServed = Number(await result(gatewayUrl, 'eth_blockNumber')) > BLOCKS
      return (isServed && replicas[0]?.chainFrom === 0) || undefined
    })

    const calls = await requestsFor(rig.twin, rig.world.token)
    assert.ok(calls.length > 300, `only ${calls.length} requests`)
    const exported = calls
      .filter(([method]) => /^eth_get(BlockByNumber|BlockReceipts|TransactionReceipt)$/.test(method))
      .slice(1)
    reached.length = 0
    assert.deepEqual(await resultsOf(gatewayUrl, exported, 50), await resultsOf(rig.twin, exported, 50))
    const subjects = new Set([...numbers.keys(), ...exported.map(([, [subject]]) => subject)])
    assert.deepEqual(
      reached.filter(({ params }) => subjects.has((params as unknown[] | undefined)?.[0])),
      [],
    )

    await rig.client.stop()
    await rig.client.node.stop()
    const ours = await resultsOf(url, calls, 50)
    const theirs = await resultsOf(rig.twin, calls, 50)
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
