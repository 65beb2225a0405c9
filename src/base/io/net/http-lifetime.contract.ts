/**
 * Contract tests for every HttpServer. They cover the gate (the admission control, which sees each request
 * before its body is read), the callback `taken` that releases a response's body for reuse, port binding and
 * shutdown.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Fault } from '#base/lib/fault.ts'
import { plain } from '#base/io/testing/plain-response.ts'
import { connectRaw } from '#base/io/testing/raw-http.ts'
import type { HttpGate, HttpHandler, HttpListener, HttpResponse, HttpServer } from './http.ts'

const HOST = 'host: x\r\n'

/** Registers the contract tests. `create` returns the server under test. */
export function httpLifetimeContract(name: string, create: () => HttpServer): void {
  const listen = (
    handler: HttpHandler,
    options: { port?: number; kind?: 'gateway' } = {},
  ): Promise<HttpListener> =>
    create().listen({ host: '127.0.0.1', port: 0, bodyBytesMax: 1_000, ...options }, handler)

  test(`${name}: a request that the gate rejects reaches no handler; an admitted one leaves the gate once`, async () => {
    const seen: string[] = []
    const release = Promise.withResolvers<void>()
    const inside = Promise.withResolvers<void>()
    const disconnected = Promise.withResolvers<void>()
    const heads = new Set<unknown>()

    const gate: HttpGate = {
      enter(head) {
        heads.add(head)
        return head.target === '/no' ? plain(`not now, ${head.remote}`, 503) : undefined
      },
      left({ target }) {
        seen.push(`left ${target}`)
        if (target === '/gone') disconnected.resolve()
      },
    }

    const options = { host: '127.0.0.1', port: 0, bodyBytesMax: 1_000_000, gate }
    const server = await create().listen(options, async (request) => {
      const { target } = request
      seen.push(heads.has(request) ? target : 'a copy of the object that the gate received')
      if (target !== '/gone') return plain('in')
      request.signal.addEventListener('abort', () => release.resolve())
      inside.resolve()
      await release.promise
      seen.push('finished /gone')
      return plain('too late')
    })

    const here = `http://127.0.0.1:${server.port}`
    for (const length of [0, 10, 900_000]) {
      const rejected = await fetch(`${here}/no`, { method: 'POST', body: 'x'.repeat(length) })
      assert.deepEqual([rejected.status, await rejected.text()], [503, 'not now, 127.0.0.1'])
    }
    assert.equal(await (await fetch(`${here}/yes`, { method: 'POST', body: 'y' })).text(), 'in')

    const client = connectRaw(server.port)
    client.send(`GET /gone HTTP/1.1\r\n${HOST}\r\n`)
    await inside.promise
    client.close()
    await disconnected.promise

    await server.close({ graceMs: 100 })
    assert.deepEqual(seen, ['/yes', 'left /yes', '/gone', 'finished /gone', 'left /gone'])
  })

  test(`${name}: a request waits at the gate, and then proceeds, is rejected, or leaves with its client`, async () => {
    const entered = Promise.withResolvers<void>()
    const left = Promise.withResolvers<void>()
    const later = <T>(value: T) => new Promise<T>((resolve) => setTimeout(resolve, 5, value))
    const gate: HttpGate = {
      enter({ target }) {
        if (target !== '/gone') return later(target === '/no' ? plain('too late', 503) : 7)
        entered.resolve()
        return new Promise(() => {})
      },
      left({ target }) {
        if (target === '/gone') left.resolve()
      },
    }

    const options = { host: '127.0.0.1', port: 0, bodyBytesMax: 1_000_000, gate }
    const server = await create().listen(options, ({ body, waitedMs }) =>
      plain(`${body.length} after ${waitedMs}`),
    )

    const post = (target: string, length: number): string =>
      `POST ${target} HTTP/1.1\r\n${HOST}content-length: ${length}\r\n\r\n${'x'.repeat(length)}`
    const client = connectRaw(server.port)
    const gone = connectRaw(server.port)
    client.send(post('/', 1) + post('/', 500_000) + post('/', 0) + post('/no', 1))
    assert.deepEqual(
      (await client.responses(4)).map(({ body }) => body),
      ['1 after 7', '500000 after 7', '0 after 7', 'too late'],
    )

    gone.send(post('/gone', 1))
    await entered.promise
    for (const one of [client, gone]) one.close()
    await left.promise
    await server.close({ graceMs: 0 })
  })

  test(`${name}: the gate can delay a chunked body as it grows`, async () => {
    let waits = 0
    const gate: HttpGate = {
      enter: () => undefined,
      grown: () => (waits-- > 0 ? Promise.resolve(1) : undefined),
      left() {},
    }

    const options = { host: '127.0.0.1', port: 0, bodyBytesMax: 1_000_000, gate }
    const server = await create().listen(options, ({ body }) => plain(String(body.length)))

    const client = connectRaw(server.port)
    for (const [i, chunks] of [1, 50].entries()) {
      waits = 1
      const body = `2710\r\n${'x'.repeat(10_000)}\r\n`.repeat(chunks)
      client.send(`POST / HTTP/1.1\r\n${HOST}transfer-encoding: chunked\r\n\r\n${body}0\r\n\r\n`)
      assert.equal((await client.responses(i + 1))[i]?.body, String(chunks * 10_000))
    }

    client.close()
    await server.close({ graceMs: 0 })
  })

  test(`${name}: the gate can reject a chunked body as it grows`, async () => {
    const requested: number[] = []
    const gate: HttpGate = {
      enter: () => undefined,
      grown(_, bodyBytes) {
        requested.push(bodyBytes)
        return bodyBytes > 100_000 ? plain('too much', 503) : undefined
      },
      left: () => {},
    }

    const options = { host: '127.0.0.1', port: 0, bodyBytesMax: 1_000_000, gate }
    const server = await create().listen(options, ({ body }) => plain(String(body.length)))

    const send = async (chunks: number): Promise<string> => {
      const client = connectRaw(server.port)
      client.send(`POST / HTTP/1.1\r\n${HOST}transfer-encoding: chunked\r\n\r\n`)
      for (let i = 0; i < chunks; i++) client.send(`2710\r\n${'x'.repeat(10_000)}\r\n`)
      client.send('0\r\n\r\n')
      const [{ status, body } = { status: 0, body: '' }] = await client.responses(1)
      client.close()
      return `${status} ${body}`
    }

    assert.equal(await send(9), '200 90000')
    assert.ok(requested.includes(90_000))
    assert.equal(await send(50), '503 too much')
    await server.close({ graceMs: 0 })
  })

  test(`${name}: a body is released once, and reusing its bytes does not affect the response`, async () => {
    const back: string[] = []
    const all = Promise.withResolvers<void>()
    const server = await listen(({ target }) => {
      const body = new Uint8Array(target === '/small' ? 100 : 3_000_000).fill(X)
      return {
        ...plain(target === '/parts' ? [body.subarray(0, 50), body.subarray(50)] : body),
        taken() {
          body.fill(0)
          back.push(target)
          if (back.length === TARGETS.length) all.resolve()
        },
      }
    })

    const here = `http://127.0.0.1:${server.port}`
    for (const target of TARGETS) {
      const got = new Uint8Array(await (await fetch(`${here}${target}`, methodOf(target))).arrayBuffer())
      assert(
        got.every((byte) => byte === X),
        target,
      )
    }

    await all.promise
    assert.deepEqual(back, TARGETS)
    await server.close({ graceMs: 0 })
  })

  test(`${name}: a body is released even if the client never reads it`, async () => {
    const back = Promise.withResolvers<void>()
    const server = await listen(() => ({ ...plain(new Uint8Array(30_000_000)), taken: back.resolve }))

    const client = connectRaw(server.port)
    client.socket.once('data', () => client.close())
    client.send(`GET / HTTP/1.1\r\n${HOST}\r\n`)
    await back.promise
    await server.close({ graceMs: 0 })
  })

  test(`${name}: sent is called after delivery, and not if the client disconnects first`, async () => {
    const sent: string[] = []
    const all = Promise.withResolvers<void>()
    const back = Promise.withResolvers<void>()
    const server = await listen(({ target }) => ({
      ...plain(new Uint8Array(target === '/small' ? 100 : 30_000_000)),
      taken: target === '/gone' ? back.resolve : () => {},
      sent() {
        sent.push(target)
        if (sent.length === 2) all.resolve()
      },
    }))

    const client = connectRaw(server.port)
    client.socket.once('data', () => client.close())
    client.send(`GET /gone HTTP/1.1\r\n${HOST}\r\n`)
    await back.promise

    for (const target of ['/small', '/large'])
      await (await fetch(`http://127.0.0.1:${server.port}${target}`)).arrayBuffer()
    await all.promise

    await server.close({ graceMs: 0 })
    assert.deepEqual(sent, ['/small', '/large'])
  })

  test(`${name}: listen fails with an error that names a port in use`, async () => {
    const taken = await listen(() => plain(''))
    await assert.rejects(
      listen(() => plain(''), { port: taken.port, kind: 'gateway' }),
      (error: unknown) =>
        error instanceof Fault && error.code === 'net/port-in-use' && /--port/.test(error.message),
    )
    await taken.close({ graceMs: 0 })
  })

  test(`${name}: close lets in-flight requests finish and aborts those that do not`, async () => {
    const release = Promise.withResolvers<void>()
    const reached = Promise.withResolvers<void>()
    let inside = 0
    const server = await listen(async ({ target }) => {
      if (++inside === 2) reached.resolve()
      if (target === '/never') return new Promise<HttpResponse>(() => {})
      await release.promise
      return plain('late')
    })

    const here = `http://127.0.0.1:${server.port}`
    const cut = assert.rejects(fetch(`${here}/never`))
    const late = fetch(here)
    await reached.promise

    const closed = server.close({ graceMs: 300 })
    release.resolve()
    assert.equal(await (await late).text(), 'late')
    await cut
    await closed
  })

  test(`${name}: during shutdown an idle connection is served one last request`, async () => {
    const server = await listen(() => plain('x'))
    const client = connectRaw(server.port)
    client.send(`GET / HTTP/1.1\r\n${HOST}\r\n`)
    await client.responses(1)

    const closed = server.close({ graceMs: 10_000, idleGraceMs: 10_000 })
    client.send(`GET / HTTP/1.1\r\n${HOST}\r\n`)
    const [, last] = await client.ended()
    assert.equal(last?.headers['connection']?.toLowerCase(), 'close')
    await closed
  })
}

const X = 'x'.charCodeAt(0)
const TARGETS = ['/small', '/large', '/parts', '/head']

function methodOf(target: string): RequestInit {
  return { method: target === '/head' ? 'HEAD' : 'GET' }
}
