/** What a caller can do with a connection to geth, it can do with one to a gateway that is attached to it. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect as connectHttp2 } from 'node:http2'
import { connect } from 'node:net'
import { text as textOf } from 'node:stream/consumers'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import { WebSocket } from 'ws'
import { startAttached } from '#test/support/attached-cluster.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { FULL_SIZE_ONLY, sized } from '#test/support/size.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { Devnet, type Hex } from './devnet.ts'
import { fund, Wallet } from './wallet.ts'

const WAIT_MS = 120_000
const MIB = 1024 * 1024
const LOGS = 24_000
/** Emits 12,000 logs with one topic. */
const EMITTER = {
  address: '0x0000000000000000000000000000000000001095',
  code: '0x612ee05b805f5fa1600190038060035700',
} as const
const CALL = '{"jsonrpc":"2.0","id":1,"method":"eth_chainId"}'

test('a gateway accepts the connections that geth does', {
  ...needs('geth'),
  timeout: scaled(400_000),
}, async (t) => {
  const wallet = new Wallet('transports')
  const alloc = { ...fund(wallet), [EMITTER.address]: { balance: '0x0', code: EMITTER.code } }
  const net = await Devnet.start({ alloc, nodes: 0 })
  await using stack = new AsyncDisposableStack()
  stack.defer(() => net.stop())
  const node = await net.addNode({ kind: 'archive', args: ['--http.corsdomain', '*'] })
  await net.produce()
  const cluster = await startAttached({
    client: node.webSocket,
    more: ['--replicas', '1', '--masters', '1', '--cors-origins', '*'],
    isRight: async (url) => (await result(url, 'eth_blockNumber')) === '0x1',
    firstResponseMsMax: WAIT_MS,
  })
  stack.defer(() => cluster.stop())
  const gateway = cluster.url.replace('http', 'ws')

  await t.test('each form of HTTP request gets the same status and result', async () => {
    const outcomesAt = async (url: string) => {
      const outcomes: Record<string, string> = { 'HTTP/2': await overHttp2(url) }
      for (const [name, request] of Object.entries(REQUESTS)) outcomes[name] = await overTcp(url, request)
      return outcomes
    }
    // geth responds to a preflight with 200. Browsers accept any successful status.
    assert.deepEqual(await outcomesAt(cluster.url), { ...(await outcomesAt(node.http)), preflight: '204 ' })
  })

  await t.test('a WebSocket message may have 32 MiB, at a replica and at the node', async () => {
    const data = `0x${'00'.repeat(3 * MIB)}`
    const outcomesAt = async (url: string) => {
      const client = await open(`${url}/?a=b`)
      const outcomes = []
      for (const block of ['latest', 'pending'])
        outcomes.push(await client.call('eth_call', [{ to: wallet.address, data }, block]))
      // As geth's own client sends it.
      const padded = CALL.padEnd(32 * MIB)
      for (let at = 0; at < padded.length; at += 1_024)
        client.socket.send(padded.slice(at, at + 1_024), { fin: at + 1_024 === padded.length })
      outcomes.push(await client.response())
      client.socket.send(`${padded} `)
      return [...outcomes, (await once(client.socket, 'close'))[0] >= 1006]
    }
    assert.deepEqual(await outcomesAt(gateway), ['0x', '0x', '0x539', true])
    if (sized(false, true)) assert.deepEqual(await outcomesAt(node.webSocket), ['0x', '0x', '0x539', true])
  })

  await t.test('a block of 24,000 logs reaches readers that are slow or pause', async () => {
    const reference = await subscribe(node.webSocket, ['logs', {}])
    const slow = await subscribe(gateway, ['logs', {}])
    const paused = await Promise.all(
      Array.from({ length: sized(1, 20) }, () => subscribe(gateway, ['logs', { cursor: true }])),
    )
    const receipts = await subscribe(gateway, ['transactionReceipts', {}])
    for (const { socket } of [...paused, receipts]) socket.pause()
    throttle(slow.socket, sized(8, 2) * 1e6)
    const emit = (): Promise<Hex> => wallet.sign({ to: EMITTER.address, gas: 12_000_000n })
    await net.produce({ txs: [await emit(), await emit()] })
    await Promise.all([slow.until(LOGS), slow.until(1).then(() => sleep(sized(0, 6_000)))])
    await reference.until(LOGS)
    for (const { socket } of [...paused, receipts]) socket.resume()
    for (const reader of [slow, ...paused]) assert.deepEqual(await reader.until(LOGS), reference.results)
    assert.equal(JSON.parse((await receipts.until(1))[0] ?? '').length, 2)
    const resumed = await subscribe(gateway, ['logs', { cursor: paused[0]?.cursors[0] }])
    assert.deepEqual(await resumed.until(LOGS - 1), reference.results.slice(1))
    for (const { socket } of [reference, slow, ...paused, receipts, resumed]) socket.terminate()
  })

  await t.test(
    'a response of more than 16 MiB is streamed to a reader that pauses',
    FULL_SIZE_ONLY,
    async () => {
      const traceAt = async (url: string): Promise<string> => {
        const client = await open(url)
        client.socket.pause()
        const response = client.call('debug_traceBlockByNumber', ['latest'])
        await sleep(3_000)
        client.socket.resume()
        return JSON.stringify(await response.finally(() => client.socket.terminate()))
      }
      const [actual = '', expected = ''] = await Promise.all([gateway, node.webSocket].map(traceAt))
      assert.ok(
        actual.length > 16 * MIB && isDeepStrictEqual(JSON.parse(actual), JSON.parse(expected)),
        `${actual.length}: ${actual.slice(0, 200)}`,
      )
    },
  )

  await t.test('subscriptions and filters get full transactions that were replaced at once', async () => {
    const hashes = await subscribe(gateway, ['newPendingTransactions'])
    const filter = await result(cluster.url, 'eth_newPendingTransactionFilter', [true])
    const [expected, actual] = await Promise.all(
      [node.webSocket, gateway].map((url) => subscribe(url, ['newPendingTransactions', true])),
    )
    // A subscription is confirmed after half a second even if a busy master has not subscribed yet.
    await sleep(scaled(1_000))
    const bids = await Promise.all(
      Array.from({ length: 10 }, (_, i) => {
        const price = 2n ** BigInt(30 + i)
        return wallet.sign({
          to: wallet.address,
          nonce: wallet.nonce,
          maxFeePerGas: price,
          maxPriorityFeePerGas: price,
        })
      }),
    )
    for (const raw of bids) await node.rpc('eth_sendRawTransaction', raw)
    const all = (await expected?.until(10))?.map((json) => JSON.parse(json))
    assert.deepEqual(
      (await actual?.until(10))?.map((json) => JSON.parse(json)),
      all,
    )
    assert.deepEqual(await result(cluster.url, 'eth_getFilterChanges', [filter]), all)
    assert.deepEqual(
      await hashes.until(10),
      all?.map(({ hash }) => `"${hash}"`),
    )
    for (const client of [hashes, expected, actual]) client?.socket.terminate()
  })
})

