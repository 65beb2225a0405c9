/**
 * A gateway with `--processes`. Every HTTP request opens a new connection, so consecutive requests reach different
 * workers.
 */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtempDisposableSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { WebSocket } from 'ws'
import { keccak256 } from 'viem'
import { createCertificates } from '#service/cluster-file/certificates.ts'
import type { GatewayStatus, WorkerSummary } from '#gateway/status/status.ts'
import { rpc } from '#gateway/testing/harness.ts'
import { processUsage } from '#base/io/node/process/usage.ts'
import { METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { Clients } from '#test/consistency/clients.ts'
import { Wallet } from '#test/e2e/geth/wallet.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { freePort } from '#test/support/free-port.ts'
import { type JsonRpcResponse, post, result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { startRpcServer } from '#test/support/rpc-server.ts'
import { FULL_SIZE_ONLY, sized } from '#test/support/size.ts'
import { waitFor } from '#test/support/wait.ts'
import { startGatewayGroup } from './gateway-group.ts'
import { CHANGING_ACCOUNT, openGethRig } from './geth-rig.ts'

const WORKERS = sized(2, 3)
const CALLER_SLOTS = 12
const SOCKET_UNITS = 10
const WAIT_MS = 60_000
const FRESH = { connection: 'close' }
const JSON_TYPE = { 'content-type': 'application/json' }
const KEYS = {
  anonymous: {},
  http: { key: 'the-key-for-requests', rate: 1, burst: 12 },
  messages: { key: 'the-key-for-messages', rate: 1, burst: SOCKET_UNITS * WORKERS + 12 },
  sockets: { key: 'the-key-for-web-sockets', sockets: 2 },
}

test('a gateway of several processes', needs('geth'), async (t) => {
  await using ends = new AsyncDisposableStack()
  /** Runs before the relay responds to a transaction. */
  let onRelayed = (_raw: unknown): Promise<void> | void => {}
  const relay = await startRpcServer('http', async ({ params: [raw] }) => {
    await onRelayed(raw)
    return { result: keccak256(raw as `0x${string}`) }
  })
  ends.defer(() => relay.stop())
  const dir = mkdtempSync(join(tmpdir(), 'drover-processes-'))
  ends.defer(() => rmSync(dir, { recursive: true, force: true }))
  const files = { keys: join(dir, 'keys.json'), audit: join(dir, 'audit') }
  writeFileSync(files.keys, JSON.stringify(KEYS))
  const admin = `http://127.0.0.1:${await freePort()}`
  const gatewayOptions = [
    ...['--processes', String(WORKERS), '--admin-port', new URL(admin).port, '--drain-delay', '1s'],
    ...['--keys', files.keys, '--audit-log', files.audit, '--private-relays', relay.url],
    ...['--max-in-flight-per-caller', String(CALLER_SLOTS), '--max-in-flight', String(1.5 * CALLER_SLOTS)],
  ]
  const { cluster, reference } = await openGethRig({ blockTimeMs: 250, replicas: 1, gatewayOptions }, ends)
  const { url, process: gateway } = cluster.gateway
  await allReady(admin, WORKERS)

  await t.test('does not share its port with a gateway that was started separately', async () => {
    const { code, output } = await DroverProcess.run(
      ...gateway.args.slice(0, -gatewayOptions.length),
      '--processes',
      '2',
    )
    assert.deepEqual([code, output.includes('net/port-in-use')], [1, true], output)
  })

  await t.test('reports each block once to a filter that is polled through all workers', async () => {
    const before = await workersAt(admin)
    const id = await call(url, 'eth_newBlockFilter')
    const hashes: unknown[] = []
    const haveAllServed = async () =>
      (await workersAt(admin)).every(({ requests }, i) => requests > (before[i]?.requests ?? 0))
    for (let polls = 0; hashes.length < 4 || polls < 30 || !(await haveAllServed()); polls++) {
      assert.ok(polls < 20_000, 'blocks arrive, and every worker serves a poll')
      hashes.push(...((await call(url, 'eth_getFilterChanges', id)) as unknown[]))
    }
    const blocks = await Promise.all(
      hashes.map((hash) => result(reference.http, 'eth_getHeaderByHash', [hash])),
    )
    const parents = blocks.map((block) => (block as { parentHash: string }).parentHash)
    assert.deepEqual(parents.slice(1), hashes.slice(0, -1))
    assert.equal(await call(url, 'eth_uninstallFilter', id), true)
    for (let i = 0; i < WORKERS; i++) await assert.rejects(call(url, 'eth_getFilterChanges', id), /not found/)
  })

  await t.test('responds to a large call that misleads the method scan as if it had parsed it', async () => {
    // Leading white space keeps a body from being scanned. Results may differ by their block, so only errors count.
    const errorOf = async (body: string) => {
      const response = await fetch(url, { method: 'POST', headers: JSON_TYPE, body })
      return ((await response.json()) as JsonRpcResponse).error
    }
    const start = `{"method":"eth_getCode","jsonrpc":"2.0","id":1,"unused":"${'0'.repeat(70_000)}"`
    const others = Object.entries(METHODS).flatMap(([name, { where }]) => (where === 'replica' ? [] : name))
    const endings = [...others, 'admin_peers', 'unknown'].map((name) => `,"m\\u0065thod":"${name}"}`)
    for (const body of [...endings, '', '}', '}{}'].map((end) => start + end))
      assert.deepEqual(await errorOf(body), await errorOf(` ${body}`), body.slice(start.length))
  })

  // Only the gateway knows the nonces of these transactions, because the relay keeps them to itself.
  const wallet = new Wallet('private')
  const assertNonce = async (): Promise<void> => {
    for (let i = 0; i < 2 * WORKERS; i++)
      assert.equal(
        Number(await call(url, 'eth_getTransactionCount', wallet.address, 'pending')),
        wallet.nonce,
      )
  }
  await t.test(
    'counts a transaction in the pending nonce at every worker as soon as it is sent',
    async () => {
      for (let i = 0; i < 2; i++) {
        const raw = await wallet.sign({ to: wallet.address })
        const hash = String(await call(url, 'drover_sendPrivateRawTransaction', raw))
        assert.deepEqual(await call(url, 'drover_transactionStatus', hash), {
          status: 'pending',
          lane: 'private',
        })
        await assertNonce()
        await waitFor(
          'its audit line',
          WAIT_MS,
          () => readFileSync(files.audit, 'utf8').includes(hash) || undefined,
        )
      }
    },
  )

  await t.test("lets a single connection use all of its caller's slots", async () => {
    const held = new Set<unknown>()
    const released = Promise.withResolvers<void>()
    const sent = new Set<unknown>() // the relay may also get a rebroadcast of an earlier transaction
    onRelayed = (raw) => (sent.has(raw) && held.add(raw) ? released.promise : undefined)
    const [socket] = (await openSockets(url, 1)) as [WebSocket]
    const sender = new Wallet('many')
    try {
      for (let id = 0; id < CALLER_SLOTS + 2; id++) {
        const raw = await sender.sign({ to: sender.address })
        sent.add(raw)
        socket.send(JSON.stringify(rpc('drover_sendPrivateRawTransaction', [raw], id)))
      }
      await waitFor('all slots to be used', WAIT_MS, () => held.size >= CALLER_SLOTS || undefined)
      await eventually(async () => assert.equal((await statusAt(admin)).inFlight, CALLER_SLOTS))
    } finally {
      released.resolve()
      socket.close()
    }
  })

  await t.test("enforces a key's rate across all workers, and counts its usage once", async () => {
    const startMs = performance.now()
    const responses = await Promise.all(
      Array.from({ length: 27 }, () => post(`${url}/${KEYS.http.key}`, rpc('eth_chainId'), FRESH)),
    )
    const served = responses.filter(({ status }) => status === 200).length
    assertAdmitted(served, KEYS.http.burst, startMs)
    const usage = { calls: served, units: served, rejections: { rate: responses.length - served } }
    await eventually(async () =>
      assert.partialDeepStrictEqual(JSON.parse(await page(`${admin}/keys`)).http, usage),
    )
  })

  await t.test("enforces a key's rate across its WebSockets, and their number", async () => {
    const startMs = performance.now()
    const sockets = await openSockets(`${url}/${KEYS.messages.key}`, WORKERS)
    const replies = await Promise.all(sockets.map((socket) => sendAll(socket, 12)))
    assertAdmitted(
      replies.flat().filter(({ error }) => !error).length,
      KEYS.messages.burst - SOCKET_UNITS * WORKERS,
      startMs,
    )

    const limited = await openSockets(`${url}/${KEYS.sockets.key}`, 2 * WORKERS)
    assert.equal(limited.length, KEYS.sockets.sockets)
    await eventually(async () =>
      assert.match(
        await page(`${admin}/metrics`),
        new RegExp(`^drover_websocket_connections ${WORKERS + KEYS.sockets.sockets}$`, 'm'),
      ),
    )
    limited.pop()?.close()
    limited.push(
      await waitFor('a place', WAIT_MS, async () => (await openSockets(`${url}/${KEYS.sockets.key}`, 1))[0]),
    )

    writeFileSync(files.keys, JSON.stringify({ anonymous: {} }))
    const closed = await Promise.all([...sockets, ...limited].map((socket) => once(socket, 'close')))
    assert.deepEqual(new Set(closed.map(([code]) => code)), new Set([1008]))
  })

  await t.test('shows all processes in one scrape and one status', async () => {
    const read = async () => {
      const [metrics, status] = await Promise.all([page(`${admin}/metrics`), statusAt(admin)])
      const series = metrics.split('\n').flatMap((line) => /^\w.* /.exec(line)?.[0] ?? [])
      assert.equal(new Set(series).size, series.length)
      const sample = (name: string) => Number(metrics.split(`\n${name} `)[1]?.split('\n')[0])
      const served = sample('drover_gateway_requests_total{outcome="served"}')
      return { served, status, cpuSeconds: sample('process_cpu_seconds_total') }
    }
    const before = await read()
    for (let i = 0; i < 10; i++) await call(url, 'eth_chainId')
    const pids = [gateway.pid ?? 0, ...(await workersAt(admin)).map(({ pid }) => pid)]
    const cpuSeconds = pids.reduce((sum, pid) => sum + (processUsage(pid)?.cpuSeconds ?? 0), 0)
    await eventually(async () => {
      const { served, status } = await read()
      assert.ok(served >= before.served + 10 && status.requests >= before.status.requests + 10)
    })
    const after = await read()
    assert.equal(
      after.status.requests,
      after.status.workers?.reduce((sum, one) => sum + one.requests, 0),
    )
    assert.ok(after.cpuSeconds > cpuSeconds / 2, 'the CPU time includes that of the workers')
  })

  const account = CHANGING_ACCOUNT
  const options = {
    reference: reference.http,
    account,
    clients: 4,
    pauseMs: sized(25, 10),
    connections: 'fresh',
  } as const
  const clients = new Clients({ ...options, urls: [url] })
  ends.defer(async () => void (await clients.stop()))
  const headMoves = async (from = clients.checker.head()?.number ?? 0): Promise<void> => {
    await waitFor('new blocks', WAIT_MS, () => (clients.checker.head()?.number ?? 0) > from + 1 || undefined)
  }
  const workerThat = (isCoordinator: boolean): Promise<number> =>
    waitFor('such a worker', WAIT_MS, async () => {
      const workers = await allReady(admin, WORKERS)
      return workers.find((worker) => worker.isCoordinator === isCoordinator)?.pid
    })
  const replaced = (pid: number) =>
    waitFor('the replacement', WAIT_MS, async () => {
      const workers = await allReady(admin, WORKERS)
      return workers.every((worker) => worker.pid !== pid) || undefined
    })

  for (const role of sized(['coordinator'], ['coordinator', 'other worker'])) {
    const isCoordinator = role === 'coordinator'
    await t.test(`keeps serving while the ${role} is paused`, async () => {
      const pid = await workerThat(isCoordinator)
      process.kill(pid, 'SIGSTOP')
      // A request may be stuck in that worker, so the clients of the checker are not enough.
      await waitForNewBlocksAt(url).finally(() => signal(pid, 'SIGCONT'))
    })
    await t.test(`replaces the ${role} after kill -9, and keeps filters and transactions`, async () => {
      const filters = await Promise.all(
        Array.from({ length: 2 * WORKERS }, () => call(url, 'eth_newBlockFilter')),
      )
      const pid = await workerThat(isCoordinator)
      process.kill(pid, 'SIGKILL')
      await replaced(pid)
      await headMoves()
      for (const id of filters) assert.notDeepEqual(await call(url, 'eth_getFilterChanges', id), [])
      await assertNonce()
    })
  }

  await t.test('replaces a worker that stays paused, and one that gets SIGTERM', FULL_SIZE_ONLY, async () => {
    for (const name of ['SIGSTOP', 'SIGTERM'] as const) {
      const pid = await workerThat(true)
      process.kill(pid, name)
      await (name === 'SIGSTOP' ? gateway.waitForLog(/killing an unresponsive/) : waitForExit([pid]))
      await replaced(pid)
    }
  })

  await t.test('continues after a pause of the primary that outlasts the leases', async () => {
    gateway.signal('SIGSTOP')
    await sleep(1_200)
    gateway.signal('SIGCONT')
    await headMoves(Number(await result(reference.http, 'eth_blockNumber')) - 2)
  })

  await t.test('leaves no worker behind after kill -9 of the primary', async () => {
    const workers = await allReady(admin, WORKERS)
    await gateway.kill('SIGKILL')
    await Promise.all([waitForExit(workers.map(({ pid }) => pid)), gateway.start()])
    await headMoves()
  })

  await t.test('serves requests and notifications after all these failures', async () => {
    const { counts } = clients.checker
    const { requests, notifications } = counts // `requests` counts only the successful ones
    await waitFor('50 more responses', WAIT_MS, () => counts.requests > requests + 50 || undefined)
    await waitFor('a notification', WAIT_MS, () => counts.notifications > notifications || undefined)
  })

  await t.test('drains all workers on SIGTERM', async () => {
    const workers = await allReady(admin, WORKERS)
    const waiting = post(url, rpc('eth_blockNumber'), FRESH)
    const exited = gateway.kill('SIGTERM')
    await gateway.waitForLog(/draining: \/ready fails/)
    for (let i = 0; i < WORKERS; i++) {
      const status = await fetch(`${url}/ready`, { headers: FRESH }).then(
        ({ status }) => status,
        () => 503,
      )
      assert.equal(status, 503)
    }
    assert.deepEqual([(await waiting).status, await exited], [200, 0])
    assert.deepEqual(
      workers.filter(({ pid }) => processUsage(pid) !== undefined),
      [],
    )
  })

  await t.test('has served one consistent head throughout', async () => {
    const { counts, violations } = await clients.stop()
    t.diagnostic(JSON.stringify(counts))
    assert.deepEqual(violations, [])
  })

  await t.test('joins the gateway group of a control store', async () => {
    await using group = await startGatewayGroup([cluster], { gateways: [['--processes', '2'], []] })
    const [several, single] = group.urls as [string, string]
    const callers = new Clients({ ...options, urls: group.urls })
    ends.defer(async () => void (await callers.stop()))
    await waitForNewBlocksAt(several)
    assert.deepEqual((await callers.stop()).violations, [])
    await waitFor('one coordinator', WAIT_MS, async () => {
      const [ours, theirs] = await Promise.all([statusAt(several), statusAt(single)])
      return (ours.group?.coordinator ?? '') === theirs.group?.coordinator || undefined
    })
  })
})

test('a worker is replaced while the TLS key is invalid', async () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-processes-'))
  const tls = Object.entries(await createCertificates('eu', ['127.0.0.1'])).flatMap(([name, pem]) => {
    writeFileSync(join(dir.path, name), pem)
    return [`--tls-${name}`, join(dir.path, name)]
  })
  const port = await freePort()
  const listen = await freePort()
  const replica = await freePort()
  const gateway = new DroverProcess(
    ...['gateway', '--processes', '2', '--port', String(port), '--listen', `127.0.0.1:${listen}`],
    ...['--replicas', `127.0.0.1:${replica}`, '--control-cache-dir', dir.path, ...tls],
  )
  await gateway.start()
  await using _ = { [Symbol.asyncDispose]: async () => void (await gateway.kill('SIGINT')) }
  const started = async () =>
    (await workersAt(`http://127.0.0.1:${port}`)).flatMap(({ pid, state }) =>
      state === 'unready' ? pid : [],
    )
  const [killed = assert.fail()] = await started()
  writeFileSync(join(dir.path, 'key'), 'invalid')
  process.kill(killed, 'SIGKILL')
  await waitFor('its replacement', WAIT_MS, async () => {
    const pids = await started()
    return (pids.length === 2 && !pids.includes(killed)) || undefined
  })
})

async function call(url: string, method: string, ...params: unknown[]): Promise<unknown> {
  const response = (await (await post(url, rpc(method, params), FRESH)).json()) as JsonRpcResponse
  if (response.error !== undefined) throw new Error(`${method}: ${response.error.message}`)
  return response.result
}

async function page(url: string): Promise<string> {
  return (await fetch(url, { headers: FRESH })).text()
}

/** Repeats a check of totals, which have a worker's earlier values if it is slow to report. */
async function eventually(check: () => Promise<void>): Promise<void> {
  await waitFor('the totals', WAIT_MS, () => check().then(() => true))
}

async function statusAt(url: string): Promise<GatewayStatus> {
  return JSON.parse(await page(`${url}/status`)) as GatewayStatus
}

async function workersAt(url: string): Promise<readonly WorkerSummary[]> {
  return (await statusAt(url)).workers ?? []
}

function allReady(url: string, count: number): Promise<readonly WorkerSummary[]> {
  return waitFor(`${count} ready workers`, WAIT_MS, async () => {
    const ready = (await workersAt(url)).filter(({ state }) => state === 'ready')
    return ready.length === count ? ready : undefined
  })
}

/** Waits until the head has moved twice, without waiting for a request that reached a paused worker. */
async function waitForNewBlocksAt(url: string): Promise<void> {
  const seen = new Set<unknown>()
  await waitFor('new blocks', WAIT_MS, () => {
    call(url, 'eth_blockNumber').then(
      (number) => seen.add(number),
      () => {},
    )
    return seen.size > 2 || undefined
  })
}

async function waitForExit(pids: readonly number[]): Promise<void> {
  await waitFor('an exit', WAIT_MS, () => pids.every((pid) => processUsage(pid) === undefined) || undefined)
}

/** Signals a worker, unless a slow machine has given the primary the time to kill it. */
function signal(pid: number, name: NodeJS.Signals): void {
  if (processUsage(pid) !== undefined) process.kill(pid, name)
}

/** Asserts that a key with a rate of 1 got its whole burst, and little more than it has earned since. */
function assertAdmitted(count: number, burst: number, sinceMs: number): void {
  const most = burst * (1 + 1 / 8) + (performance.now() - sinceMs) / 1_000
  assert.ok(count >= burst && count <= most, `${count} requests were admitted with a burst of ${burst}`)
}

/** Opens WebSockets concurrently, and returns those that the gateway admits. */
async function openSockets(url: string, count: number): Promise<WebSocket[]> {
  const opened = Array.from({ length: count }, () => new WebSocket(url)).map((socket) =>
    once(socket, 'open').then(
      () => [socket],
      () => [],
    ),
  )
  return (await Promise.all(opened)).flat()
}

function sendAll(socket: WebSocket, count: number): Promise<JsonRpcResponse[]> {
  const { promise, resolve } = Promise.withResolvers<JsonRpcResponse[]>()
  const replies: JsonRpcResponse[] = []
  socket.on('message', (data: Buffer) => replies.push(JSON.parse(String(data))) === count && resolve(replies))
  for (let id = 0; id < count; id++) socket.send(JSON.stringify({ ...rpc('eth_chainId'), id }))
  return promise
}
