import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { afterEach, test } from 'node:test'
import { httpServerContract } from '#base/io/net/http.contract.ts'
import type { HttpListener, HttpServer } from '#base/io/net/http.ts'
import { httpLifetimeContract } from '#base/io/net/http-lifetime.contract.ts'
import { plain } from '#base/io/testing/plain-response.ts'
import { createHttpServer } from './server.ts'

const opened: HttpListener[] = []

// A test that fails leaves its listeners open, and they would keep the process alive.
afterEach(() => Promise.all(opened.splice(0).map((listener) => listener.close({ graceMs: 0 }))))

for (const contract of [httpServerContract, httpLifetimeContract])
  contract('node:http', () => tracked(createHttpServer()))

test('node:http: a long body arrives intact, and releaseBody frees it', async () => {
  const options = { host: '127.0.0.1', port: 0, bodyBytesMax: 1_000_000 }
  const leftBytes: number[] = []
  const { port } = await tracked(createHttpServer()).listen(options, (request) => {
    const copy = request.body.slice()
    request.releaseBody?.()
    leftBytes.push(request.body.buffer.byteLength)
    return plain(copy)
  })

  // The first arrives in one read, and the others in several.
  for (const length of [9_000, 70_000, 900_000]) {
    const body = randomBytes(length)
    const response = await fetch(`http://127.0.0.1:${port}`, { method: 'POST', body })
    assert.ok(body.equals(await response.bytes()))
  }
  assert.deepEqual(leftBytes, [0, 0, 0])
})

function tracked(server: HttpServer): HttpServer {
  return {
    async listen(options, handler) {
      const listener = await server.listen(options, handler)
      opened.push(listener)
      return listener
    },
  }
}
