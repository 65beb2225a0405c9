/**
 * A gateway with several RPC threads, and a replica in its process. Every HTTP request opens a new connection, so
 * consecutive requests reach different workers.
 */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import {
  mkdtempDisposableSync,
  mkdtempSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
  writeSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { WebSocket } from 'ws'
import { keccak256 } from 'viem'
import { createCertificates } from '#service/cluster-file/certificates.ts'
import type { GatewayStatus, WorkerSummary } from '#gateway/status/status.ts'
import { rpc } from '#gateway/testing/harness.ts'
import { dataFile, PAGE_BYTES, readLastCommit, withFile } from '#store/lmdb/data-file.ts'
import { METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { Clients } from '#test/consistency/clients.ts'
import { Wallet } from '#test/e2e/geth/wallet.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { freePort } from '#test/support/free-port.ts'
import { type JsonRpcResponse, post, result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { startRpcServer } from '#test/support/rpc-server.ts'
import { FULL_SIZE_ONLY, sized } from '#test/support/size.ts'
import { injectFault, withThreadFaults } from '#test/support/thread-faults.ts'
import { waitFor } from '#test/support/wait.ts'
import { startGatewayGroup } from './gateway-group.ts'
import { CHANGING_ACCOUNT, openGethRig } from './geth-rig.ts'

const WORKERS = sized(2, 3)
/** Longer than a read lease. */
const PAUSE_MS = 3_000
/** Longer than a thread may be unresponsive. */
const HANG_MS = 16_000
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

test('a gateway with several threads and a replica', needs('geth'), async (t) => {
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
    ...['--rpc-threads', String(WORKERS), '--admin-port', new URL(admin).port, '--drain-delay', '1s'],
    ...['--keys', files.keys, '--audit-log', files.audit, '--private-relays', relay.url],
    ...['--max-in-flight-per-caller', String(CALLER_SLOTS), '--max-in-flight', String(1.5 * CALLER_SLOTS)],
  ]
  const { cluster, reference } = await openGethRig(
    { blockTimeMs: 250, replicas: 2, isCombined: true, gatewayOptions, gatewayEnv: withThreadFaults(dir) },
    ends,
  )
  const replica = { url: cluster.replicas[0]?.url ?? '', dir: join(cluster.dir, 'r1') }
  const { url, process: gateway } = cluster.gateway
  await allReady(admin, WORKERS)

  await t.test('does not share its port with a gateway that was started separately', async () => {
    const { code, output } = await DroverProcess.run(
      ...gateway.args.slice(0, gateway.args.indexOf('--rpc-threads')),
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

  await t.test('shows all threads in one scrape and one status', async () => {
    const read = async () => {
      const [metrics, status] = await Promise.all([page(`${admin}/metrics`), statusAt(admin)])
      const series = metrics.split('\n').flatMap((line) => /^\w.* /.exec(line)?.[0] ?? [])
      assert.equal(new Set(series).size, series.length)
      const sample = (name: string) => Number(metrics.split(`\n${name} `)[1]?.split('\n')[0])
      const served = sample('drover_gateway_requests_total{outcome="served"}')
      return { served, status, series }
    }
    const before = await read()
    for (let i = 0; i < 10; i++) await call(url, 'eth_chainId')
    await eventually(async () => {
      const { served, status } = await read()
      assert.ok(served >= before.served + 10 && status.requests >= before.status.requests + 10)
    })
    const after = await read()
    assert.equal(
      after.status.requests,
      after.status.workers?.reduce((sum, one) => sum + one.requests, 0),
    )

    // The replica has a page of its own, and leaves the figures of the process to the gateway.
    const replicas = await page(`${replica.url}/metrics`)
    const SHARED = /^(process_cpu_seconds_total|drover_memory_anonymous_bytes|\w+{thread="(rpc|gateway)"})/gm
    assert.deepEqual([after.series.join('\n').match(SHARED)?.length, replicas.match(SHARED)], [4, null])
    assert.match(replicas, /^drover_replica_head_block /m)
    assert.doesNotMatch(after.series.join('\n'), /^drover_replica_/m)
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
  const replicaIsDown = (error: RegExp) =>
    waitFor('the failure of the replica', WAIT_MS, async () => {
      const { replicaError = '', conditions } = await statusAt(admin)
      return (error.test(replicaError) && conditions.includes('gateway/replica-down')) || undefined
    })
  const replicaServes = async (): Promise<void> => {
    const head = Number(await result(reference.http, 'eth_blockNumber'))
    await eventually(async () => {
      const { replicas, replicaError } = await statusAt(admin)
      assert.deepEqual(
        [replicaError, replicas[0]?.streams, replicas[0]?.routable],
        [undefined, WORKERS, true],
      )
      assert.ok(Number(await call(replica.url, 'eth_blockNumber')) > head)
    })
  }
  /** Asserts that the gateway keeps its connections, and fails no request, while `action` runs. */
  const undisturbed = async (action: () => Promise<void>): Promise<void> => {
    const sockets = await openSockets(url, WORKERS)
    const stop = new AbortController()
    const reading = (async () => {
      for (; !stop.signal.aborted; await sleep(10)) await call(url, 'eth_getBalance', account, 'latest')
    })()
    const outcomes = await Promise.allSettled([reading, action().finally(() => stop.abort())])
    for (const outcome of outcomes)
      if (outcome.status === 'rejected') throw new Error(gateway.log.slice(-6_000), { cause: outcome.reason })

    assert.deepEqual(
      sockets.map(({ readyState }) => readyState),
      Array.from({ length: WORKERS }, () => WebSocket.OPEN),
    )
    for (const socket of sockets) socket.close()
  }

  await t.test('passes new connections to the other threads while one is blocked', async () => {
    await injectFault(dir, 'rpc 0', PAUSE_MS)
    const startMs = performance.now()
    for (let i = 0; i < 2 * WORKERS; i++) await call(url, 'eth_chainId')
    assert.ok(performance.now() - startMs < PAUSE_MS - 500)
    await headMoves()
  })

  await t.test('replaces a thread that crashes, and keeps filters and transactions', async () => {
    const filters = await Promise.all(
      Array.from({ length: 2 * WORKERS }, () => call(url, 'eth_newBlockFilter')),
    )
    await injectFault(dir, 'rpc 0', 'crash')
    await gateway.waitForLog(/thread failed: restarting it.*an injected crash/)
    await allReady(admin, WORKERS)
    await replicaServes()
    await headMoves()
    for (const id of filters) assert.notDeepEqual(await call(url, 'eth_getFilterChanges', id), [])
    await assertNonce()
  })

  await t.test('replaces a thread that hangs', FULL_SIZE_ONLY, async () => {
    await injectFault(dir, 'rpc 1', HANG_MS)
    await gateway.waitForLog(/rpc 1 is unresponsive/)
    await allReady(admin, WORKERS)
    await replicaServes()
  })

  await t.test(
    "goes on while the replica's main thread is blocked, and after it has crashed",
    FULL_SIZE_ONLY,
    () =>
      undisturbed(async () => {
        await injectFault(dir, 'replica', PAUSE_MS)
        await headMoves()
        await injectFault(dir, 'replica', 'crash')
        await replicaIsDown(/an injected crash/)
        await replicaServes()
      }),
  )

  await t.test('goes on while its replica cannot start, and says why', () =>
    undisturbed(async () => {
      const store = join(replica.dir, 'store')
      const moved = join(replica.dir, 'moved')
      await injectFault(dir, 'applier', 'crash')
      await replicaIsDown(/an injected crash/)
      renameSync(store, moved)
      writeFileSync(store, '')
      await replicaIsDown(/not a directory/)
      await headMoves()

      rmSync(store)
      renameSync(moved, store)
      await replicaServes()
    }),
  )

  await t.test('goes on while a damaged store is repaired', () =>
    undisturbed(async () => {
      const store = join(replica.dir, 'store')
      withFile(dataFile(store), 'r+', (file) => {
        const zeros = Buffer.alloc(readLastCommit(store, file).usedBytes - 2 * PAGE_BYTES)
        writeSync(file, zeros, 0, zeros.length, 2 * PAGE_BYTES)
      })
      await replicaIsDown(/is damaged/)
      await replicaServes()
    }),
  )

  await t.test('restarts only its replica after drover drain', () =>
    undisturbed(async () => {
      const { code, output } = await DroverProcess.run('drain', '--datadir', replica.dir)
      assert.deepEqual([code, output], [0, 'replica stopped\n'])
      await replicaServes()
    }),
  )

  await t.test('continues after a pause of the process that outlasts the leases', async () => {
    gateway.signal('SIGSTOP')
    await sleep(1_200)
    gateway.signal('SIGCONT')
    await headMoves(Number(await result(reference.http, 'eth_blockNumber')) - 2)
  })

  await t.test('serves requests and notifications after all these failures', async () => {
    const { counts } = clients.checker
    const { requests, notifications } = counts // `requests` counts only the successful ones
    await waitFor('50 more responses', WAIT_MS, () => counts.requests > requests + 50 || undefined)
    await waitFor('a notification', WAIT_MS, () => counts.notifications > notifications || undefined)
  })

  await t.test('drains all workers on SIGTERM, and then the replica', async () => {
    await allReady(admin, WORKERS)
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
    assert.equal((await fetch(`${replica.url}/ready`, { headers: FRESH })).status, 200)
    assert.deepEqual([(await waiting).status, await exited], [200, 0])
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

test('a new connection waits while the only thread is replaced, although the TLS key is invalid', async () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-processes-'))
  const tls = Object.entries(await createCertificates('eu', ['127.0.0.1'])).flatMap(([name, pem]) => {
    writeFileSync(join(dir.path, name), pem)
    return [`--tls-${name}`, join(dir.path, name)]
  })
  const port = await freePort()
  const listen = await freePort()
  const replica = await freePort()
  const gateway = new DroverProcess(
    ...['gateway', '--rpc-threads', '1', '--port', String(port), '--listen', `127.0.0.1:${listen}`],
    ...['--replicas', `127.0.0.1:${replica}`, '--control-cache-dir', dir.path, ...tls],
  ).withEnv(withThreadFaults(dir.path))
  await gateway.start()
  await using _ = { [Symbol.asyncDispose]: async () => void (await gateway.kill('SIGINT')) }
  writeFileSync(join(dir.path, 'key'), 'invalid')
  await injectFault(dir.path, 'rpc 0', 'crash')
  assert.equal((await fetch(`http://127.0.0.1:${port}/ready`)).status, 503)
  await gateway.waitForLog(/thread failed: restarting it/)
})

test("a replica's wrong options end the process at its start", async () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-processes-'))
  const gateway = ['gateway', '--port', '0', '--replicas', `unix:${dir.path}/r1.sock`]
  for (const [args, error] of [
    [['replica'], /unexpected argument 'replica'; .* append -- replica/],
    [['--'], /must be followed by replica/],
    [['--', 'replica', '--datadir', dir.path], /^drover: the replica in this process: --feed is required/m],
  ] as const) {
    const { code, output } = await DroverProcess.run(...gateway, ...args)
    assert.match(output, error)
    assert.equal(code, 2)
  }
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
