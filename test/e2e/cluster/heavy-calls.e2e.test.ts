/**
 * Heavy calls run in time slices on an RPC thread, and on compute threads. They use the block of their batch and do
 * not delay light calls. A caller with a long queue of them does not delay another.
 */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { readdirSync } from 'node:fs'
import { availableParallelism } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { isDeepStrictEqual } from 'node:util'
import { DEV_ACCOUNTS } from '#cli/dev/genesis.ts'
import { rpcCall, post, result, type JsonRpcResponse } from '#test/support/json-rpc.ts'
import { waitFor } from '#test/support/wait.ts'
import { UNCACHED } from '#test/support/cluster.ts'
import { needs } from '#test/support/prerequisites.ts'
import { openRig } from './rig.ts'

const RESULT = `0x${'2a'.padStart(64, '0')}`
const WAIT_MS = 30_000
const [ACCOUNT] = DEV_ACCOUNTS

/** Creation code that counts down from n, at 26 gas a step, and returns 42 as the contract's code. */
function countdown(n: number): string {
  return `0x63${n.toString(16).padStart(8, '0')}5b6001900380600557602a5f5260205ff3`
}
/** About 48 Mgas. */
const HEAVY = { data: countdown(1_850_000) }
/** An infinite loop. Without a gas limit, it runs until its caller leaves. */
const ENDLESS = { data: '0x5b5f56' }
const SERVED = { status: 200, value: RESULT }

test('heavy calls share the threads of a replica', needs('anvil'), async (t) => {
  const rig = await openRig({
    ...UNCACHED,
    blockTimeMs: 200,
    replicas: 1,
    // Low-priority threads get little CPU on a busy machine. One RPC thread is the default on two cores.
    lastReplica: ['--rpc-evm-timeout', '30s', '--rpc-gas-cap', '0', '--rpc-threads', '1'],
  })
  try {
    const { cluster } = rig
    const replica = cluster.replicas.at(-1)
    assert.ok(replica)
    const endpoints = { replica: replica.url, gateway: cluster.gateway.url }
    // The gateway serves the block as soon as any of its replicas does, so wait for each endpoint.
    for (const [name, url] of Object.entries(endpoints))
      await waitFor(`the first block at the ${name}`, WAIT_MS, async () =>
        Number(await result(url, 'eth_blockNumber')) > 0 ? true : undefined,
      )

    for (const [name, url] of Object.entries(endpoints)) {
      await t.test(`the ${name} serves a long call like any other`, async () => {
        assert.equal(await result(url, 'eth_call', [HEAVY, 'latest']), RESULT)
        const { error } = await rpcCall(url, 'eth_call', [{ ...ENDLESS, gas: '0x2faf080' }, 'latest'])
        assert.deepEqual(
          { code: error?.code, message: error?.message },
          { code: -32000, message: 'out of gas' },
        )
      })
      await t.test(`the ${name} reads a batch with heavy calls at one block`, async () => {
        const number = { jsonrpc: '2.0', method: 'eth_blockNumber', params: [] }
        // NUMBER, MSTORE, RETURN after the countdown: returns the block that the code runs in.
        const where = { data: countdown(1_000_000).replace('602a5f52', '435f52') }
        const heavy = { jsonrpc: '2.0', method: 'eth_call', params: [where, 'latest'] }
        const batch = [number, heavy, number, heavy, number].map((call, id) => ({ ...call, id }))
        const response = await post(url, batch)
        const responses = (await response.json()) as JsonRpcResponse[]
        assert.deepEqual(
          responses.map(({ id }) => id),
          [0, 1, 2, 3, 4],
        )
        assert.deepEqual(
          [...new Set(responses.map((one) => Number(one.result)))],
          [Number(response.headers.get('x-block-number'))],
        )
      })
    }
    /** Sends endless requests, waits until the replica runs them as expected, and then until it has dropped them. */
    const runsAs = async (url: string, bodies: readonly object[], expected: Running): Promise<void> => {
      const until = (wanted: Running) =>
        waitFor(`the replica to run ${JSON.stringify(wanted)}`, WAIT_MS, async () =>
          isDeepStrictEqual(await runningAt(replica.url), wanted) ? true : undefined,
        )
      const caller = new AbortController()
      const sent = url.startsWith('ws')
        ? sendOnSocket(url, bodies, caller.signal)
        : Promise.allSettled(bodies.map((body) => post(url, body, {}, caller.signal)))
      await until(expected).finally(() => caller.abort())
      await sent
      await until({ sliced: 0, compute: 0 })
    }
    const endless = { jsonrpc: '2.0', id: 1, method: 'eth_call', params: [ENDLESS, 'latest'] }
    for (const [name, url] of Object.entries(endpoints))
      await t.test(`two heavy calls to the ${name} run on two threads at once`, async () => {
        const two = [endless, { ...endless, id: 2 }]
        for (const to of [url, url.replace('http', 'ws')])
          for (const bodies of [two, [two]]) await runsAs(to, bodies, { sliced: 1, compute: 1 })
      })
    await t.test('two traces run on two threads at once', { skip: availableParallelism() < 2 }, async () => {
      const params = [ENDLESS, 'latest', { tracer: 'callTracer', timeout: '30s' }]
      const trace = { ...endless, method: 'debug_traceCall', params }
      await runsAs(replica.url, [trace, trace], { sliced: 0, compute: 2 })
    })
    await t.test('a trace that is too large for memory is streamed in full from its spool file', async () => {
      // An MSTORE at 64 KiB, then JUMPDESTs: each of their trace steps contains the whole memory.
      const call = { data: `0x5f61ffe052${'5b'.repeat(140)}00` }
      const traced = await result(replica.url, 'debug_traceCall', [
        call,
        'latest',
        { enableMemory: true, timeout: '30s' },
      ])
      assert.equal((traced as { structLogs: unknown[] }).structLogs.length, 144)
      const spool = join(cluster.dir, `r${cluster.replicas.length}`, 'spool')
      await waitFor(
        'the spool file to be deleted',
        WAIT_MS,
        () => readdirSync(spool).length === 0 || undefined,
      )
    })
    await t.test('light calls do not wait for heavy ones', async () => {
      const burst = sendHeavy(replica.url, 12)
      for (let i = 0; i < 5; i++) await result(replica.url, 'eth_getBalance', [ACCOUNT, 'latest'])
      assert.ok(burst.outcomes.length < 12, 'five light calls must finish before twelve heavy ones')
      const outcomes = await burst.until(() => burst.outcomes.length >= 2)
      for (const outcome of outcomes) assert.deepEqual(outcome, SERVED)
    })
    for (const [name, url] of Object.entries(endpoints))
      await t.test(`a long queue at the ${name} rejects nothing, and another caller passes it`, async () => {
        const burst = sendHeavy(url, 200)
        await waitFor('a response', 2 * WAIT_MS, () => burst.outcomes.length > 0 || undefined)
        const body = { jsonrpc: '2.0', id: 1, method: 'eth_call', params: [HEAVY, 'latest'] }
        const other = await post(url, body, { 'x-forwarded-for': '192.0.2.1' })
        assert.equal(((await other.json()) as JsonRpcResponse).result, RESULT)
        const outcomes = await burst.until(() => true)
        assert.ok(outcomes.length < 100, `it waited for ${outcomes.length} calls`)
        for (const outcome of outcomes) assert.deepEqual(outcome, SERVED)
      })
    await t.test('the metrics count heavy calls', async () => {
      const metrics = await (await fetch(`${replica.url}/metrics`)).text()
      const count = (outcome: string): number =>
        Number(
          new RegExp(`^drover_replica_heavy_calls_total\\{outcome="${outcome}"\\} (\\d+)$`, 'm').exec(
            metrics,
          )?.[1],
        )
      assert.ok(count('completed') >= 3) // the trace, and one call of each endpoint's batch
      assert.ok(count('cancelled') > 0)
    })
  } finally {
    await rig.close()
  }
})

