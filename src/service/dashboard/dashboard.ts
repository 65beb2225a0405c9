/** Wires up the dashboard's process, which joins the cluster and serves its status over HTTP. */
import { createProcessMailbox } from '#base/io/node/process/mailbox.ts'
import { connectDevControl } from './dashboard-channel.ts'
import { createRuntime } from '#service/runtime/runtime.ts'
import { runService } from '#service/runtime/lifecycle/service.ts'
import { serveReports } from '#service/reports.ts'
import { preparePort } from '#service/runtime/ports/port.ts'
import { prepareJoin } from '#service/gossip/join.ts'
import { urlOf } from '#base/lib/url-format.ts'
import { startDashboard } from '#cluster/status/dashboard.ts'
import { loadAccess, dashboardCommandOptions } from '#service/options/roles/dashboard.ts'
import { clusterDeps, expectedMembers } from './cluster.ts'
import { readWebFiles } from './web-files.ts'
import type { Invocation } from '#service/cluster-file/machine.ts'

/** Largest request body that the dashboard accepts. */
const REQUEST_BYTES_MAX = 1_024

/** Runs the dashboard until the process is stopped. */
export async function runDashboard({
  values: given,
  cluster: context,
}: Invocation<typeof dashboardCommandOptions>): Promise<void> {
  const values = { ...given, listen: given.listen ?? '127.0.0.1:0' }
  const { token, certificate } = loadAccess(values)

  const runtime = createRuntime('dashboard', values)
  const settings = { seeds: values.join, expected: expectedMembers(context) }
  const join = prepareJoin(values, runtime)
  const openPort = preparePort({ kind: 'gossip', name: 'the dashboard', services: [] }, values, runtime)

  // Only a dashboard that `drover dev` has started has an IPC channel, and with it the controls that inject
  // faults.
  const dev = process.send === undefined ? () => undefined : connectDevControl(createProcessMailbox(process))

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
}
