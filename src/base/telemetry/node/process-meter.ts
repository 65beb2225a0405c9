/**
 * The meters of a running process, which record its Prometheus metrics. The main thread has a `ProcessMeter`,
 * and each worker thread has a meter that is connected to it by a message port. The main thread requests a
 * *snapshot*, a copy of the metric values, from each thread every second and for every scrape. A thread posts
 * only the metrics that have changed. Any thread can serve `/metrics`: it forwards the scrape to the main
 * thread.
 */
import { getHeapStatistics } from 'node:v8'
import { isMainThread, MessageChannel, type MessagePort } from 'node:worker_threads'
import { shareFreshRead } from '#base/lib/fresh-read.ts'
import { messageOf } from '#base/lib/fault.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { Clock } from '#base/io/clock.ts'
import { waitForTick } from '#base/io/ticks.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Collect, CollectingMeter, Meter, ScrapableMeter } from '#base/io/meter.ts'
import {
  createMeterRegistry,
  type MetricsSnapshot,
  sampleLine,
} from '#base/telemetry/metrics/meter-registry.ts'
import { type CollectedThread, ThreadCollector } from '#base/telemetry/metrics/thread-collector.ts'
import { Utilization } from '#base/telemetry/metrics/utilization.ts'
import { Channel } from '#base/io/channel.ts'
import { createMailbox } from '#base/io/node/thread/mailbox.ts'
import { loadPrometheusRenderer, type PrometheusRenderer } from './prometheus.ts'

/**
 * How often the threads are polled. It bounds the data that a killed thread loses, and how stale a busy
 * thread's values are.
 */
const SNAPSHOT_INTERVAL_MS = 1_000

export interface ProcessMeter extends ScrapableMeter, CollectingMeter {
  /** Renders the metrics of all threads in the Prometheus text format. */
  render(): Promise<string>
  /** Returns a port to transfer to a new worker thread, for `createThreadMeter`. */
  connectThread(): MessagePort
  /** Includes the metrics of a thread without a port. `requestSnapshot` must make it send a snapshot. */
  collect(requestSnapshot: () => void): CollectedThread
  /** Copies the metrics that this thread has recorded. */
  snapshot(): MetricsSnapshot
  /** Lists the latest metrics of all threads. */
  snapshotAll(): MetricsSnapshot
  /** Sums a counter or gauge over the worker threads, as of their latest snapshots. Undefined if none has set it. */
  threadTotal(name: string): number | undefined
  /** Returns how many threads of this kind were busy in the last 10 s, on average. */
  busyThreads(kind: ThreadKind | 'main'): number
}

interface ThreadMethods {
  requestSnapshot(): void
}
interface MainMethods {
  snapshot(changes: MetricsSnapshot): void
  scrape(): Promise<string>
}

/** Creates the main thread's meter, which polls the worker threads until the scope closes. */
export function createProcessMeter({
  clock,
  log,
  scope,
}: {
  readonly clock: Clock
  readonly log: Logger
  readonly scope: Scope
}): ProcessMeter {
  const own = createMeterRegistry()
  const threads = new ThreadCollector(clock)
  const mainThread = new Utilization()
  const collected = new Map<string, CollectedCounter>()

  let renderer: PrometheusRenderer | undefined
  const render = shareFreshRead(async () => {
    try {
      await threads.refresh()
      renderer ??= loadPrometheusRenderer({ hasStandardSeries: isMainThread })
      const snapshots = [own.snapshot(), ...threads.snapshots()]
      const text = await renderer(isMainThread ? snapshots : snapshots.map(withoutSharedSeries))
      return text + [...collected.values()].map(renderCollected).join('')
    } catch (error) {
      log.error('cannot render metrics', { error: messageOf(error) })
      throw error
    }
  })

  scope.spawn('collect thread metrics', async (signal) => {
    for (;;) {
      await waitForTick(clock, SNAPSHOT_INTERVAL_MS, signal)
      mainThread.record(clock.nowMs(), performance.eventLoopUtilization().active)
      void threads.refresh()
    }
  })

  return {
    ...own,
    render,
    collectedCounter(name, help, _labels, collect) {
      collected.set(name, { name, help, collect })
    },
    collect: (requestSnapshot) => threads.add(requestSnapshot),
    connectThread() {
      const { port1: port, port2: remote } = new MessageChannel()
      const channel = new Channel<MainMethods, ThreadMethods>(createMailbox(port))
      const thread = threads.add(() => channel.notify('requestSnapshot', undefined))

      // The thread sends only the metrics that have changed, so merge them into a full snapshot.
      const latest = new Map<string, MetricsSnapshot[number]>()
      const snapshot = (changes: MetricsSnapshot): void => {
        for (const metric of changes) latest.set(metric.name, metric)
        thread.receive([...latest.values()])
      }
      channel.serve({ snapshot, scrape: render })

      port.on('close', () => thread.remove())
      port.unref()
      return remote
    },
    snapshotAll: () => [own.snapshot(), ...threads.snapshots()].flat(),
    busyThreads: (kind) => (kind === 'main' ? mainThread.ratio() : threads.busyThreads(kind)),
    threadTotal(name) {
      const series = threads
        .snapshots()
        .flatMap((metrics) => metrics.filter((metric) => metric.name === name))
        .flatMap((metric) => metric.series)
      return series.length === 0 ? undefined : series.reduce((sum, { value }) => sum + value, 0)
    },
  }
}

