/** Starts the part of a gateway that serves requests, in the gateway's only process or in one of its workers. */
import type { ProcessPort } from '#service/runtime/ports/port.ts'
import type { Runtime } from '#service/runtime/runtime.ts'
import { tracerFor } from '#service/runtime/telemetry/traces.ts'
import type { GatewayDeps } from '#gateway/deps.ts'
import { type Gateway, startGateway } from '#gateway/gateway.ts'
import type { UsageCounts } from '#gateway/routing/usage-sampler.ts'
import type { GatewayStatus } from '#gateway/status/status.ts'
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

/** Starts a gateway that stops with the runtime. It opens no port. */
export async function startGatewayIn(
  runtime: Runtime,
  values: GatewayValues,
  deps: MemberSources &
    Pick<GatewayDeps, 'sharing' | 'worker' | 'durableHead'> &
    Partial<Pick<GatewayDeps, 'meter'>>,
): Promise<Gateway> {
  const { log, clock, meter, random, transport, peers, secret, scope } = runtime
  const outside = openExternalEndpoints(values, scope)
  const memory = joinMemories(createHeapMemory(), createProcessMemory({ maxBytes: values.memoryMaxBytes }))
  reduceGcFrequency(memory)
  await lowerPriority(POOL, COMPRESSION_NICE)
  const tracer = await tracerFor(values, 'drover-gateway', runtime)
  // The gateway closes after the listener, so that it can finish the requests in flight.
  const gatewayScope = openScope('gateway')
  scope.spawn('run the gateway', () => gatewayScope.failed)
  scope.defer(() => gatewayScope.close())
  const guard = startMemoryGuard({ memory, clock, log, meter }, scope)
  const lists = { role: 'gateway', table: methodListOptions, given: values } as const
  const methodLists = values.listSource
    ? await (await import('#service/live-options.ts')).followOptions(lists, values.listSource, runtime)
    : () => values
  const requestsQueuedMax = shareOf(gatewayLimits.requestsQueuedMax.value, values.processes)
  const io = { transport, peers, clock, random, log, meter, outside, memory: guard, tracer, checksum }
  return startGateway({ ...values, secret, requestsQueuedMax }, { ...io, methodLists, ...deps }, gatewayScope)
}