/** Sends requests on one WebSocket, and resolves when the signal has closed it. */
function sendOnSocket(url: string, bodies: readonly object[], signal: AbortSignal): Promise<unknown> {
  const socket = new WebSocket(url)
  socket.addEventListener('open', () => bodies.forEach((body) => socket.send(JSON.stringify(body))))
  signal.addEventListener('abort', () => socket.close())
  return once(socket, 'close')
}

/** The calls in progress on the RPC thread and on the compute threads. */
type Running = Readonly<Record<'sliced' | 'compute', number>>

async function runningAt(url: string): Promise<Running> {
  const lines = (await (await fetch(`${url}/metrics`)).text()).split('\n')
  const valueOf = (series: string): number =>
    Number(lines.find((line) => line.startsWith(`${series} `))?.slice(series.length) ?? 0)
  return {
    sliced: valueOf('drover_replica_calls_suspended'),
    compute: valueOf('drover_replica_compute_threads{state="busy"}'),
  }
}

/** Sends many heavy calls at once. A busy machine cannot run them all within the request timeout. */
function sendHeavy(url: string, count: number) {
  const body = { jsonrpc: '2.0', id: 1, method: 'eth_call', params: [HEAVY, 'latest'] }
  const outcomes: { readonly status: number; readonly value: unknown }[] = []
  const users = Array.from({ length: count }, () => new AbortController())
  const calls = users.map(async ({ signal }) => {
    try {
      const response = await post(url, body, {}, signal)
      const { result: value, error } = (await response.json()) as JsonRpcResponse
      outcomes.push({ status: response.status, value: error?.code ?? value })
    } catch (error) {
      if (!signal.aborted) outcomes.push({ status: 0, value: error })
    }
  })
  return {
    outcomes,
    /** Cancels the remaining calls as soon as `isEnough` is true. */
    async until(isEnough: () => boolean) {
      try {
        await waitFor('enough responses to heavy calls', 2 * WAIT_MS, () => isEnough() || undefined)
      } finally {
        for (const user of users) user.abort()
        await Promise.all(calls)
      }
      return outcomes
    },
  }
}
