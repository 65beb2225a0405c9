import { httpExchangeContract } from '#base/io/net/http-exchange.contract.ts'
import { openExchange } from '#base/io/testing/http-exchange.ts'
import { runFor } from '#base/io/testing/running-time.ts'
import { createHttpServer } from './server.ts'

httpExchangeContract('node:http', () => ({
  server: createHttpServer(),
  port: 0,
  open: ({ port }, request) => openExchange(port, request),
  settle: () => runFor(200),
  close() {},
}))
