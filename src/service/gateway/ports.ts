/** Opens a gateway's HTTP listeners: the public port, with access control, and the optional admin port. */
import { hostname } from 'node:os'
import type { ControlSettings } from '#service/control/open.ts'
import type { Runtime } from '#service/runtime/runtime.ts'
import { withSockets } from '#ethereum/rpc/subscriptions/socket/sockets.ts'
import { createWebSocketServer } from '#base/io/node/web-socket/server.ts'
import { type HttpListener, type ServerCertificate } from '#base/io/net/http.ts'
import { withoutCallers } from '#cluster/status/reports/member-report.ts'
import { createAudit } from '#gateway/auth/audit.ts'
import { parseCosts } from '#gateway/rate-limit/costs.ts'
import { GroupLimits } from '#gateway/rate-limit/group-limits.ts'
import { Guard } from '#gateway/auth/guard.ts'
import type { Gateway } from '#gateway/gateway.ts'
import { parseCorsOrigins, socketOriginsOf } from '#ethereum/rpc/server/cors.ts'
import { json } from '#ethereum/rpc/server/http.ts'
import type { Access } from './access.ts'
import type { GatewayValues } from '#service/options/roles/gateway.ts'
import { shortenId } from '#gateway/group/short-id.ts'

/** Matches the path of the page with facts about the chain, and captures its optional block hash. */
const CHAIN_PAGE = /^\/status\/chain(?:\?block=(0x[\da-f]{64}))?$/
/** The length to which a gateway's id is shortened in its reports of usage to the gateway group. */
const ID_CHARACTERS_MAX = 45

interface PortsDeps extends Pick<Runtime, 'clock' | 'random' | 'listen'> {
  readonly access: Access
  /** Returns the reports of all members as JSON, for `/status/cluster`. */
  readonly collectReports: () => Promise<string>
}

/** Starts a worker's listeners for the public port, and for the admin port if one is set. */
export async function openPorts(
  values: GatewayValues,
  gateway: Gateway,
  runtime: PortsDeps,
): Promise<readonly HttpListener[]> {
  const { bodyBytesMax, messageBytesMax, adminHost, adminPort } = values
  const access = runtime.access
  const guard = createGuard(values, { access, gateway }, runtime)
  const { budget } = gateway.sockets
  const sockets = createWebSocketServer({ messageBytesMax, budget })
  const rpc = withSockets(gateway.handle, gateway.sockets, sockets, (...opened) => guard.socket(...opened))

  /** Returns the JSON-RPC handler, extended with `/status/cluster` and `/status/chain`. */
  const withStatusPages =
    (collectReports: PortsDeps['collectReports']): typeof rpc =>
    (request) => {
      if (request.method !== 'GET') return rpc(request)
      if (request.target === '/status/cluster') return collectReports().then((reports) => json(200, reports))

      const chainPage = CHAIN_PAGE.exec(request.target)
      if (chainPage === null) return rpc(request)
      return gateway
        .describeChain(chainPage[1], request.signal)
        .then((facts) => json(200, JSON.stringify(facts)))
    }

  // Omit from the reports on the public port which calls, contracts and API keys callers use.
  const handlePublic = withStatusPages(() => runtime.collectReports().then(withoutCallers))
  const common = { bodyBytesMax, budget, gate: gateway.gate, onBroken: gateway.onBroken }

  // Open the public port. It picks up a renewed certificate while it runs.
  let listener: HttpListener | undefined
  let certificate: ServerCertificate | undefined
  access.watchCertificate((loaded) => {
    certificate = loaded
    listener?.renew?.(loaded)
  })
  const listenOptions = { kind: 'gateway', host: values.host, port: values.port, certificate } as const
  listener = await runtime.listen(
    { ...common, ...listenOptions, gate: guard.gate(gateway.gate), origins: guard.origins },
    guard.handler(handlePublic),
  )
  if (adminPort === undefined) return [listener]

  // Open the admin port. It checks no API keys or rate limits, serves each key's usage at `/keys`, and adds
  // the calls that have differed to `/status`.
  const handle = withStatusPages(runtime.collectReports)
  const adminPages = new Map<string, () => Promise<unknown>>([
    ['/keys', () => access.usage()],
    ['/status', gateway.freshStatus],
  ])
  const handleAdmin: typeof rpc = (request) => {
    const page = request.method === 'GET' ? adminPages.get(request.target) : undefined
    return page?.().then((content) => json(200, JSON.stringify(content))) ?? handle(request)
  }
  const admin = await runtime.listen(
    { ...common, kind: 'gateway-admin', host: adminHost, port: adminPort },
    handleAdmin,
  )
  return [listener, admin]
}

/** Creates the guard of the public port, which enforces API keys, origins and rate limits. */
function createGuard(
  values: GatewayValues,
  { access, gateway }: { readonly access: Access; readonly gateway: Gateway },
  { clock, random }: PortsDeps,
): Guard {
  const { keys, adminPort, trustedProxies, rpcPrefix, audit: level } = values
  const { accounts, sharedLimits, appendAudit: append } = access
  const costs = parseCosts(values.costs, values.forwardMethods)
  const audit = append && createAudit({ level, costs }, { clock, append })

  // Share the limits of API keys with the other gateways of the group, if there is one.
  const isShared = accounts !== undefined && (values as Partial<ControlSettings>).control !== undefined
  const groupLimits = isShared ? new GroupLimits(shortenId(values.id, ID_CHARACTERS_MAX), clock) : undefined
  if (groupLimits !== undefined) gateway.shareLimits(groupLimits)

  // With API keys or an admin port, the public port does not serve `/metrics` and `/status`.
  const pages = keys === undefined && adminPort === undefined ? 'all' : 'public'
  const socketOrigins = socketOriginsOf(values.corsOrigins, hostname())
  return new Guard(
    { costs, trustedProxies, pages, rpcPrefix, origins: parseCorsOrigins(values), socketOrigins },
    { clock, random, metrics: gateway.metrics, accounts, sharedLimits, groupLimits, audit },
  )
}
