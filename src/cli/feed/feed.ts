/** `drover feed serve` hosts the embedded feed; `drover feed inspect` shows the records of a feed. */
import { describeBlock } from '#ethereum/chain/block/block-ref.ts'
import { installPrebuiltWasm } from '#service/runtime/wasm.ts'
import { resolveChainId, feedOpener, feedOptions } from '#service/runtime/feed.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import { httpLimits } from '#base/io/node/http/limits.ts'
import type { OptionTable } from '#base/lib/options.ts'
import { readRange } from '#base/io/record-log/read-range.ts'
import type { LogRecord } from '#base/io/record-log/record-log.ts'
import { formatLeaseId, type RecordBody } from '#cluster/feed/records/records.ts'
import { feedHostLimits } from '#cluster/feed/server/limits.ts'
import { gossipLimits } from '#cluster/gossip/limits.ts'
import { decodeRecord } from '#cluster/feed/codec/record.ts'
import { defineCommand } from '#cli/command.ts'
import { oneFeedOptions, feedCommandOptions } from '#service/options/roles/feed.ts'
import { runFeedHost } from '#service/feed/feed-host.ts'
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
  options: feedCommandOptions,
  limits: { ...httpLimits, ...feedHostLimits, ...gossipLimits },
  run: runFeedHost,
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

/** The size of each read from the feed. */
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

    installPrebuiltWasm() // the handshake needs its hash functions
    const log = await feedOpener(values.feed, values, { chainId: resolveChainId(values), mayCreate: false })()

    if (values.summary) {
      for await (const lines of summarizeFeed(log)) process.stdout.write(lines)
      return log.close()
    }

    const { first, next } = await log.bounds()
    const from = Math.max(first, values.from ?? next - values.limit)
    const end = Math.max(from, Math.min(next, from + values.limit))
    process.stdout.write(`feed ${await log.identity()}: positions ${first} to ${next - 1}\n`)
    for await (const records of readRange(log, from, end, undefined, READ_BYTES))
      for (const record of records) process.stdout.write(`${describeRecord(record)}\n`)

    if (!values.follow) return
    for await (const records of log.tail(end, new AbortController().signal)) {
      for (const record of records) process.stdout.write(`${describeRecord(record)}\n`)
    }
  },
})

/**
 * Formats a record as one line: its position, the master that wrote it with its epoch (each restart begins a
 * new one), and its content. If the record cannot be decoded, the line has the error instead.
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
      const parts = [
        `head ${describeBlock(body.head)}`,
        body.safe && `safe ${body.safe.number}`,
        body.finalized && `finalized ${body.finalized.number}`,
        ...(body.claims ?? []).map((hash) => `claims ${hash.slice(0, 10)}…`),
      ]
      return parts.filter(Boolean).join(', ')
    }
    case 'heartbeat':
      return `heartbeat ${body.phase}, node at block ${body.head.number} (${body.client.version})`
    case 'maintenanceLease':
      return `maintenance request ${formatLeaseId(body.lease)} for node ${body.client}: ${body.reason}${body.override ? ' (override)' : ''}`
    case 'maintenanceRelease':
      return `maintenance release ${formatLeaseId(body.lease)}`
    case 'schemaRaise':
      return `schema upgrade to ${schema}`
    case 'rebase':
      return `rebase to block ${describeBlock(body.base)} after a gap above ${describeBlock(body.after)}`
  }
}