/**
 * Removes the series that describe the process and its RPC threads. A replica in a gateway's process, whose main thread
 * is a worker thread, leaves them to the gateway, so that a sum over all members counts nothing twice.
 */
function withoutSharedSeries(snapshot: MetricsSnapshot): MetricsSnapshot {
  return snapshot
    .filter(({ name }) => name !== 'drover_memory_anonymous_bytes')
    .map((metric) => ({
      ...metric,
      series: metric.series.filter(({ labels }) => labels['thread'] !== 'rpc'),
    }))
}

interface CollectedCounter {
  readonly name: string
  readonly help: string
  readonly collect: Collect
}

/**
 * Renders a collected counter, whose series a callback supplies at each scrape, in the Prometheus text
 * format. It bypasses the Prometheus library, whose aggregation would block the thread for a long time with
 * the series of thousands of API keys.
 */
function renderCollected({ name, help, collect }: CollectedCounter): string {
  const lines = collect().map(([labels, value]) => sampleLine({ metricName: name, labels, value }))
  return `\n# HELP ${name} ${help}\n# TYPE ${name} counter\n${lines.join('')}`
}

export type ThreadKind = 'rpc' | 'compute' | 'applier' | 'state_sync' | 'executor' | 'blocks' | 'gateway'

/**
 * Creates a worker thread's meter. It posts a final snapshot when the scope closes.
 *
 * @param port the result of `ProcessMeter.connectThread`
 */
export function createThreadMeter(port: MessagePort, kind: ThreadKind, scope: Scope): ScrapableMeter {
  const own = createMeterRegistry()
  const measureThread = declareThreadMetrics(own, kind)
  const main = new Channel<ThreadMethods, MainMethods>(createMailbox(port))

  const postSnapshot = (): void => {
    measureThread()
    main.notify('snapshot', own.takeChanges())
  }

  main.serve({ requestSnapshot: postSnapshot })
  scope.defer(() => {
    postSnapshot()
    port.close()
  })
  return { ...own, render: shareFreshRead(() => main.request('scrape', undefined)) }
}

/**
 * Declares the load and heap metrics of a worker thread, because the `nodejs_*` series cover only the main
 * thread. Returns the function that updates them.
 */
function declareThreadMetrics(meter: Meter, thread: ThreadKind): () => void {
  const busy = meter.counter(
    'drover_thread_busy_seconds_total',
    'Worker thread busy time: how long the event loops were not idle, summed over the threads of each kind.',
    { thread: [thread] },
  )
  const heap = meter.gauge(
    'drover_thread_heap_used_bytes',
    'Worker thread heap usage: the largest JavaScript heap among the threads of each kind.',
    { thread: [thread] },
  )

  const labels = { thread }
  let countedMs = 0
  return () => {
    const activeMs = Math.max(countedMs, performance.eventLoopUtilization().active)
    busy.add((activeMs - countedMs) / 1_000, labels)
    countedMs = activeMs
    heap.set(getHeapStatistics().used_heap_size, labels)
  }
}
