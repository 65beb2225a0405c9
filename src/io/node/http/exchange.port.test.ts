import { httpExchangeContract } from '#io/net/http-exchange.contract.ts'
import type { HttpServer } from '#io/net/http.ts'
import { openExchange } from '#io/testing/http-exchange.ts'
import { runFor } from '#io/testing/running-time.ts'
import { createOwnHttpServer } from './own-server.ts'
import { createNodeHttpServer } from './testing/node-server.ts'

const rig = (createServer: () => HttpServer) => () => ({
  server: createServer(),
  port: 0,
  open: ({ port }: { readonly port: number }, request: Parameters<typeof openExchange>[1]) =>
    openExchange(port, request),
  settle: () => runFor(200),
  close() {},
})

httpExchangeContract('own', rig(createOwnHttpServer))
httpExchangeContract('node:http', rig(createNodeHttpServer), 'no upgrades')
