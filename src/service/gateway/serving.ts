/**
 * Starts the part of a gateway that serves requests, in the gateway's only process or, with `--processes`, in
 * one of its worker processes.
 */
import type { ProcessPort } from '#service/runtime/ports/port.ts'
import type { Runtime } from '#service/runtime/runtime.ts'
import { tracerFor } from '#service/runtime/telemetry/traces.ts'
import type { GatewayDeps, GatewayMainDeps } from '#gateway/deps.ts'
import { type Gateway, startGateway } from '#gateway/gateway.ts'
import type { UsageCounts } from '#gateway/routing/usage-sampler.ts'
import type { GatewayStatus } from '#gateway/status/status.ts'
import { createMemoryBudget } from '#base/io/memory-budget.ts'
import { startMemoryGuard } from '#base/io/memory-guard.ts'
import type { HttpListener } from '#base/io/net/http.ts'
import {
  createHeapMemory,
  createProcessMemory,
  joinMemories,
  reduceGcFrequency,
} from '#base/io/node/memory/memory.ts'
import { lowerPriority, POOL } from '#base/io/node/thread/priority.ts'
import { openScope } from '#base/lib/scope.ts'
import { openExternalEndpoints } from './external-endpoints.ts'
import type { GatewayValues } from '#service/options/roles/gateway.ts'
import { methodListOptions } from '#gateway/forward/options.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import { shareOf } from '#gateway/routing/shared-slots.ts'
import { checksum } from '#base/io/node/checksum/crc32c.ts'

/**
 * Nice value of the thread pool, so that compressing large responses does not take CPU time from cheap reads.
 */
const COMPRESSION_NICE = 10

/**
 * The directory, which lists the current addresses of the replicas and masters, and whether gossip fills it.
 */
export type MemberSources = Required<Pick<GatewayDeps, 'directory' | 'usesGossip'>>

/** How a gateway's main process is connected to the cluster. */
export interface ClusterAccess {
  readonly members: MemberSources
  readonly port: ProcessPort
  /** Returns the reports of all members as JSON, for `/status/cluster`. */
  readonly collectReports: () => Promise<string>
}

/** A gateway whose ports are open, whatever its number of processes. */
export interface Serving extends Pick<Gateway, 'failReadiness' | 'answerWaiting' | 'nodeConsumers'> {
  readonly urls: Readonly<Record<string, string>>
  readonly listeners: readonly Pick<HttpListener, 'close'>[]
  status(): GatewayStatus | undefined
  takeUsageSamples(): UsageCounts | Promise<UsageCounts>
}

/**
 * Starts a gateway that stops with the runtime. It opens no port.
 *
 * @param deps.meter replaces the runtime's meter in a worker process, where `/metrics` must cover all
 * processes
 */
export async function startGatewayIn(
  runtime: Runtime,
  values: GatewayValues,
  deps: MemberSources &
    Pick<GatewayMainDeps, 'sharing' | 'durableHead'> &
    Pick<GatewayDeps, 'worker'> &
    Partial<Pick<GatewayDeps, 'meter'>>,
): Promise<ReturnType<typeof startGateway>> {
  const { log, clock, meter, random, transport, peers, secret, scope } = runtime
  const outside = openExternalEndpoints(values, scope)

  const memory = joinMemories(createHeapMemory(), createProcessMemory({ maxBytes: values.memoryMaxBytes }))
  reduceGcFrequency(memory)
  await lowerPriority(POOL, COMPRESSION_NICE)
  const tracer = await tracerFor(values, 'drover-gateway', runtime)

  // Register the gateway's scope before the listeners exist, so that it closes after them and can finish the requests
  // in flight.
  const gatewayScope = openScope('gateway')
  scope.spawn('run the gateway', () => gatewayScope.failed)
  scope.defer(() => gatewayScope.close())

  const guard = startMemoryGuard({ memory, clock, log, meter }, scope)
  // The workers share every limit but `--max-memory`, of which each has been given its part.
  const budget = createMemoryBudget(memory.read(), guard, (source) =>
    source === 'option' ? 1 : values.processes,
  )

  // With a cluster file, options that list methods, such as `--prefer-node`, follow the file's changes
  // without a restart.
  let methodLists: GatewayDeps['methodLists'] = () => values
  if (values.listSource) {
    const { followOptions } = await import('#service/live-options.ts')
    const lists = { role: 'gateway', table: methodListOptions, given: values } as const
    methodLists = await followOptions(lists, values.listSource, runtime)
  }

  const requestsQueuedMax = shareOf(gatewayLimits.requestsQueuedMax.value, values.processes)
  return startGateway(
    { ...values, secret, requestsQueuedMax },
    {
      transport,
      peers,
      clock,
      random,
      log,
      meter: deps.meter ?? meter,
      outside,
      memory: guard,
      budget,
      tracer,
      checksum,
      methodLists,
      directory: deps.directory,
      usesGossip: deps.usesGossip,
      sharing: deps.sharing,
      durableHead: deps.durableHead,
      worker: deps.worker,
    },
    gatewayScope,
  )
}
