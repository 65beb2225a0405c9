import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { createServer as createHttpServer } from 'node:http'
import { type AddressInfo, createServer, type Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { WebSocketServer } from 'ws'
import { createSpools } from '#base/io/node/disk/spools.ts'
import { createHttpClient } from '#base/io/node/http/client.ts'
import { createIpcClient } from '#base/io/node/net/ipc-client.ts'
import { createWebSocketClient } from '#base/io/node/web-socket/client.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { ResponseMemory } from '#master/forwarding/response-memory.ts'
import { ResponseSpool } from '#master/forwarding/response-spool.ts'
import { STREAMED_BYTES_MIN } from '#ethereum/rpc/client/large-responses.ts'
import { waitFor } from '#test/support/wait.ts'
import { ConnectionPool } from './connection-pool.ts'

const MIB = 2 ** 20

/** Starts a node whose result is as long as the first parameter says. A call without one waits in `held`. */
async function open(scheme: 'ipc' | 'ws' | 'http') {
  const held: (() => void)[] = []
  const respond = (data: unknown, send: (text: string) => void): void => {
    const { id, params } = JSON.parse(String(data))
    const reply = () => send(`{"jsonrpc":"2.0","id":${id},"result":"${'x'.repeat(params[0] ?? 0)}"}\n`)
    if (params.length === 0) held.push(reply)
    else reply()
  }
  const web = createHttpServer((request, response) =>
    request.on('data', (data) => respond(data, (text) => response.end(text))),
  )
  new WebSocketServer({ server: web }).on('connection', (one) =>
    one.on('message', (data) => respond(data, (text) => one.send(text))),
  )
  const server =
    scheme === 'ipc'
      ? createServer((one) => one.on('data', (data) => respond(data, (text) => one.write(text))))
      : web
  const sockets: Socket[] = []
  server.on('connection', (socket: Socket) => sockets.push(socket.on('error', () => {})))
  const dir = mkdtempSync(join(tmpdir(), 'drover-pool-'))
  await once(
    server.listen(scheme === 'ipc' ? { path: join(dir, 'node.ipc') } : { port: 0, host: '127.0.0.1' }),
    'listening',
  )
  const url =
    scheme === 'ipc'
      ? `ipc:${join(dir, 'node.ipc')}`
      : `${scheme}://127.0.0.1:${(server.address() as AddressInfo).port}`
  const clock = createVirtualClock()
  const http = createHttpClient()
  const webSocket = scheme === 'ipc' ? createIpcClient() : createWebSocketClient()
  const pool = new ConnectionPool({ url, timeoutMs: 60_000 }, { clock, http, webSocket })
  const kill = (): void => {
    server.close()
    for (const socket of sockets) socket.destroy()
  }
  return {
    ...{ pool, clock, held, sockets, kill },
    [Symbol.dispose]() {
      pool.close()
      http.close()
      kill()
      rmSync(dir, { recursive: true })
    },
  }
}

const until = (what: string, holds: () => boolean) => waitFor(what, 20_000, () => holds() || undefined)

for (const scheme of ['ipc', 'ws', 'http'] as const) {
  test(`over ${scheme}, long responses are read within the budget, and short ones pass meanwhile`, async () => {
    using node = await open(scheme)
    const memory = new ResponseMemory(MIB)
    let heldBytes = 0
    let peakBytes = 0
    const read = async (length: number): Promise<void> => {
      const reservation = memory.reserve()
      const throttle = (bytes: number) => {
        peakBytes = Math.max(peakBytes, (heldBytes += bytes))
        return reservation.throttle(bytes)
      }
      const outcome = await node.pool.request('txpool_content', [length], { throttle })
      assert.equal('result' in outcome && String(outcome.result).length, length)
      if (length > 1) await Promise.all([read(1), sleep(20)])
      heldBytes -= length
      reservation.release()
    }
    await Promise.all(Array.from({ length: 8 }, () => read(4 * MIB)))
    assert.ok(peakBytes < (1 + 4 + 8 * 0.75) * MIB, `${peakBytes} bytes were held`)
  })

  test(`over ${scheme}, only a search ends with its caller, and a call that was not sent is not lost`, async () => {
    using node = await open(scheme)
    const { pool, held, sockets } = node
    const caller = new AbortController()
    const search = pool.request('eth_getLogs', [], { signal: caller.signal, cancelAfterMs: 1_000 })
    await until('the search', () => held.length === 1)
    const trace = pool.request('debug_traceCall', [], { signal: caller.signal })
    await until('the trace', () => held.length === 2)
    caller.abort()
    const cancelled = assert.rejects(search, { code: 'master/client-lost' })
    await node.clock.advance(1_000)
    await cancelled
    await until('the end of its connection', () => sockets[0]?.destroyed === true)
    held[1]?.()
    assert.deepEqual(await trace, { result: '' })
    const lost = pool.request('debug_traceCall', [])
    await until('the next trace', () => held.length === 3)
    assert.equal(sockets.length, 2)
    node.kill()
    await assert.rejects(lost, { code: scheme === 'http' ? 'net/unreachable' : 'master/client-lost' })
    await assert.rejects(pool.request('debug_traceCall', []), { code: 'master/call-unsent' })
  })

  test(`over ${scheme}, a response that overflows is read no faster than its sink takes it`, async () => {
    using node = await open(scheme)
    const length = STREAMED_BYTES_MIN + 8 * MIB
    const caughtUp = Promise.withResolvers<void>()
    let received = 0
    let isPaused = false
    const outcome = node.pool.request('txpool_content', [length], {
      overflow: (onResult) => ({
        write: (piece) => (received += piece.length),
        end: () => onResult('ended'),
      }),
      drained: () => ((isPaused = true), caughtUp.promise),
    })
    await until('the pause', () => isPaused)
    await node.pool.request('txpool_content', [16 * MIB]) // the rest would have arrived meanwhile
    assert.ok(received < STREAMED_BYTES_MIN + MIB, `${received} bytes were read`)
    caughtUp.resolve()
    assert.deepEqual(await outcome, { result: 'ended' })
  })

  test(`over ${scheme}, a response whose spool cannot be created fails only its call`, async () => {
    using node = await open(scheme)
    const limits = {
      responseBytesMax: 1e9,
      bytesMax: 1e9,
      callerBytesMax: 1e9,
      freeBytesMin: 0,
      ageMaxMs: 1e9,
    }
    const spool = new ResponseSpool(createSpools('/dev/null/spool', limits), 1, () => {})
    const call = { overflow: spool.open, drained: spool.drained }
    await assert.rejects(node.pool.request('txpool_content', [STREAMED_BYTES_MIN + 8 * MIB], call), {
      code: 'ENOTDIR',
    })
    assert.deepEqual(await node.pool.request('txpool_content', [1]), { result: 'x' })
  })

  test(`over ${scheme}, a response that is paused for too long fails its call`, async () => {
    using node = await open(scheme)
    const paused = Promise.withResolvers<void>()
    const throttle = () => (paused.resolve(), new Promise<void>(() => {}))
    const failed = assert.rejects(node.pool.request('txpool_content', [MIB], { throttle }), {
      code: 'master/response-dropped',
    })
    await paused.promise
    await node.clock.advance(9_000)
    await failed
    assert.deepEqual(await node.pool.request('eth_chainId', [1]), { result: 'x' })
  })
}
