/** `drover dashboard`: serves the web dashboard of a cluster. */
import { defineCommand } from '#cli/command.ts'
import { connectDevControl } from '#service/dashboard/dashboard-channel.ts'
import { createRuntime } from '#runtime/runtime.ts'
import { runService } from '#runtime/service.ts'
import { serveReports } from '#service/reports.ts'
import { preparePort } from '#runtime/port.ts'
import { listenOptions } from '#net/options.ts'
import { prepareJoin } from '#service/gossip/join.ts'
import { urlOf } from '#lib/url-format.ts'
import { httpLimits } from '#io/node/http/limits.ts'
import { startDashboard } from '#dashboard/dashboard.ts'
import { dashboardLimits } from '#dashboard/limits.ts'
import { dashboardOptions } from '#dashboard/options.ts'
import { gossipLimits } from '#gossip/limits.ts'
import { gossipOptions } from '#gossip/options.ts'
import { loadAccess, accessOptions } from '#options/roles/dashboard.ts'
import { clusterDeps, expectedMembers } from '#service/dashboard/cluster.ts'
import { readWebFiles } from '#service/dashboard/web-files.ts'
import { logOptions } from '#runtime/logging.ts'
import { secretOptions } from '#runtime/secret.ts'
import { tlsOptions } from '#runtime/tls.ts'

/** Largest request body that the dashboard accepts. */
const REQUEST_BYTES_MAX = 1_024

export const dashboardCommand = defineCommand({
  name: 'dashboard',
  description:
    "Shows the cluster's health, load and resource use, and follows each block from the node to the gateways. Access from other machines requires TLS and a token.",
  examples: [
    'drover dashboard --gateway http://127.0.0.1:8545',
    'drover dashboard --host 0.0.0.0 --dashboard-token-file token \\\n    --https-cert cert.pem --https-key key.pem',
  ],
  featured: [
    'host',
    'port',
    'gateway',
    'join',
    'https-cert',
    'https-key',
    'dashboard-token-file',
    'secret-file',
  ],
  options: {
    ...dashboardOptions,
    ...accessOptions,
    ...listenOptions('a free port on 127.0.0.1'),
    ...gossipOptions,
    ...secretOptions,
    ...tlsOptions,
    ...logOptions,
  },
  limits: { ...httpLimits, ...dashboardLimits, ...gossipLimits },
  async run({ values: given, cluster: context }) {
    const values = { ...given, listen: given.listen ?? '127.0.0.1:0' }
    const { token, certificate } = loadAccess(values)
    const runtime = createRuntime('dashboard', values)
    const settings = { seeds: values.join, expected: expectedMembers(context) }
    const join = prepareJoin(values, runtime)
    const openPort = preparePort({ kind: 'gossip', name: 'the dashboard', services: [] }, values, runtime)
    const dev =
      process.send === undefined
        ? () => undefined
        : connectDevControl(supervisorChannel(process.send.bind(process)))
    await runService(runtime, async () => {
      const internal = await openPort()
      await serveReports(internal, { name: 'dashboard', role: 'dashboard', cluster: context }, runtime)
      await join(internal, { name: 'dashboard', role: 'dashboard' })
      const deps = {
        ...clusterDeps(values.gatewayUrl, runtime),
        files: readWebFiles(values.gatewayUrl),
        dev,
        token,
      }
      const handler = startDashboard(settings, deps, runtime.scope)
      const { host, port } = await runtime.listen(
        {
          kind: 'dashboard',
          host: values.host,
          port: values.port,
          certificate,
          origins: 'same-origin',
          bodyBytesMax: REQUEST_BYTES_MAX,
        },
        handler,
      )
      const url = urlOf({ host, port }, certificate === undefined ? 'http' : 'https')
      runtime.log.info('dashboard server started', { url })
      return { url }
    })
  },
})

/** Wraps the IPC channel to the parent process, which is `drover dev` in a dev cluster. */
function supervisorChannel(send: (message: object) => boolean) {
  return {
    send: (message: object) => void send(message),
    onMessage: (handler: (message: object) => void) => void process.on('message', handler),
  }
}
