/** Opens a gateway's HTTP listeners: the public port, with access control, and the optional admin port. */
import type { Runtime } from '#cli/shared/runtime.ts'
import { loadCertificate } from '#cli/shared/tls.ts'
import { loadAddon } from '#cli/shared/wasm.ts'
import { withSockets } from '#rpc/subscriptions/socket/sockets.ts'
import { messageOf } from '#lib/fault.ts'
import { urlOf } from '#lib/url-format.ts'
import { openLineFile } from '#telemetry/node/line-file.ts'
import { createWebSocketServer } from '#io/node/web-socket/server.ts'
import { createProblemLog } from '#io/logger.ts'
import { type HttpListener, offersUpgrade, type ServerCertificate } from '#io/net/http.ts'
import { Accounts } from '#gateway/auth/accounts.ts'
import { type Audit, createAudit } from '#gateway/auth/audit.ts'
import type { ForwardLists } from '#link/requests.ts'
import { type Costs, parseCosts } from '#gateway/rate-limit/costs.ts'
import { Guard } from '#gateway/auth/guard.ts'
import { accessLimits } from '#gateway/auth/limits.ts'
import type { Gateway } from '#gateway/gateway.ts'
import type { GatewayOptions } from '#gateway/options.ts'
import { json } from '#rpc/http.ts'
import { watchFiles } from './watch-files.ts'
import { followKeys } from './key-sources.ts'
import type { EdgeOptions } from './options.ts'

type Values = EdgeOptions & GatewayOptions & ForwardLists

/**
 * Starts listening on the public port, and on the admin port if one is set.
 *
 * @returns the listeners, and their URLs as `http` and `admin`
 * @throws Fault options/*, disk/failed, net/port-in-use, net/listen-failed
 */
export async function openPorts(
  values: Values,
  gateway: Gateway,
  runtime: Runtime,
): Promise<{ urls: Record<string, string>; listeners: readonly HttpListener[] }> {
  const { bodyBytesMax, messageBytesMax, adminHost, adminPort } = values
  const { guard, accounts } = await createGuard(values, gateway, runtime)
  const sockets = createWebSocketServer({ messageBytesMax, sender: loadAddon() })
  const rpc = withSockets(gateway.handle, gateway.sockets, sockets, (...opened) => guard.socket(...opened))
  const handle: typeof rpc = (request) =>
    request.target === '/status' && offersUpgrade(request, 'websocket')
      ? sockets.accept(request, gateway.pushStatus)
      : rpc(request)
  const common = { bodyBytesMax, gate: gateway.gate, onBroken: gateway.onBroken }

  let listener: HttpListener | undefined
  const certificate = watchCertificate(values, (renewed) => listener?.renew?.(renewed), runtime)
  const listenOptions = { kind: 'gateway', host: values.host, port: values.port, certificate } as const
  listener = await runtime.listen(
    { ...common, ...listenOptions, gate: guard.gate(gateway.gate) },
    guard.handler(handle),
  )
  const http = urlOf(listener, certificate === undefined ? 'http' : 'https')
  if (adminPort === undefined) return { urls: { http }, listeners: [listener] }
  const admin = await runtime.listen(
    { ...common, kind: 'gateway-admin', host: adminHost, port: adminPort },
    (request) =>
      request.target === '/keys' ? json(200, JSON.stringify(accounts?.usage() ?? {})) : handle(request),
  )
  return { urls: { http, admin: urlOf(admin) }, listeners: [listener, admin] }
}

async function createGuard(values: Values, gateway: Gateway, runtime: Runtime) {
  const { keys, adminPort, trustedProxies } = values
  const costs = parseCosts(values.costs, values.forwardMethods)
  const audit = await openAuditLog({ ...values, costs }, gateway, runtime)
  const accounts = keys === undefined ? undefined : new Accounts()
  if (keys !== undefined)
    await followKeys(
      { ...values, keys },
      (table) => accounts?.set(table).forEach((change) => audit?.keyChanged(change)),
      runtime,
    )
  if (keys !== undefined && adminPort === undefined)
    runtime.log.warn(
      '/metrics and /status are unavailable: with --keys they are served only on --admin-port, which is not set',
    )
  const pages = (keys ?? adminPort) === undefined ? 'all' : 'public'
  const guard = new Guard(
    { costs, trustedProxies, pages },
    { ...runtime, accounts, audit, metrics: gateway.metrics },
  )
  return { guard, accounts }
}

async function openAuditLog(
  { auditPath, audit: level, auditBytesMax, costs }: Omit<Values, 'costs'> & { readonly costs: Costs },
  { metrics }: Gateway,
  { clock, log, scope }: Runtime,
): Promise<Audit | undefined> {
  if (auditPath === undefined) return undefined
  const problemLog = createProblemLog(log, {
    message: 'cannot write to the audit log; dropping lines',
    resolved: 'audit log writes resumed',
  })
  const file = await openLineFile(auditPath, {
    bytesMax: auditBytesMax,
    queuedBytesMax: accessLimits.auditQueueBytesMax.value,
    onWritten: problemLog.resolved,
    onLost(lines, cause) {
      metrics.auditLinesDropped.add(lines)
      problemLog.report({ error: messageOf(cause) })
    },
  })
  scope.defer(file.flushed)
  return createAudit({ level, costs }, { clock, append: file.append })
}

/**
 * Loads the HTTPS certificate and calls `onLoad` after each load or reload. Returns the initial certificate,
 * or undefined without HTTPS.
 */
function watchCertificate(
  { httpsCertPath, httpsKeyPath }: Values,
  onLoad: (certificate: ServerCertificate) => void,
  runtime: Runtime,
): ServerCertificate | undefined {
  const paths = [httpsCertPath, httpsKeyPath].filter((path) => path !== undefined)
  let certificate: ServerCertificate | undefined
  const load = (): void => onLoad((certificate = loadCertificate('https', httpsCertPath, httpsKeyPath)))
  if (paths.length > 0) watchFiles(paths, load, runtime)
  return certificate
}
