import { httpExchangeContract } from '#io/net/http-exchange.contract.ts'
import { openExchange } from '#io/testing/http-exchange.ts'
import { runFor } from '#io/testing/running-time.ts'
import { createHttpServer, type HttpServerKind } from './server.ts'

const rig = (kind: HttpServerKind) => () => ({
  server: createHttpServer(kind),
  port: 0,
  open: ({ port }: { readonly port: number }, request: Parameters<typeof openExchange>[1]) =>
    openExchange(port, request),
  settle: () => runFor(200),
  close() {},
})

httpExchangeContract('own', rig('own'))
httpExchangeContract('node:http', rig('node'), 'no upgrades')
