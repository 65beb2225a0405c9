/**
 * The saturation of a role: the utilization of its busiest pool of threads, from 0 to 1. Unlike the CPU time of the
 * process, it reaches 1 when a single pool is the bottleneck, and when the threads wait for a core, a disk or a peer.
 *
 * The main thread is a pool of one. The applier and state sync are left out, because they are busy whenever a replica
 * catches up, and a further replica would not relieve them.
 */
import type { Gauge, Meter } from '#base/io/meter.ts'
import { waitForTick } from '#base/io/ticks.ts'
import type { ProcessMeter, ThreadKind } from '#base/telemetry/node/process-meter.ts'
import type { Runtime } from '#service/runtime/runtime.ts'

const MEASURE_EVERY_MS = 1_000

/** The most threads that each pool can have. A thread that has not been started counts as idle. */
type PoolSizes = Readonly<Partial<Record<ThreadKind, number>>>

const GAUGES = {
  master: (meter) =>
    meter.gauge(
      'drover_master_saturation_ratio',
      'Saturation: the busy share of the last 10 s, for the main thread, the executor or the block threads, whichever is highest.',
    ),
  replica: (meter) =>
    meter.gauge(
      'drover_replica_saturation_ratio',
      'Saturation: the busy share of the last 10 s, for the RPC threads, the compute threads or the main thread, whichever is highest.',
    ),
  gateway: (meter) =>
    meter.gauge(
      'drover_gateway_saturation_ratio',
      'Saturation: the busy share of the last 10 s, for the main thread or the RPC threads, whichever is higher.',
    ),
} satisfies Record<string, (meter: Meter) => Gauge>

/** Keeps the role's saturation gauge current until the scope closes. */
export function exportSaturation(
  role: keyof typeof GAUGES,
  pools: PoolSizes,
  { clock, meter, scope }: Pick<Runtime, 'clock' | 'meter' | 'scope'>,
): void {
  const gauge = GAUGES[role](meter)
  scope.spawn('measure saturation', async (signal) => {
    for (;;) {
      gauge.set(saturationOf(pools, meter))
      await waitForTick(clock, MEASURE_EVERY_MS, signal)
    }
  })
}

function saturationOf(pools: PoolSizes, meter: ProcessMeter): number {
  const ratios = Object.entries(pools).map(([kind, size]) =>
    size === 0 ? 0 : meter.busyThreads(kind as ThreadKind) / size,
  )
  // Cap the result at 1, because a pool exceeds its size while a thread is being replaced.
  return Math.min(1, Math.max(meter.busyThreads('main'), ...ratios))
}
