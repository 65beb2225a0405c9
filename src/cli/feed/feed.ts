/** `drover feed serve` hosts the embedded feed; `drover feed inspect` shows the records of a feed. */
import { secretsIn } from '#net/handshake-codec.ts'
import { describeBlock } from '#chain/block/block-ref.ts'
import { installCommittedWasm } from '#runtime/wasm.ts'
import { resolveChainId, feedOpener, generationName, feedOptions } from '#runtime/feed.ts'
import { createRuntime } from '#runtime/runtime.ts'
import { runService } from '#runtime/service.ts'
import { logOptions } from '#runtime/logging.ts'
import { serveReports } from '#service/reports.ts'
import { preparePort } from '#runtime/port.ts'
import { listenOptionsOf } from '#net/options.ts'
import { prepareJoin } from '#service/gossip/join.ts'
import { secretOptions, resolveTrimSecret, trimSecretOptions } from '#runtime/secret.ts'
import { tlsOptions } from '#runtime/tls.ts'
import { Fault, messageOf } from '#lib/fault.ts'
import { floorOf } from '#io/storage/disk-floor.ts'
import { urlOf } from '#lib/url-format.ts'
import { checksum } from '#io/node/checksum/crc32c.ts'
import { createDisk } from '#io/node/disk/disk.ts'
import { lockDirectory } from '#io/node/disk/directory-lock.ts'
import { httpLimits } from '#io/node/http/limits.ts'
import { reduceGcFrequency, createBufferSweeper, createProcessMemory } from '#io/node/memory/memory.ts'
import type { OptionTable } from '#lib/options.ts'
import type { LogRecord } from '#io/record-log/record-log.ts'
import { formatLeaseId, type RecordBody } from '#feed/records/records.ts'
import { startFeedHost } from '#feed/server/host.ts'
import { feedHostLimits } from '#feed/server/limits.ts'
import { feedHostOptions } from '#feed/server/options.ts'
import { createFeedHostEndpoints } from '#feed/server/endpoints.ts'
import { checkRetention, runRetention } from '#feed/server/retention.ts'
import { openSegmentedLog } from '#io/record-log/segmented-log.ts'
import { gossipLimits } from '#gossip/limits.ts'
import { gossipOptions } from '#gossip/options.ts'
import { decodeRecord } from '#feed/codec/record.ts'
import { defineCommand } from '#cli/command.ts'
import { oneFeedOptions } from '#options/roles/feed.ts'
import { summarizeFeed } from './summary.ts'

