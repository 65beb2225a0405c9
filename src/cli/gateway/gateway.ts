/** `drover gateway`: runs a gateway, the JSON-RPC load balancer in front of the replicas. */
import { createRuntime } from '#cli/shared/runtime.ts'
import { runService } from '#cli/shared/service.ts'
import { logOptions } from '#cli/shared/logging.ts'
import { openDirectory } from '#cli/shared/members.ts'
import { followDirectory, publishTrends } from '#cli/gossip/gateway.ts'
import { prepareJoin } from '#cli/gossip/join.ts'
import { secretOptions } from '#cli/shared/secret.ts'
import { tlsOptions } from '#cli/shared/tls.ts'
import { traceOptions, tracerFor } from '#cli/shared/traces.ts'
import { httpLimits } from '#io/node/http/limits.ts'
import {
  reduceGcFrequency,
  createHeapMemory,
  createProcessMemory,
  joinMemories,
} from '#io/node/memory/memory.ts'
import { lowerPriority, POOL } from '#io/node/thread/priority.ts'
import { webSocketLimits } from '#io/node/web-socket/limits.ts'
import { memoryLimits, startMemoryGuard } from '#io/memory-guard.ts'
import { openScope } from '#lib/scope.ts'
import { traceLimits } from '#telemetry/tracing/tracer.ts'
import { type Gateway, startGateway } from '#gateway/gateway.ts'
import { gatewayGroupOptions } from '#gateway/group/options.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import { gatewayOptions } from '#gateway/options.ts'
import { accessLimits } from '#gateway/auth/limits.ts'
import { routeOptions } from '#gateway/forward/options.ts'
import { checkForwardLists } from '#gateway/forward/policy.ts'
import { routingLimits } from '#gateway/routing/limits.ts'
import { unlistedReplicas } from '#gossip/membership/discovery.ts'
import { gossipLimits } from '#gossip/limits.ts'
import { gossipOptions } from '#gossip/options.ts'
import { rpcLimits } from '#rpc/limits.ts'
import { Fault } from '#lib/fault.ts'
import { generateId } from '#cli/shared/member-id.ts'
import { type MaxLag, MAX_LAG_FORMS, parseMaxLag } from '#gateway/group/freshness.ts'
import { drainGateway } from './drain.ts'
import { edgeOptions } from './options.ts'
import { openExternalEndpoints } from './external-endpoints.ts'
import { openPorts } from './ports.ts'
import { defineCommand } from '#cli/shared/command.ts'
import { openGroupConfig } from '#cli/control/gateway-group.ts'

/**
 * Nice value of the thread pool, so that compressing large responses does not take CPU time from cheap reads.
 */
const COMPRESSION_NICE = 10

export const gatewayCommand = defineCommand({
  name: 'gateway',
  description:
    'Balances requests over the replicas that have the served head, and forwards to masters what only an execution client can serve. Gateways with the same control store share one head (docs/gateways.md). The limits on gas, batches and log ranges are options of the replicas, and gateways adopt them.',
  examples: [
    'drover gateway --join 127.0.0.1:8600',
    'drover gateway --replicas 127.0.0.1:8556 --masters 127.0.0.1:8641',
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
    'https-cert',
    'upstreams',
    'keys',
    'admin-port',
    'max-lag',
    'control',
    'group',
  ],
  options: {
    ...gatewayOptions,
    ...routeOptions,
    ...edgeOptions,
    ...traceOptions,
    ...secretOptions,
    ...tlsOptions,
    ...logOptions,
    ...gossipOptions,
    ...gatewayGroupOptions,
  },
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
  },
  async run({ values: given }) {
    const values = { ...given, id: given.id ?? generateId(), maxLag: readMaxLag(given.maxLagText) }
    checkForwardLists(values)
    const runtime = createRuntime(values.id, values)
    const { log, clock, meter, scope } = runtime
    const join = prepareJoin(values, runtime)
    const outside = openExternalEndpoints(values, scope)
    let started: Gateway | undefined
    let drain: ((reason: string) => Promise<void>) | undefined
    let reloadMembers: (() => void) | undefined
    const onHangup = values.membersPath === undefined ? undefined : () => reloadMembers?.()
    const start = async (): Promise<Readonly<Record<string, unknown>>> => {
      const member = await join?.({ name: values.id, role: 'gateway' }, () => {
        const status = started?.status()
        return { head: status?.head?.number, load: status?.requestsPerSecond }
      })
      const discovered = member && followDirectory(member, () => started?.status())
      const opened = openDirectory(values, { clock, log, found: discovered }, scope)
      reloadMembers = opened.reload
      const memory = joinMemories(
        createHeapMemory(),
        createProcessMemory({ maxBytes: values.memoryMaxBytes }),
      )
      reduceGcFrequency(memory)
      await lowerPriority(POOL, COMPRESSION_NICE)
      const tracer = await tracerFor(values, 'drover-gateway', runtime)
      const sharing = await openGroupConfig(values, runtime)
      // The gateway closes after the listener, so that it can finish the requests in flight.
      const gatewayScope = openScope('gateway')
      scope.spawn('run the gateway', () => gatewayScope.failed)
      scope.defer(() => gatewayScope.close())
      const gateway = startGateway(
        { ...values, secret: runtime.secret },
        {
          sharing,
          transport: runtime.transport,
          directory: opened.directory,
          unlisted: member && (() => unlistedReplicas(member.membership)),
          clock,
          outside,
          random: runtime.random,
          log,
          meter,
          memory: startMemoryGuard({ memory, clock, log, meter }, scope),
          tracer,
        },
        gatewayScope,
      )
      started = gateway
      if (member !== undefined) publishTrends(member, gateway, runtime)
      const { urls, listeners } = await openPorts(values, gateway, runtime)
      drain = (reason) => drainGateway(reason, values, { gateway, listeners, clock, log })
      log.info('JSON-RPC server started', urls)
      return urls
    }
    await runService(runtime, start, {
      onHangup,
      drain: async (reason) => drain?.(reason),
    })
  },
})

/** @throws Fault options/invalid */
function readMaxLag(text: string | undefined): MaxLag | undefined {
  const maxLag = text === undefined ? undefined : parseMaxLag(text)
  if (text === undefined || maxLag !== undefined) return maxLag
  throw new Fault('options/invalid', `--max-lag must be ${MAX_LAG_FORMS}, not "${text}"`)
}
