import { afterEach } from 'node:test'
import { httpServerContract } from '#base/io/net/http.contract.ts'
import type { HttpListener, HttpServer } from '#base/io/net/http.ts'
import { httpLifetimeContract } from '#base/io/net/http-lifetime.contract.ts'
import { createHttpServer } from './server.ts'

const opened: HttpListener[] = []

// A test that fails leaves its listeners open, and they would keep the process alive.
afterEach(() => Promise.all(opened.splice(0).map((listener) => listener.close({ graceMs: 0 }))))

for (const contract of [httpServerContract, httpLifetimeContract])
  contract('node:http', () => tracked(createHttpServer()))

function tracked(server: HttpServer): HttpServer {
  return {
    async listen(options, handler) {
      const listener = await server.listen(options, handler)
      opened.push(listener)
      return listener
    },
  }
}