export const feedServeCommand = defineCommand({
  name: 'feed serve',
  description:
    'Stores the feed on disk and serves it to masters and replicas, as an alternative to Kafka. A non-loopback address requires a secret.',
  examples: [
    'drover feed serve --datadir ./feed',
    'drover feed serve --datadir ./feed --listen 0.0.0.0:8650 \\\n    --secret-file cluster.secret',
  ],
  featured: [
    'datadir',
    'listen',
    'advertise',
    'join',
    'metrics-port',
    'retention-size',
    'retention-time',
    'accept-history-loss',
    'secret-file',
    'trim-secret-file',
  ],
  options: {
    ...feedHostOptions,
    ...listenOptionsOf('feed'),
    ...gossipOptions,
    ...secretOptions,
    ...trimSecretOptions,
    ...tlsOptions,
    ...logOptions,
  },
  limits: { ...httpLimits, ...feedHostLimits, ...gossipLimits },
  async run({ values, cluster }) {
    checkRetention(values)
    const runtime = createRuntime('feed host', values)
    const { log, clock, random, transport, meter, secret, scope } = runtime
    const join = prepareJoin(values, runtime)
    const openPort = preparePort({ kind: 'feed', name: 'the feed host', services: ['feed'] }, values, runtime)
    const trimSecret = resolveTrimSecret(values)
    if (secret !== undefined && secretsIn(secret).some((one) => secretsIn(trimSecret).includes(one)))
      throw new Fault(
        'options/secret',
        '--trim-secret must differ from --secret, or every process of the cluster could trim the feed',
      )
    await runService(runtime, async () => {
      const disk = createDisk(values.dataPath, floorOf('feed', values))
      scope.defer(lockDirectory(values.dataPath, { code: 'feed/locked', what: 'feed' }))
      const segments = await openSegmentedLog(values, { disk, random, checksum, clock, log })
      scope.defer(() => segments.close())
      scope.spawn('write the log', (signal) => segments.untilBroken(signal))
      const port = await openPort()
      await serveReports(port, { name: 'feed', role: 'feed', cluster, disk: values }, runtime)
      // A control store gives each generation an address of its own.
      const { control, controlGeneration = 1 } = values as { control?: string; controlGeneration?: number }
      const host = await startFeedHost(
        {
          listen: port,
          secret,
          trimSecret,
          cluster: control ? undefined : generationName(controlGeneration),
        },
        { log: segments, transport, clock, random, logger: log, meter },
      )
      scope.defer(() => host.close())
      // A full garbage collection delays an append by 14 ms; a young-generation collection by only 0.5 ms.
      reduceGcFrequency(createProcessMemory({ maxBytes: undefined }))
      scope.defer(segments.onAppend(createBufferSweeper()))
      scope.spawn('retention', (signal) =>
        runRetention(values, { log: segments, clock, logger: log, meter }, signal),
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
  },
})

const inspectOptions = {
  ...oneFeedOptions,
  from: {
    flag: 'from',
    type: 'integer',
    value: 'position',
    help: 'First position to print (default: the last --limit records)',
  },
  limit: {
    flag: 'limit',
    type: 'integer',
    default: '50',
    min: 1,
    max: 100_000,
    help: 'Number of records to print',
  },
  follow: { flag: 'follow', type: 'switch', help: 'Keep printing new records' },
  summary: {
    flag: 'summary',
    type: 'switch',
    help: "Print the feed's range, size and generation, then read the entire feed for its blocks and record counts",
  },
} as const satisfies OptionTable

const READ_BYTES = 1_000_000

export const feedInspectCommand = defineCommand({
  name: 'feed inspect',
  description: 'Prints one line per record, with its position, producer and content.',
  examples: [
    'drover feed inspect --feed 127.0.0.1:8650 --limit 20 --follow',
    'drover feed inspect --feed 127.0.0.1:8650 --summary',
  ],
  options: { ...inspectOptions, ...feedOptions },
  async run({ values, origins }) {
    if (values.summary && [origins.from, origins.limit, origins.follow].includes('flag'))
      throw new Fault('options/invalid', '--summary cannot be combined with --from, --limit or --follow')
    installCommittedWasm() // the handshake needs its hash functions
    const log = await feedOpener(values.feed, values, { chainId: resolveChainId(values), mayCreate: false })()
    if (values.summary) {
      for await (const lines of summarizeFeed(log)) process.stdout.write(lines)
      return log.close()
    }
    const { first, next } = await log.bounds()
    let at = Math.max(first, values.from ?? next - values.limit)
    let left = values.limit
    process.stdout.write(`feed ${await log.identity()}: positions ${first} to ${next - 1}\n`)
    while (left > 0 && at < next) {
      const records = (await log.read(at, { maxBytes: READ_BYTES })).slice(0, left)
      for (const record of records) process.stdout.write(`${describeRecord(record)}\n`)
      at += records.length
      left -= records.length
    }
    if (!values.follow) return
    for await (const records of log.tail(at, new AbortController().signal)) {
      for (const record of records) process.stdout.write(`${describeRecord(record)}\n`)
    }
  },
})

/**
 * Formats a record as one line: position, producer, epoch and content, or the error if it cannot be decoded.
 */
export function describeRecord({ position, bytes }: LogRecord): string {
  try {
    const { producer, epoch, schema, body } = decodeRecord(bytes)
    return `${String(position).padStart(8)}  ${producer}/${epoch}  ${describeBody(body, schema)}`
  } catch (error) {
    return `${String(position).padStart(8)}  ${messageOf(error)}`
  }
}

function describeBody(body: RecordBody, schema: number): string {
  switch (body.kind) {
    case 'generation':
      return `generation ${body.generation} of chain ${body.chainId}, base ${describeBlock(body.base)}, state root ${body.baseStateRoot}`
    case 'framePart':
      return `frame ${describeBlock(body.block)} part ${body.index + 1}/${body.count}, ${body.bytes.length} bytes, ${body.level}, delta ${body.deltaHash.slice(0, 10)}…`
    case 'headEvent': {
      const finality = [
        body.safe && `safe ${body.safe.number}`,
        body.finalized && `finalized ${body.finalized.number}`,
      ].filter(Boolean)
      return `head ${describeBlock(body.head)}${finality.length > 0 ? `, ${finality.join(', ')}` : ''}`
    }
    case 'heartbeat':
      return `heartbeat ${body.phase}, client at block ${body.head.number} (${body.client.version})`
    case 'maintenanceLease':
      return `maintenance request ${formatLeaseId(body.lease)} for client ${body.client}: ${body.reason}${body.override ? ' (override)' : ''}`
    case 'maintenanceRelease':
      return `maintenance release ${formatLeaseId(body.lease)}`
    case 'schemaRaise':
      return `schema upgrade to ${schema}`
    case 'fence':
      return `fence of ${body.master} from block ${body.from}`
    case 'rebase':
      return `rebase to block ${describeBlock(body.base)} after a gap above ${describeBlock(body.after)}`
  }
}