const HEADERS = 'Host: localhost\r\nConnection: close\r\n'
const JSON_TYPE = 'Content-Type: application/json\r\n'
const withBody = (line: string, headers = JSON_TYPE, body = CALL): string =>
  `${line}\r\n${HEADERS}${headers}Content-Length: ${body.length}\r\n\r\n${body}`
const post = (headers: string): string => withBody('POST / HTTP/1.1', JSON_TYPE + headers)
const chunk = (text: string): string => `${text.length.toString(16)}\r\n${text}\r\n`

const REQUESTS: Record<string, string> = {
  ...Object.fromEntries(
    ['POST', 'GET', 'PATCH', 'PUT', 'DELETE'].map((method) => [method, withBody(`${method} / HTTP/1.1`)]),
  ),
  ...Object.fromEntries(
    [
      'application/json-rpc',
      'application/jsonrequest',
      'Application/JSON; charset=utf-8',
      'text/plain',
      '',
    ].map((type) => [`type ${type}`, withBody('POST / HTTP/1.1', `Content-Type: ${type}\r\n`)]),
  ),
  'health check': `GET / HTTP/1.1\r\n${HEADERS}\r\n`,
  preflight: `OPTIONS / HTTP/1.1\r\n${HEADERS}Origin: http://a\r\nAccess-Control-Request-Method: POST\r\n\r\n`,
  'HTTP/1.0': withBody('POST / HTTP/1.0'),
  query: withBody('POST /?a=b HTTP/1.1'),
  'absolute target': withBody('POST http://localhost/ HTTP/1.1'),
  'unknown path': withBody('POST /rpc HTTP/1.1'),
  'empty body': withBody('POST / HTTP/1.1', JSON_TYPE, ''),
  'largest body': withBody('POST / HTTP/1.1', JSON_TYPE, CALL.padEnd(5 * MIB)),
  'too large': `POST / HTTP/1.1\r\n${HEADERS}${JSON_TYPE}Content-Length: ${5 * MIB + 1}\r\n\r\n`,
  chunked: `POST / HTTP/1.1\r\n${HEADERS}${JSON_TYPE}Transfer-Encoding: chunked\r\n\r\n${[...CALL.split(''), ''].map(chunk).join('')}`,
  expect: post('Expect: 100-continue\r\n'),
  'offer of h2c': post('Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: \r\n'),
  'long header': post(`Cookie: ${'a'.repeat(60_000)}\r\n`),
  '500 headers': post('X-A: b\r\n'.repeat(496)),
  '501 headers': post('X-A: b\r\n'.repeat(497)),
  'basic authentication': post('Authorization: Basic YTpi\r\n'),
}

