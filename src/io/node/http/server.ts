/** Selects the implementation of the HttpServer port: our own, or Node's, against which ours is tested. */
import type { HttpServer } from '#io/net/http.ts'
import type { HttpLimits } from './limits.ts'
import { createNodeHttpServer } from './node-server.ts'
import { createOwnHttpServer } from './own-server.ts'

export type HttpServerKind = 'own' | 'node'

export function createHttpServer(kind: HttpServerKind = 'own', limits: Partial<HttpLimits> = {}): HttpServer {
  return kind === 'node' ? createNodeHttpServer(limits) : createOwnHttpServer(limits)
}
