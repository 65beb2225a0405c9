/**
 * Wires up the feed host, the process that stores the feed if there is no Kafka. It opens the log, which is a
 * series of segment files on disk, serves it to other members, and deletes the records that exceed its
 * retention limits.
 */
import { generationName } from '#service/runtime/feed.ts'
import { createRuntime } from '#service/runtime/runtime.ts'
import { runService } from '#service/runtime/lifecycle/service.ts'
import { serveReports } from '#service/reports.ts'
import { preparePort } from '#service/runtime/ports/port.ts'
import { prepareJoin } from '#service/gossip/join.ts'
import { resolveTrimSecret } from '#service/runtime/credentials/secret.ts'
import { floorOf } from '#base/io/storage/disk-floor.ts'
import { urlOf } from '#base/lib/url-format.ts'
import { checksum } from '#base/io/node/checksum/crc32c.ts'
import { createDisk } from '#base/io/node/disk/disk.ts'
import { lockDirectory } from '#base/io/node/disk/directory-lock.ts'
import { reduceGcFrequency, createBufferSweeper, createProcessMemory } from '#base/io/node/memory/memory.ts'
import { startFeedHost } from '#cluster/feed/server/host.ts'
import { createFeedHostEndpoints } from '#cluster/feed/server/endpoints.ts'
import { checkRetention, hasRetention, runRetention } from '#cluster/feed/server/retention.ts'
import { openSegmentedLog } from '#base/io/record-log/segmented-log.ts'
import { feedCommandOptions } from '#service/options/roles/feed.ts'
import type { Invocation } from '#service/cluster-file/machine.ts'
import { SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN } from '#cluster/feed/server/limits.ts'
import { DamageMonitor } from '#service/damage.ts'

/** Runs a feed host until the process is stopped. */
export async function runFeedHost({ values, cluster }: Invocation<typeof feedCommandOptions>): Promise<void> {
  checkRetention(values)
  const runtime = createRuntime('feed host', values)
  const { log, clock, random, transport, meter, secret, scope } = runtime
  const join = prepareJoin(values, runtime)
  const openPort = preparePort({ kind: 'feed', name: 'the feed host', services: ['feed'] }, values, runtime)

  // Start with small segments if the log can be trimmed, because trimming drops only whole segments.
  const trimSecret = resolveTrimSecret(values, secret)
  const canBeTrimmed = hasRetention(values) || trimSecret !== undefined
  const sizes = {
    segmentBytesMin: canBeTrimmed ? SEGMENT_BYTES_MIN : undefined,
    segmentBytesMax: SEGMENT_BYTES_MAX,
  }

  await runService(runtime, async () => {
    const disk = createDisk(values.dataPath, floorOf('feed', values))
    scope.defer(lockDirectory(values.dataPath, { code: 'feed/locked', what: 'feed' }))

    const port = await openPort()
    await serveReports(port, { name: 'feed', role: 'feed', cluster, disk: values }, runtime)

    // Open the log once it shows no damage, and keep verifying its files in the background (`scrub`).
    const monitor = new DamageMonitor(values.dataPath, port, runtime)
    const segments = await monitor.open(() => openSegmentedLog(sizes, { disk, random, checksum, clock, log }))
    scope.defer(() => segments.close())
    scope.spawn('write the log', (signal) => segments.untilBroken(signal))
    monitor.scrub(segments)

    const host = await startFeedHost(
      { listen: port, secret, trimSecret, cluster: generationName(values.generation) },
      { log: segments, transport, clock, random, logger: log, meter },
    )
    scope.defer(() => host.close())

    // Make full garbage collections rare, and collect the appended buffers in the young generation instead. A full
    // collection delays an append by 14 ms, and a young-generation collection by only 0.5 ms.
    reduceGcFrequency(createProcessMemory({ maxBytes: undefined }))
    scope.defer(segments.onAppend(createBufferSweeper()))

    const retention = { retainBytes: values.retainBytes, retainAgeMs: values.retainAgeMs, ...sizes }
    scope.spawn('retention', (signal) =>
      runRetention(retention, { log: segments, clock, logger: log, meter }, signal),
    )

    await join(port, { name: 'feed', role: 'feed host', link: host.address })
    const { first, next } = segments.bounds()
    log.info('feed host started', { address: host.address, first, next })

    if (values.metricsPort === undefined) return { address: host.address }
    const metricsListener = await runtime.listen(
      { kind: 'metrics', host: values.metricsHost, port: values.metricsPort, bodyBytesMax: 0 },
      createFeedHostEndpoints(segments, meter),
    )
    const metrics = urlOf(metricsListener)
    log.info('metrics server started', { metrics })
    return { address: host.address, metrics }
  })
}
