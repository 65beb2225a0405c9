/**
 * A replica with several RPC threads on one port. No thread may respond at an older head than another has
 * already served.
 */
import assert from 'node:assert/strict'
import { readdirSync, readFileSync } from 'node:fs'
import { Agent, request } from 'node:http'
import { getPriority } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { V8_HELPERS } from '#base/io/node/thread/priority.ts'
import type { GatewayStatus } from '#gateway/status/status.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { waitFor } from '#test/support/wait.ts'
import { needs } from '#test/support/prerequisites.ts'
import { openRig } from './rig.ts'

const THREADS = 3
const CONNECTIONS = 12
const BLOCKS = 40
const BLOCK_MS = 100
const WAIT_MS = 30_000

test('a replica with several RPC threads', needs('anvil'), async (t) => {
  const rig = await openRig({
    blockTimeMs: BLOCK_MS,
    replicas: 1,
    lastReplica: ['--rpc-threads', String(THREADS)],
  })
  try {
    const { gateway, replicas } = rig.cluster
    const replica = replicas.at(-1)
    assert.ok(replica)

    await t.test('a gateway has a stream to each thread, and counts them as one replica', async () => {
      await waitFor('a routable stream to each thread', WAIT_MS, async () => {
        const status = (await (await fetch(`${gateway.url}/status`)).json()) as GatewayStatus
        const one = status.replicas.at(-1)
        return one?.streams === THREADS && one.phase === 'ready' && one.routable ? true : undefined
      })
    })
    await t.test('the head never moves backwards across threads', () =>
      assertMonotonicHead(replica.url, 'each on its own connection'),
    )
    await t.test('the head never moves backwards through a gateway', () =>
      assertMonotonicHead(gateway.url, 'over their links'),
    )
    await t.test('every thread reports the metrics of all threads', async () => {
      const before = await counted(replica.url)
      for (let i = 0; i < 60; i++) await createCaller(replica.url).request({ fresh: true })
      // A scrape does not wait long for a busy thread.
      await waitFor('all calls to be counted', WAIT_MS, async () =>
        (await counted(replica.url)) >= before + 60 ? true : undefined,
      )
      // Each request, including those for the metrics, uses a new connection and can therefore reach any
      // thread.
      for (let i = 0; i < 12; i++) assert.equal((await counted(replica.url)) - before, 60)
    })
    await t.test(
      "V8's helper threads have a lower priority than the sync and RPC threads",
      { skip: process.platform !== 'linux' || getPriority() > 0 },
      () => {
        const { pid } = replica.process
        const helpers = readdirSync(`/proc/${pid}/task`).filter((id) => V8_HELPERS.test(threadName(id)))
        assert.ok(helpers.length > 0)
        for (const id of helpers) assert.ok(getPriority(Number(id)) > getPriority(pid))
      },
    )
    await t.test('a port held by another process is reported as in use', async () => {
      const { code, output } = await DroverProcess.run(
        ...['replica', '--id', 'second', '--genesis', rig.genesisFile, '--feed', 'unix:/nowhere'],
        ...[
          '--datadir',
          join(rig.dir, 'second'),
          '--port',
          new URL(replica.url).port,
          '--log-format',
          'text',
        ],
      )
      assert.equal(code, 1)
      assert.match(output, /is already in use: stop the process there or choose another port/)
    })
  } finally {
    await rig.close()
  }
})

/** Returns the name of a thread, or an empty string if it has exited. */
function threadName(id: string): string {
  try {
    return readFileSync(`/proc/${id}/comm`, 'utf8')
  } catch {
    return ''
  }
}

/** Waits until blocks arrive one at a time. A replica that has just started applies many at once. */
async function atHead(url: string): Promise<void> {
  await waitFor('a head that grows as the chain does', WAIT_MS, async () => {
    const before = Number(await result(url, 'eth_blockNumber'))
    await sleep(5 * BLOCK_MS)
    return Number(await result(url, 'eth_blockNumber')) - before < 10 ? true : undefined
  })
}

/**
 * Sends requests over many connections, one at a time, and checks that no response is at an older head than
 * the previous one.
 */
async function assertMonotonicHead(url: string, where: string): Promise<void> {
  await atHead(url)
  const callers = Array.from({ length: CONNECTIONS }, () => createCaller(url))
  const first = Number(await result(url, 'eth_blockNumber'))
  let highest = first
  let responses = 0
  // Each request starts after the previous response, so a lower head is a regression.
  for (let turn = 0; highest < first + BLOCKS || responses <= BLOCKS; turn++) {
    const number = await (callers[turn % CONNECTIONS] as Caller).request()
    assert.ok(number >= highest, `head ${number} after ${highest}, ${where}`)
    highest = number
    responses++
  }
  for (const { close } of callers) close()
}

interface Caller {
  request(options?: { readonly fresh: boolean }): Promise<number>
  close(): void
}

/** Creates a caller with its own keep-alive connection. */
function createCaller(url: string): Caller {
  const agent = new Agent({ keepAlive: true, maxSockets: 1 })
  return {
    close: () => agent.destroy(),
    request({ fresh } = { fresh: false }) {
      const { promise, resolve, reject } = Promise.withResolvers<number>()
      const asking = request(
        url,
        {
          method: 'POST',
          agent: fresh ? new Agent() : agent,
          headers: { 'content-type': 'application/json' },
        },
        (response) => {
          let text = ''
          response.on('data', (bytes) => (text += String(bytes)))
          response.on('end', () => resolve(Number((JSON.parse(text) as { result: string }).result)))
          response.on('error', reject)
        },
      )
      asking.on('error', reject)
      asking.end('{"jsonrpc":"2.0","id":1,"method":"eth_blockNumber","params":[]}')
      return promise
    },
  }
}

async function counted(url: string): Promise<number> {
  const { promise, resolve, reject } = Promise.withResolvers<string>()
  request(`${url}/metrics`, { agent: new Agent() }, (response) => {
    let text = ''
    response.on('data', (bytes) => (text += String(bytes)))
    response.on('end', () => resolve(text))
  })
    .on('error', reject)
    .end()
  const line = /^drover_replica_calls_total\{method="eth_blockNumber"\} (\d+)$/m.exec(await promise)
  return Number(line?.[1] ?? 0)
}
