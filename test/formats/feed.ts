/** Samples of the feed: records, frames, the feed host's protocol, its log, and the state that readers derive from it. */
import assert from 'node:assert/strict'
import { type Frame, LEVELS, refOf, SOURCES } from '#ethereum/chain/block/frame.ts'
import { TRACE_FORMATS } from '#ethereum/chain/trace-format.ts'
import {
  decodeFromHost,
  decodeToHost,
  encodeFromHost,
  encodeToHost,
} from '#cluster/feed/client/feed-host-protocol.ts'
import { decodeFrame, encodeFrame } from '#cluster/feed/codec/frame.ts'
import { RecordSchema } from '#cluster/feed/codec/gen/drover/feed/v1/feed_pb.js'
import { decodeRecord, encodeRecord } from '#cluster/feed/codec/record.ts'
import {
  decodeState,
  encodeState,
  type FeedState,
  type ProducerState,
} from '#cluster/feed/fork-choice/machine-state.ts'
import { verifyChecksum, withChecksum } from '#cluster/feed/kafka/checksum-header.ts'
import { type FeedRecord, PHASES, type RecordBody } from '#cluster/feed/records/records.ts'
import { createZstd } from '#base/io/node/compress/zstd.ts'
import { openSegmentedLog } from '#base/io/record-log/segmented-log.ts'
import { toHex } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import { ReadBack } from '#master/feed/read-back.ts'
import {
  CHECKPOINT_FILE,
  createCheckpoint,
  encodeCheckpoint,
  readCheckpoint,
} from '#master/publish/checkpoint.ts'
import { FEED_HOST_VERSIONS, RECORD_VERSIONS_WRITTEN } from '#cluster/net/versions.ts'
import { Feed, headAt, heartbeatAt, partsOf } from '#replica/sync/testing/feed.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import { stored } from '#store/testing/stored.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { diskDeps } from './files.ts'
import {
  assertSame,
  blockOf,
  bytesOf,
  constantOf,
  each,
  files,
  type Format,
  hashOf,
  HEAD,
  membersOf,
  messages,
  type Sample,
} from './sample.ts'

const record = (body: RecordBody): FeedRecord => ({
  schema: 2, cluster: 'c', producer: 'm1', epoch: 1, incarnation: 2n ** 63n + 2n, sequence: 3, writtenAtMs: 4, body,
}) // biome-ignore format: fields
const startBlock = {
  chainConfig: '{"chainId":1}',
  hashesBelow: bytesOf(1, 32),
  safe: blockOf(4),
  finalized: blockOf(3),
}
const base = { base: blockOf(5), baseHeader: bytesOf(6), startBlock }
const part = { block: blockOf(2), parent: hashOf(1), frameDigest: hashOf(3), deltaHash: hashOf(4), count: 6 }
const heartbeat = { kind: 'heartbeat', head: blockOf(1), client: { id: 'n1', version: 'Geth' } } as const
const forks = [
  { key: 'osakaTime', at: 1, blob: { target: 2, max: 3, baseFeeUpdateFraction: 4n } },
  { key: 'bor.coinbaseBlock', at: 5, value: '0x06' },
]
const executed = { number: 1, timestamp: 2, rules: 'osaka' }

const RECORDS = messages(
  'record',
  {
    encode: encodeRecord,
    decode: decodeRecord,
    kinds: RecordSchema.oneofs.flatMap(({ fields }) => fields.map(({ localName }) => localName)),
  },
  {
    ...each(
      'generation',
      TRACE_FORMATS,
      (traceFormat) =>
      record({
        kind: 'generation', chainId: 1n, genesisHash: hashOf(0), networkId: 2n, generation: 3, ...base, baseStateRoot: hashOf(7),
        settings: { allowRewind: true, traceFormat },
      }), // biome-ignore format: fields
    ),
    ...each(
      'framePart',
      LEVELS.filter((level) => level !== undefined),
      (level) => record({ kind: 'framePart', ...part, level, index: 5, bytes: bytesOf(7) }),
    ),
    'framePart.contradicts': record({
      kind: 'framePart', ...part, level: 'root', index: 0, bytes: bytesOf(7), contradicts: { producer: 'm2', level: 'receipts' },
    }), // biome-ignore format: fields
    headEvent: record({
      kind: 'headEvent', head: HEAD.head, safe: HEAD.safe, finalized: HEAD.finalized,
      receivedAtMs: 3, previousHead: hashOf(4), suggestedTip: 5, claims: [hashOf(6)],
    }), // biome-ignore format: fields
    ...each('heartbeat', PHASES, (phase) => record({ ...heartbeat, phase })),
    'heartbeat.full': record({
      ...heartbeat, phase: 'serving', client: { ...heartbeat.client, enode: 'enode://a' }, forks, stoppedAt: 2, startBlockNumber: 3, readTo: 4,
      suggestedTip: 5, settings: { gasCap: 6, logQueryLimit: 7, logRangeLimit: 8, batchRequestLimit: 9, minPriorityFee: 10 }, traceFormat: 'geth',
      rules: { proven: executed, failed: { ...executed, trustedAt: 3 }, doubted: [{ key: 'moonTime', at: 7 }], matched: 4, isUntrusted: true }, usesClaims: true, healing: true,
    }), // biome-ignore format: fields
    'heartbeat.differences': record({
      ...heartbeat, phase: 'serving',
      rules: { doubted: [], matched: 0, suspect: { ...executed, hash: hashOf(1) }, differences: [{ reason: 'CLZ', number: 2, timestamp: 3 }] },
    }), // biome-ignore format: fields
    maintenanceLease: record({
      kind: 'maintenanceLease',
      lease: 1n,
      client: 'n1',
      reason: 'upgrade',
      others: 2,
      alarmAfterMs: 3,
      override: true,
    }),
    maintenanceRelease: record({ kind: 'maintenanceRelease', lease: 1n }),
    schemaRaise: record({ kind: 'schemaRaise' }),
    rebase: record({ kind: 'rebase', after: blockOf(2), ...base }),
  },
)

