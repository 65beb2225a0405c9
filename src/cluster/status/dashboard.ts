/**
 * The dashboard server: keeps collecting the cluster's status, and pushes it as one JSON document to every
 * open page on each change.
 */
import type { HttpHandler } from '#base/io/net/http.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { ClusterStatus } from './contract.ts'
import { type ClusterDeps, type ClusterSettings, followCluster } from './follow.ts'
import { createPageHandler, type PageFile } from './page/handler.ts'
import { createLogin } from './page/login.ts'
import type { DevControl } from './page/dev-commands.ts'
import { createDocumentStream } from './page/stream.ts'

export interface DashboardDeps extends ClusterDeps {
  readonly files: ReadonlyMap<string, PageFile>
  readonly dev: () => DevControl | undefined
  /** The access token; undefined if the page needs no login. */
  readonly token: string | undefined
}

/**
 * Starts following the cluster until `scope` closes.
 *
 * @returns the HTTP handler for the dashboard's files and endpoints
 */
export function startDashboard(settings: ClusterSettings, deps: DashboardDeps, scope: Scope): HttpHandler {
  const { files, dev, token } = deps
  const document = (): ClusterStatus => view().status
  const stream = createDocumentStream(document, deps.clock)
  const capabilities = () => dev()?.capabilities ?? null
  const view = followCluster(settings, deps, { ...stream, capabilities }, scope)
  scope.signal.addEventListener('abort', () => stream.close())

  const login = token === undefined ? undefined : createLogin(token)
  return createPageHandler({ files, document, stream, dev, login })
}
