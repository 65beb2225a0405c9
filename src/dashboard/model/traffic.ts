/** What users ask, and what answering takes: from the `/metrics` of gateway, replicas and masters. */
import type { Cost, MethodLoad, Traffic } from '#dashboard/contract.ts'
import { bucketsOf, quantileMs, type Readings } from './readings.ts'

const METHODS_MAX = 8

export type Load = Omit<Traffic, 'perSecond' | 'failed'>

/** @param gateway undefined if its metrics were never read */
export function loadOf(gateway: Readings | undefined, replicas: readonly Readings[]): Load {
  const edge = bucketsOf(gateway?.growth('drover_gateway_request_duration_seconds_bucket') ?? [])
  return {
    methods: joined([
      ...methodsOfReplicas(replicas),
      ...(gateway === undefined ? [] : methodsOfGateway(gateway)),
    ])
      .filter(({ perSecond }) => perSecond > 0)
      .sort((a, b) => b.perSecond - a.perSecond)
      .slice(0, METHODS_MAX),
    p50Ms: quantileMs(edge, 0.5),
    p99Ms: quantileMs(edge, 0.99),
  }
}

/** Some users ask replicas themselves, so both may have answered a method. */
function joined(loads: readonly MethodLoad[]): readonly MethodLoad[] {
  return [...Map.groupBy(loads, ({ method }) => method).values()].map((same) => ({
    ...(same[0] as MethodLoad),
    perSecond: same.reduce((sum, { perSecond }) => sum + perSecond, 0),
  }))
}

function methodsOfReplicas(replicas: readonly Readings[]): readonly MethodLoad[] {
  const calls = new Map<string, number>()
  const times = new Map<string, (readonly [string, number])[]>()
  for (const readings of replicas) {
    const seconds = Math.max(1, readings.seconds())
    for (const [labels, grew] of readings.growth('drover_replica_calls_total')) {
      const method = methodIn(labels)
      calls.set(method, (calls.get(method) ?? 0) + grew / seconds)
    }
    for (const series of readings.growth('drover_replica_call_duration_seconds_bucket')) {
      const method = methodIn(series[0])
      times.set(method, [...(times.get(method) ?? []), series])
    }
  }
  return [...calls].map(([method, perSecond]) => {
    const buckets = bucketsOf(times.get(method) ?? [])
    return { method, perSecond, p50Ms: quantileMs(buckets, 0.5), p99Ms: quantileMs(buckets, 0.99) }
  })
}

/** Transactions, and calls that need no replica. Their times are in those of the whole gateway only. */
function methodsOfGateway(gateway: Readings): readonly MethodLoad[] {
  const untimed = { p50Ms: null, p99Ms: null }
  const seconds = Math.max(1, gateway.seconds())
  const own = [...gateway.growth('drover_gateway_local_calls_total')].map(([labels, grew]) => ({
    ...{ method: methodIn(labels), perSecond: grew / seconds, ...untimed },
  }))
  const sent = (gateway.grown('drover_gateway_transactions_total') ?? 0) / seconds
  return [...own, { method: 'eth_sendRawTransaction', perSecond: sent, ...untimed }]
}

function methodIn(labels: string): string {
  return /method="([^"]+)"/.exec(labels)?.[1] ?? 'other'
}

export function costOf(readings: Readings): Cost | null {
  const memoryBytes = readings.value('drover_memory_anonymous_bytes')
  const cpuSeconds = readings.grown('process_cpu_seconds_total')
  if (memoryBytes === null) return null
  return {
    cores: cpuSeconds === null ? null : cpuSeconds / Math.max(1, readings.seconds()),
    memoryBytes,
    diskBytes: readings.value('drover_datadir_size_bytes'),
  }
}