const address = bytesOf(1, 20)
const deleted = bytesOf(2, 20)
const code = bytesOf(2)
const chain = createChainBuilder()
const empty = chain.next()
const full: Frame = {
  ...chain.next({
    accounts: [
      { address, after: { nonce: 3n, balance: 4n, codeHash: keccak256(code) } },
      { address: deleted, after: undefined },
    ],
    slots: [{ address, key: bytesOf(5, 32), value: bytesOf(6, 32) }],
    cleared: [deleted],
    codes: [{ hash: keccak256(code), code }],
    logs: [[{ address, topics: [bytesOf(7, 32)], data: bytesOf(8) }]],
    withdrawals: [{ index: 9n, validatorIndex: 10n, address, amount: 11n }],
    ommers: [empty.block.header],
  }),
  before: {
    exists: Uint8Array.of(1, 1),
    nonces: bytesOf(12, 16),
    balances: bytesOf(13, 64),
    codeHashes: bytesOf(14, 64),
    slotValues: bytesOf(15, 32),
  },
}
const frames = (compressor: typeof stored) => ({
  encode: (frame: Frame) => encodeFrame(frame, compressor),
  decode: (bytes: Uint8Array) => decodeFrame(bytes, compressor),
})
const FRAMES = [
  ...messages('frame', frames(stored), {
    full,
    withoutRules: {
      ...empty,
      senders: 'claimed',
      withoutRules: true,
      block: { ...empty.block, extraElements: [Uint8Array.of(0xc0)] },
    },
    accessList: createChainBuilder().next({ accessList: Uint8Array.of(0xc0) }),
    ...each('source', SOURCES, (source) => ({ ...empty, source })),
  }),
  // Another version of zstd may compress differently.
  ...messages('compressedFrame', frames(createZstd()), { full }).map((one) => ({
    ...one,
    isReproducible: false as const,
  })),
]

/** On Kafka, a record is the value of a message. The parts are the headers that go with it. */
const kafkaHeaders: Sample = {
  name: 'kafkaHeaders',
  write: () => Object.fromEntries(withChecksum(bytesOf(1)).headers),
  check(parts) {
    const headers = Object.entries(parts).map(
      ([name, bytes]) => [Buffer.from(name), Buffer.from(bytes)] as const,
    )
    assertSame(verifyChecksum({ position: 2, value: bytesOf(1), headers }), {
      position: 2,
      bytes: bytesOf(1),
    })
  },
}

const inProtocol = (table: string) =>
  membersOf('cluster/feed/client/feed-host-protocol.ts', `const ${table} = `)
const position = 2 ** 33 + 2
const FEED_HOST: Format = {
  name: 'feedHost',
  version: FEED_HOST_VERSIONS.to,
  samples: [
    ...messages(
      'toHost',
      { encode: encodeToHost, decode: decodeToHost, kinds: inProtocol('TO_HOST') },
      {
        append: { kind: 'append', id: 1, records: [bytesOf(2), bytesOf(3)] },
        read: { kind: 'read', id: 1, from: position, maxBytes: 3 },
        bounds: { kind: 'bounds', id: 1 },
        tail: { kind: 'tail', id: 1, from: position },
        acknowledge: { kind: 'acknowledge', id: 1, bytes: 2 },
        stopTail: { kind: 'stopTail', id: 1 },
        trim: { kind: 'trim', id: 1, before: position },
        segments: { kind: 'segments', id: 1 },
      },
    ),
    ...messages(
      'fromHost',
      { encode: encodeFromHost, decode: decodeFromHost, kinds: inProtocol('FROM_HOST') },
      {
        appended: { kind: 'appended', id: 1, positions: [position] },
        records: { kind: 'records', id: 1, records: [{ position, bytes: bytesOf(3) }] },
        bounds: { kind: 'bounds', id: 1, first: 3, next: position },
        failed: { kind: 'failed', id: 1, code: 'feed/trim', message: 'too far' },
        segments: { kind: 'segments', id: 1, segments: [{ first: 2, next: 3, bytes: 4, startedMs: 5 }] },
      },
    ),
  ],
}

