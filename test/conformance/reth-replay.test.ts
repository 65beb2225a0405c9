/** Real clusters beside a replay of reth 2.5.1 on its default flags (execution-clients/replay.ts). */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import test from 'node:test'
import { assertRefused, runDoctor } from '#test/e2e/execution-clients/refusal.ts'
import { RethReplay } from '#test/e2e/execution-clients/replay.ts'
import { toHex } from '#test/e2e/geth/devnet.ts'
import { startCluster } from '#test/support/cluster.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs, testData } from '#test/support/prerequisites.ts'
import { subscribe } from '#test/support/subscriber.ts'
import { waitFor } from '#test/support/wait.ts'

// Turn the self-check off, because on a slow machine it gets to calls that the recording lacks.
process.env['DROVER_SKIP_SELF_CHECK'] = '*'

const HEAD_MS = 60_000

test(
  'a cluster on the recorded socket shows every head and both reorgs, with reth’s blocks, receipts and logs',
  needs('reth'),
  async (t) => {
    await using stack = new AsyncDisposableStack()
    const replay = new RethReplay('ipc')
    const server = stack.adopt(await replay.listen(), (one) => one.stop())
    const cluster = await startCluster({
      client: server.url,
      genesisFile: join(testData('reth'), 'genesis.json'),
      replicas: 1,
      replicaOptions: ['--rpc-threads', '1'],
    })
    stack.defer(cluster.stop)
    const { url } = cluster.gateway
    const untilServed = (tag: string, hash: string | undefined): Promise<unknown> =>
      waitFor(`${tag} ${hash}`, HEAD_MS, async () => {
        const block = (await result(url, 'eth_getBlockByNumber', [tag, false])) as { hash: string }
        return block.hash === hash || undefined
      }).catch((cause: unknown) => {
        throw new Error(`gaps: ${[...replay.gaps].join('\n')}\n${cluster.master.log.slice(-3_000)}`, {
          cause,
        })
      })

    await untilServed('latest', replay.chain()[0])
    const subscriber = stack.adopt(await subscribe(url), (one) => one.close())
    const shown: string[] = []
    let reorgs = 0
    let logs = 0
    for (let left = replay.steps.length - 1; left > 0; left--) {
      const { head, finalized, dropped } = replay.advance()
      await untilServed('latest', head.hash)
      if (finalized !== undefined) await untilServed('finalized', finalized)
      if (dropped !== undefined) reorgs++
      for (const [number, hash] of replay.chain().entries()) {
        if (number === 0 || shown.includes(hash)) continue
        shown.push(hash)
        // By number, and at the replica, which cannot pass the request on to the replay.
        logs += await compareBlock(cluster.replicas[0]?.url ?? '', replay, { number, hash })
      }
    }

    const notified = (): string[] => subscriber.events.newHeads.map((head) => (head as { hash: string }).hash)
    await waitFor('the last notification', HEAD_MS, () => notified().at(-1) === shown.at(-1) || undefined)
    // reth announces every block of a new branch, while geth and Drover may skip those below its head.
    const heads = replay.steps.slice(1).map(({ head }) => head.hash)
    assert.deepEqual(
      notified(),
      shown.filter((hash) => heads.includes(hash) || notified().includes(hash)),
    )
    assert.deepEqual({ blocks: shown.length, reorgs }, { blocks: 34, reorgs: 2 })
    assert.ok(logs > 0)
    // The probe at block 0, which has no witness under either name. The other name's refusal is recorded.
    // The recording is older than the probe of the trace format.
    assert.deepEqual(gapsOf(replay), [
      `debug_executionWitnessByBlockHash ["${replay.chain()[0]}"]`,
      `trace_replayTransaction ["0x${'00'.repeat(32)}",["trace","trace"]]`,
    ])
    t.diagnostic(`${shown.length} blocks with ${logs} logs`)
  },
)

test(
  'a master on the recorded HTTP port is refused at the start, with reth’s flags',
  needs('reth'),
  async (t) => {
    const replay = new RethReplay('http')
    const server = await replay.listen()
    t.after(() => server.stop())
    // At the genesis block only eth_capabilities reveals the proof window. Later, a refused proof does too.
    for (const steps of [0, 12]) {
      for (let i = 0; i < steps; i++) replay.advance()
      await assertRefused(server.url, await runDoctor(server.url), ['--rpc.eth-proof-window', '--http.api'])
    }
    // The recording lacks what the probe of the change sources asks. None of them works without the parent's proofs.
    const ofHead = /^eth_get(HeaderByHash|BlockAccessList|Proof) /
    // It also lacks the doctor's probes for portable calls and for flashblocks.
    const isProbe = (call: string) => /^eth_(call |estimateGas |getBlockByNumber \["pending")/.test(call)
    const head = replay.steps[12]?.head.hash ?? assert.fail('step 12 is not recorded')
    assert.deepEqual(
      gapsOf(replay).filter((call) => !(ofHead.test(call) && call.includes(head)) && !isProbe(call)),
      [],
    )
  },
)

/** Lists the calls that the recording lacks, except the master's probes of the node's settings, which may fail. */
function gapsOf({ gaps }: RethReplay): string[] {
  const probe =
    /^(eth_maxPriorityFeePerGas|trace_get|trace_filter) |^trace_replayTransaction .*,\[\]\]$|^eth_getHeaderByNumber \["latest"\]|^(eth_(call|callMany|getLogs|fillTransaction)|debug_traceCall|trace_call) .*"0x0{32}d20fe2d2"/
  return [...gaps].filter((call) => !probe.test(call))
}

/** Compares a block, its receipts and its logs with the recorded ones. Returns the number of logs. */
async function compareBlock(
  url: string,
  replay: RethReplay,
  block: { number: number; hash: string },
): Promise<number> {
  const at = toHex(block.number)
  const recorded = (method: string, ...more: unknown[]): unknown =>
    replay.recorded({ method, params: [block.hash, ...more] })?.result ??
    assert.fail(`${method} is not recorded`)
  const logs = (recorded('eth_getBlockReceipts') as { logs: unknown[] }[]).flatMap((receipt) => receipt.logs)
  const expected: [method: string, params: unknown[], result: unknown][] = [
    ['eth_getBlockByNumber', [at, true], recorded('eth_getBlockByHash', true)],
    ['eth_getBlockByNumber', [at, false], recorded('eth_getBlockByHash', false)],
    ['eth_getLogs', [{ fromBlock: at, toBlock: at }], logs],
    ...['eth_getBlockReceipts', 'debug_getRawBlock', 'debug_getRawReceipts'].map(
      (method): [string, unknown[], unknown] => [method, [at], recorded(method)],
    ),
  ]
  for (const [method, params, theirs] of expected)
    assert.deepEqual(await result(url, method, params), theirs, `${method} of block ${block.number}`)
  return logs.length
}
