/** `drover gateway`: runs a gateway, the JSON-RPC load balancer in front of the replicas. */
import { createRuntime, type Runtime } from '#cli/shared/runtime.ts'
import { runService } from '#cli/shared/service.ts'
import { openDirectory } from '#cli/shared/members.ts'
import { followDirectory, publishTrends } from '#cli/gossip/gateway.ts'
import { prepareJoin } from '#cli/gossip/join.ts'
import { httpLimits } from '#io/node/http/limits.ts'
import { webSocketLimits } from '#io/node/web-socket/limits.ts'
import { memoryLimits } from '#io/memory-guard.ts'
import { traceLimits } from '#telemetry/tracing/tracer.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import { accessLimits } from '#gateway/auth/limits.ts'
import { checkForwardLists } from '#gateway/forward/policy.ts'
import { routingLimits } from '#gateway/routing/limits.ts'
import { unlistedReplicas } from '#gossip/membership/discovery.ts'
import { gossipLimits } from '#gossip/limits.ts'
import { rpcLimits } from '#rpc/limits.ts'
import { Fault } from '#lib/fault.ts'
import { generateId } from '#cli/shared/member-id.ts'
import { type MaxLag, MAX_LAG_FORMS, parseMaxLag } from '#gateway/group/freshness.ts'
import { drainGateway } from './drain.ts'
import { commandOptions, type GatewayValues } from './options.ts'
import { openPorts } from './ports.ts'
import { processLimits } from './processes/limits.ts'
import { startPrimary } from './processes/primary.ts'
import { checkProcesses } from './processes/worker-options.ts'
import { type MemberSources, type Serving, startGatewayIn } from './serving.ts'
import { defineCommand } from '#cli/shared/command.ts'
import { openGroupConfig } from '#cli/control/gateway-group.ts'

export const gatewayCommand = defineCommand({
  name: 'gateway',
  description:
    'Balances requests over the replicas that have the served head, and forwards to masters what only an execution client can serve. Gateways with the same control store share one head (docs/gateways.md). The limits on gas, batches and log ranges are options of the replicas, and gateways adopt them.',
  examples: [
    'drover gateway --join 127.0.0.1:8600',
    'drover gateway --replicas 127.0.0.1:8556 --masters 127.0.0.1:8641',
    'drover gateway --join 127.0.0.1:8600 --processes 4',
    'drover gateway --join 127.0.0.1:8600 --control 127.0.0.1:8670',
    "drover gateway --join 127.0.0.1:8600 \\\n    --forward-methods jsTracers --deny-methods 'txpool_*'",
  ],
  featured: [
    'id',
    'join',
    'replicas',
    'masters',
    'secret-file',
    'host',
    'port',
    'processes',
    'https-cert',
    'upstreams',
    'keys',
    'admin-port',
    'max-lag',
    'control',
  ],
  options: commandOptions,
  limits: {
    ...httpLimits,
    ...webSocketLimits,
    ...rpcLimits,
    ...gatewayLimits,
    ...memoryLimits,
    ...traceLimits,
    ...gossipLimits,
    ...routingLimits,
    ...accessLimits,
    ...processLimits,
  },
  async run({ values: given }) {
    const values = { ...given, id: given.id ?? generateId(), maxLag: readMaxLag(given.maxLagText) }
    checkForwardLists(values)
    checkProcesses(values)
    const runtime = createRuntime(values.id, values)
    const { log, clock, scope } = runtime
    const join = prepareJoin(values, runtime)
    let started: Serving | undefined
    let reloadMembers: (() => void) | undefined
    const onHangup = values.membersPath === undefined ? undefined : () => reloadMembers?.()
    const start = async (): Promise<Readonly<Record<string, unknown>>> => {
      const member = await join?.({ name: values.id, role: 'gateway' }, () => {
        const status = started?.status()
        return { head: status?.head?.number, load: status?.requestsPerSecond }
      })
      const discovered = member && followDirectory(member, () => started?.status())
      const { directory, reload } = openDirectory(values, { clock, log, found: discovered }, scope)
      reloadMembers = reload
      const members = { directory, unlisted: member && (() => unlistedReplicas(member.membership)) }
      const serve = values.processes === 1 ? serveAlone : startPrimary
      const serving = (started = await serve(values, members, runtime))
      if (member !== undefined) publishTrends(member, () => serving.takeUsageSamples(), runtime)
      log.info('JSON-RPC server started', serving.urls)
      return serving.urls
    }
    await runService(runtime, start, {
      onHangup,
      drain: async (reason) => started && drainGateway(reason, values, { serving: started, clock, log }),
    })
  },
})

async function serveAlone(values: GatewayValues, members: MemberSources, runtime: Runtime): Promise<Serving> {
  const sharing = await openGroupConfig(values, runtime)
  const gateway = await startGatewayIn(runtime, values, { ...members, sharing })
  return { ...gateway, ...(await openPorts(values, gateway, runtime)) }
}

/** @throws Fault options/invalid */
function readMaxLag(text: string | undefined): MaxLag | undefined {
  const maxLag = text === undefined ? undefined : parseMaxLag(text)
  if (text === undefined || maxLag !== undefined) return maxLag
  throw new Fault('options/invalid', `--max-lag must be ${MAX_LAG_FORMS}, not "${text}"`)
}