const APPENDS = [[bytesOf(1, 40), bytesOf(2, 40)], [bytesOf(3, 40)]]
const openLog = (dir: string) => openSegmentedLog({ segmentBytesMax: 200 }, diskDeps(dir))
const log = files('log', {
  rows: ['feed segments', '`synced-end`'],
  async write(dir) {
    const written = await openLog(dir)
    for (const records of APPENDS) await written.append(records)
    await written.close()
  },
  async check(dir, scope) {
    const opened = await openLog(dir)
    scope.defer(() => opened.close())
    assertSame([opened.bounds(), opened.segments().length], [{ first: 0, next: 3 }, 2])
    for (const [at, bytes] of APPENDS.flat().entries())
      assertSame(await opened.read(at, { maxBytes: 1 }), [{ position: at, bytes }])
  },
})

const producer: Required<ProducerState> = {
  epoch: 1, incarnation: 2n, twinReported: true, lastPosition: 3, lastHeartbeats: [4], phase: 'serving',
  event: { position: 5, event: { head: blockOf(6) }, judged: true }, unfinished: { ...part, level: 'root', received: 1 },
} // biome-ignore format: fields
const state: Required<FeedState> = {
  cluster: 'c', startBlockNumber: 1, allowRewind: true, schema: 2, head: HEAD.head, safe: HEAD.safe, finalized: HEAD.finalized,
  floor: blockOf(3), leader: 'm1', highest: 4, rollbacks: { head: 5, safe: 6, headFrom: 7, safeFrom: 8 }, producers: new Map([['m1', producer]]),
  firstFrames: [{ hash: hashOf(9), producer: 'm1', deltaHash: hashOf(10), level: 'root' }],
  mismatch: { producer: 'm2', block: blockOf(11), level: 'root', against: 'm1', levelAgainst: 'receipts' },
  healingTo: 15,
} // biome-ignore format: fields
const FORK_CHOICE = messages(
  'state',
  { encode: encodeState, decode: decodeState },
  {
    full: { state, side: [{ block: blockOf(2), parent: hashOf(1) }] },
  },
)

/** Returns a feed with two blocks, a lease and half a frame, and the record that completes the frame. */
async function sampleFeed() {
  const feed = new Feed()
  feed.schema = 2
  await feed.begin()
  const frames = feed.branch(undefined, 'a', 3).map((frame) => ({ ...frame, source: 'execute' }))
  const [first, second, third] = frames as [Frame, Frame, Frame]
  const [begun, rest] = partsOf(third, 2) as [RecordBody, RecordBody]
  const lease = {
    kind: 'maintenanceLease',
    lease: 7n,
    client: 'c',
    reason: 'upgrade',
    others: 0,
    alarmAfterMs: 1,
    override: true,
  } as const
  await feed.publish('m1', ...[first, second].flatMap((frame) => [...partsOf(frame), headAt(frame, first)]))
  await feed.publish('m1', heartbeatAt(refOf(second.block.header)), lease, begun, rest, headAt(third, first))
  const records = await feed.log.read(0, { maxBytes: 1e6 })
  return { before: records.slice(0, -2), after: records.slice(-2), head: refOf(third.block.header) }
}
const readBackOf = () => new ReadBack('m2', createPrng(1), { onAlarm() {}, onLease() {} })

const checkpoint = files('checkpoint', {
  rows: ['master `feed-checkpoint`, and older ones with a number'],
  async write(dir) {
    const readBack = readBackOf()
    for (const one of (await sampleFeed()).before) readBack.apply(one)
    await diskDeps(dir).disk.replace(
      CHECKPOINT_FILE,
      encodeCheckpoint(createCheckpoint('feed', readBack) ?? assert.fail()),
    )
  },
  async check(dir) {
    const readBack = readBackOf()
    const { before, after, head } = await sampleFeed()
    const { state: saved, ...at } = (await readCheckpoint(diskDeps(dir).disk)) ?? assert.fail()
    assertSame(at, {
      identity: 'feed',
      position: 7,
      digest: toHex(keccak256(before[7]?.bytes ?? assert.fail())),
    })
    readBack.restore(saved)
    for (const one of after) readBack.apply(one)
    assertSame([readBack.heads()?.head, readBack.leases.open().length], [head, 1])
  },
})

export const FEED_FORMATS: Format[] = [
  { name: 'feedRecord', version: RECORD_VERSIONS_WRITTEN.to, samples: [...RECORDS, ...FRAMES, kafkaHeaders] },
  FEED_HOST,
  { name: 'segment', version: constantOf('base/io/record-log/segment.ts', 'VERSION'), samples: [log] },
  {
    name: 'forkChoice',
    version: constantOf('cluster/feed/fork-choice/machine-state.ts', 'VERSION'),
    samples: FORK_CHOICE,
  },
  {
    name: 'masterCheckpoint',
    version: constantOf('master/publish/checkpoint.ts', 'VERSION'),
    samples: [checkpoint],
  },
]
