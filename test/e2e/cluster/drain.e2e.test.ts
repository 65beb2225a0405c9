/**
 * Replicas are drained, have their RPC threads replaced, and are killed under load. No request through the
 * gateway may fail.
 */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import test from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { DEV_ACCOUNTS } from '#cli/dev/genesis.ts'
import type { GatewayStatus } from '#gateway/status/status.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { post, type JsonRpcResponse } from '#test/support/json-rpc.ts'
import { sized } from '#test/support/size.ts'
import { waitFor } from '#test/support/wait.ts'
import { needs } from '#test/support/prerequisites.ts'
import { openRig } from './rig.ts'

const CLIENTS = 6
/** Pause after each round of four requests. */
const PAUSE_MS = sized(150, 0)
const WAIT_MS = 30_000
/** Requests to complete between two steps, so that each step happens under load. */
const REQUESTS_BETWEEN = 100
/** A loop of 200,000 or 500,000 iterations. It takes many time slices. */
const HEAVY = { data: `0x63${sized('00030d40', '0007a120')}5b6001900380600557602a5f5260205ff3` }

/** A caller that sends one request after another and records all failures. */
class Client {
  answers = 0
  readonly failures: string[] = []
  readonly #url: string
  #running = true
  readonly #done: Promise<void>

  constructor(url: string) {
    this.#url = url
    this.#done = this.#run()
  }
  async stop(): Promise<void> {
    this.#running = false
    await this.#done
  }
  async #run(): Promise<void> {
    const kinds = [
      ['eth_blockNumber', []],
      ['eth_getBalance', [DEV_ACCOUNTS[0], 'latest']],
      ['eth_call', [HEAVY, 'latest']],
      ['eth_getBlockByNumber', ['latest', true]],
    ] as const
    let i = 0
    while (this.#running) {
      if (i % kinds.length === 0) await sleep(PAUSE_MS)
      const [method, params] = kinds[i++ % kinds.length] as (typeof kinds)[number]
      try {
        const response = await post(this.#url, { jsonrpc: '2.0', id: i, method, params })
        const text = await response.text()
        const { result } = JSON.parse(text) as JsonRpcResponse
        if (response.status === 200 && result !== undefined && result !== null) this.answers++
        else this.failures.push(`${method}: ${response.status} ${text}`)
      } catch (error) {
        this.failures.push(`${method}: ${String(error)} ${String((error as Error).cause ?? '')}`)
      }
    }
  }
}

test('no request fails while replicas leave and return', needs('anvil'), async (t) => {
  const rig = await openRig({
    blockTimeMs: 200,
    replicas: 2,
    replicaOptions: ['--rpc-evm-timeout', '30s'], // low-priority threads get little CPU on a busy machine
  })
  let clients: Client[] = []
  try {
    const { cluster } = rig
    const { gateway, replicas } = cluster
    const folder = (i: number): string => join(cluster.dir, `r${i + 1}`)
    await allReady(gateway.url)
    clients = Array.from({ length: CLIENTS }, () => new Client(gateway.url))
    const answers = (): number => clients.reduce((sum, client) => sum + client.answers, 0)
    const noneFailed = async (): Promise<void> => {
      const from = answers()
      await waitFor(`${REQUESTS_BETWEEN} more responses`, WAIT_MS, () =>
        answers() - from >= REQUESTS_BETWEEN ? true : undefined,
      )
      assert.deepEqual(
        clients.flatMap(({ failures }) => failures),
        [],
      )
    }
    await noneFailed()

    await t.test('replicas are drained and restarted in turn', async () => {
      for (const [i, { process }] of replicas.slice(0, sized(1, replicas.length)).entries()) {
        const ended = process.waitForExit()
        const { code, output } = await DroverProcess.run('drain', '--datadir', folder(i))
        assert.equal(code, 0, output)
        assert.equal(await ended, 0, process.log)
        await noneFailed()
        await process.start()
        await allReady(gateway.url)
        await noneFailed()
      }
    })
    await t.test('a replica is killed', async () => {
      const process = replicas[1]?.process as DroverProcess
      await process.kill('SIGKILL')
      await noneFailed()
      await process.start()
      await allReady(gateway.url)
      await noneFailed()
    })
    await t.test('`drover drain` reports a directory without a running replica', async () => {
      const { code, output } = await DroverProcess.run('drain', '--datadir', join(rig.dir, 'nobody'))
      assert.equal(code, 1)
      assert.match(output, /no replica is running on .*nobody: use the --datadir/)
    })
  } finally {
    for (const client of clients) await client.stop()
    await rig.close()
  }
})

async function allReady(gateway: string): Promise<void> {
  await waitFor('every replica at the gateway', WAIT_MS, async () => {
    const { replicas } = (await (await fetch(`${gateway}/status`)).json()) as GatewayStatus
    return replicas.every(({ phase, routable }) => phase === 'ready' && routable) ? true : undefined
  })
}