/** Sends raw bytes, and returns the final status and the result, if any. */
async function overTcp(url: string, request: string): Promise<string> {
  const socket = connect(Number(new URL(url).port), '127.0.0.1')
  socket.write(request)
  const response = (await textOf(socket)).replace(/^HTTP\/1.1 100 .*\r\n\r\n/, '')
  return `${response.slice(9, 12)} ${/"result":"\w+"/.exec(response)?.[0] ?? ''}`
}

async function overHttp2(url: string): Promise<string> {
  const session = connectHttp2(url)
  const stream = session.request({ ':method': 'POST', 'content-type': 'application/json' }).end(CALL)
  return (await textOf(stream).finally(() => session.close())).trim()
}

async function open(url: string) {
  const socket = new WebSocket(url).on('error', () => {})
  const results: string[] = []
  const cursors: string[] = []
  const responses: unknown[] = []
  let closed: string | undefined
  socket.on('close', (code, reason) => (closed = `closed with ${code} ${String(reason)}`))
  socket.on('message', (bytes: Buffer) => {
    const { method, params, result: value, error } = JSON.parse(String(bytes))
    if (method === undefined) responses.push(value ?? error)
    if (method !== 'eth_subscription') return
    results.push(JSON.stringify(params.result))
    if (cursors.length === 0) cursors.push(params.cursor)
  })
  await once(socket, 'open')
  const waitUntil = async (isDone: () => boolean): Promise<void> => {
    await waitFor('a message', WAIT_MS, () => isDone() || closed)
    assert.ok(isDone(), closed)
  }
  const response = (): Promise<unknown> => waitUntil(() => responses.length > 0).then(() => responses.shift())
  return {
    socket,
    results,
    cursors,
    response,
    call(method: string, params: readonly unknown[]) {
      socket.send(JSON.stringify({ jsonrpc: '2.0', id: 1, method, params }))
      return response()
    },
    /** Waits for this many notifications. */
    until: (count: number) => waitUntil(() => results.length >= count).then(() => results),
  }
}

async function subscribe(url: string, params: readonly unknown[]) {
  const client = await open(url)
  assert.match(JSON.stringify(await client.call('eth_subscribe', params)), /^"0x/)
  return client
}

function throttle(socket: WebSocket, bytesPerSecond: number): void {
  let unpaidBytes = 0
  socket.on('message', ({ length }: Buffer) => {
    unpaidBytes += length
    if (socket.isPaused || unpaidBytes < 100_000) return
    socket.pause()
    setTimeout(() => socket.resume(), (1_000 * unpaidBytes) / bytesPerSecond)
    unpaidBytes = 0
  })
}
