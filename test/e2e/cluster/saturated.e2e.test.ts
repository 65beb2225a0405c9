/**
 * A group of three gateways, two of which share a process with a replica whose RPC threads are saturated with heavy
 * calls. Callers switch between all three, and every response is checked for consistency.
 */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { Clients } from '#test/consistency/clients.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { freePort } from '#test/support/free-port.ts'
import { result, rpcCall } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import { waitForNewBlocks } from './assertions.ts'
import { startGatewayGroup, statusAt } from './gateway-group.ts'
import { CHANGING_ACCOUNT, openGethRig } from './geth-rig.ts'

const WAIT_MS = 60_000
const BLOCKS = 15
/** Enough for each gateway's thread to have its next call waiting. */
const HEAVY_CALLERS = 3
/** One run of the BLAKE2 precompile, which no time slice can interrupt. It blocks a thread for hundreds of milliseconds. */
const HEAVY_ROUNDS = 30_000_000

test(
  'one head holds across gateways whose threads are saturated with heavy calls',
  needs('geth'),
  async (t) => {
    await using ends = new AsyncDisposableStack()
    const options = { blockTimeMs: 500, replicas: 1, isFromGenesis: true }
    const { cluster, chain, reference } = await openGethRig(options, ends)
    await cluster.gateway.process.stop()

    // The idle gateway starts first, and so coordinates. Each of the others knows only its own replica.
    const group = ends.use(await startGatewayGroup([cluster], { gateways: [[]] }))
    const [idle] = group.urls as [string]
    const { args } = cluster.gateway.process
    const masters = ['--masters', args[args.indexOf('--masters') + 1] as string]

    const startBusy = async (id: string): Promise<string> => {
      const port = await freePort()
      const link = `unix:${join(cluster.dir, `${id}.sock`)}`
      const process = new DroverProcess(
        ...[
          'gateway',
          '--id',
          `g-${id}`,
          '--port',
          `${port}`,
          '--replicas',
          link,
          ...masters,
          ...group.control,
        ],
        ...['--', 'replica', '--id', id, '--datadir', join(cluster.dir, id), '--feed', cluster.feedAddress],
        ...['--listen', link, '--port', '0', '--rpc-threads', '1', '--compute-threads', '0', ...masters],
        ...['--genesis', chain.genesisFile, '--rpc-evm-timeout', '30s'],
      )
      ends.defer(async () => void (await process.stop()))
      await process.start()

      const url = `http://127.0.0.1:${port}`
      await waitFor(
        `the replica of ${url}`,
        WAIT_MS,
        async () => (await statusAt(url)).replicas[0]?.routable || undefined,
      )
      await waitFor(`a heavy call at ${url}`, WAIT_MS, () => result(url, 'eth_call', heavyCall()))
      return url
    }
    const busy = await Promise.all(['busy1', 'busy2'].map(startBusy))
    const urls = [idle, ...busy]
    const before = await Promise.all(urls.map(metricsAt))

    // Saturate the two, and check all three meanwhile.
    const clients = new Clients({
      urls,
      reference: reference.http,
      account: CHANGING_ACCOUNT,
      clients: 4,
      pauseMs: 20,
    })
    const heavyMs: number[] = []
    let isOver = false
    const callHeavily = async (url: string): Promise<void> => {
      while (!isOver) {
        const startMs = performance.now()
        const response = await rpcCall(url, 'eth_call', heavyCall())
        if (response.result !== undefined) heavyMs.push(performance.now() - startMs)
      }
    }
    const startMs = performance.now()
    const load = Promise.all(
      busy.flatMap((url) => Array.from({ length: HEAVY_CALLERS }, () => callHeavily(url))),
    )
    try {
      for (let i = 0; i < BLOCKS; i++) await waitForNewBlocks(idle, 1)
    } finally {
      isOver = true
      await load
    }
    const elapsedMs = performance.now() - startMs
    const { counts, violations } = await clients.stop()
    const after = await Promise.all(urls.map(metricsAt))

    assert.deepEqual(violations, [])
    assert.ok(counts.answers > 20 && counts.notifications > 0)

    // A lease in a thread that runs one call after another would delay a head switch by half a call, on average.
    const callMs = (busy.length * elapsedMs) / heavyMs.length
    t.diagnostic(`${heavyMs.length} heavy calls of ${callMs.toFixed(0)} ms, ${JSON.stringify(counts)}`)
    for (const [i, url] of urls.entries()) {
      const added = (name: string): number => (after[i]?.(name) ?? 0) - (before[i]?.(name) ?? 0)
      const switches = added('drover_gateway_head_switch_duration_seconds_count')
      const switchMs = (1_000 * added('drover_gateway_head_switch_duration_seconds_sum')) / switches
      t.diagnostic(`${url}: ${switches} head switches of ${switchMs.toFixed(1)} ms`)

      assert.ok(switches >= BLOCKS)
      assert.ok(switchMs < callMs / 4)
      assert.equal(added('drover_gateway_zero_length_leases_total'), 0)
    }

    // The gateways' own threads have run the calls.
    for (const url of busy) {
      const { forwarded = [] } = (await statusAt(url)).readsInLastMinute ?? {}
      assert.deepEqual(
        forwarded.filter(({ method }) => method === 'eth_call'),
        [],
      )
    }
  },
)

let calls = 0

/** Returns the parameters of a heavy call that no cache has. */
function heavyCall(): unknown[] {
  const rounds = HEAVY_ROUNDS.toString(16).padStart(8, '0')
  const data = `0x${rounds}${(calls++).toString(16).padStart(2 * 208, '0')}01`
  return [{ to: `0x${'9'.padStart(40, '0')}`, data }, 'latest']
}

/** Reads a gateway's metrics, and returns a function that looks up a series. */
async function metricsAt(url: string): Promise<(series: string) => number> {
  const lines = (await (await fetch(`${url}/metrics`)).text()).split('\n')
  return (series) => Number(lines.find((line) => line.startsWith(`${series} `))?.slice(series.length))
}
