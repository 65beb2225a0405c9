/** The option for the HTTP server, shared by all commands that serve HTTP. */
import { createContentCoder } from '#io/node/compress/content-coder.ts'
import { httpLimits } from '#io/node/http/limits.ts'
import { openFilesMax } from '#io/node/process/use.ts'
import { compressAnswers } from '#io/net/content-coding.ts'
import type { HttpServer } from '#io/net/http.ts'
import type { OptionTable } from '#lib/options.ts'
import { createHttpServer, type HttpServerKind } from '#io/node/http/server.ts'

export const httpOptions = {
  http: {
    flag: 'http',
    type: 'choice',
    choices: ['own', 'node'],
    default: 'own',
    help: 'the HTTP server: own is strict and uses less CPU, node is the one built into Node',
  },
} as const satisfies OptionTable

export interface HttpSettings {
  readonly http: string
  /** Of a role that must hold fewer connections than the usual limit. */
  readonly httpConnectionsMax?: number
}

/** Its long answers are compressed for clients that accept it. */
export function httpServerFor({
  http,
  httpConnectionsMax = httpLimits.connectionsMax.value,
}: HttpSettings): HttpServer {
  // Without a free descriptor, the system drops each new connection, and no link to a member can be opened.
  const connectionsMax = Math.min(httpConnectionsMax, Math.floor(0.9 * openFilesMax()))
  const server = createHttpServer(http as HttpServerKind, { connectionsMax })
  const compressing = {
    coder: createContentCoder(),
    bytesMin: httpLimits.compressedBytesMin.value,
    wholeMax: httpLimits.compressedWholeMax.value,
  }
  return { listen: (options, handler) => server.listen(options, compressAnswers(handler, compressing)) }
}
