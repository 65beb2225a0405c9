import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import * as fc from 'fast-check'
import '#test/support/wasm.ts'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { headerFromFields } from '#ethereum/chain/header/header-rlp.ts'
import { makeDelta, preimagesOf } from '#ethereum/chain/delta/delta-builder.ts'
import type { ValuesBefore } from '#ethereum/chain/delta/delta.ts'
import { deltaHash } from '#ethereum/chain/delta/delta-hash.ts'
import { type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import { decodeTransaction, encodeTransaction } from '#ethereum/chain/transaction/transaction-rlp.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { concatBytes, toHex, utf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { createZstd } from '#base/io/node/compress/zstd.ts'
import type { FeedRecord } from '#cluster/feed/records/records.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import { checkFrame } from './frame-check.ts'
import { decodeFrame, encodeFrame, frameDigestOf, PART_BYTES_MAX, splitFrame } from './frame.ts'
import { RecordSchema } from './gen/drover/feed/v1/feed_pb.js'
import { create, fromBinary, toBinary } from './protobuf.ts'
import { decodeRecord, encodeRecord } from './record.ts'
import type { Compressor } from './section.ts'
import { RECORD_VERSIONS_READ } from '#cluster/net/versions.ts'

const zstd = createZstd()
const word = (n: number): Uint8Array => Uint8Array.from({ length: 32 }, (_, i) => (i === 31 ? n : 0))
const address = (n: number): Uint8Array => Uint8Array.from({ length: 20 }, (_, i) => (i === 19 ? n : 0xaa))

/** What the sample's delta replaces: account 1 did not exist, account 2 had nonce 3 and no balance or code. */
const before: ValuesBefore = {
  exists: Uint8Array.of(0, 1),
  nonces: Uint8Array.from({ length: 16 }, (_, i) => (i === 15 ? 3 : 0)),
  balances: new Uint8Array(64),
  codeHashes: concatBytes(word(0), keccak256(new Uint8Array())),
  slotValues: word(7),
}

function sample(payload: Uint8Array): Frame {
  const raw = encodeTransaction({
    type: 2,
    chainId: 1n,
    nonce: 7n,
    maxPriorityFeePerGas: 1n,
    maxFeePerGas: 9n,
    gasLimit: 21_000n,
    to: address(1),
    value: 5n,
    data: payload,
    accessList: [],
    v: 1n,
    r: 3n,
    s: 4n,
  })
  const code = utf8('code')
  const delta = makeDelta({
    accounts: [
      { address: address(2), after: undefined },
      { address: address(1), after: { nonce: 1n, balance: 10n ** 20n, codeHash: keccak256(code) } },
    ],
    slots: [{ address: address(1), key: word(1), value: word(2) }],
    cleared: [],
    codes: [{ hash: keccak256(code), code }],
  })
  const header = headerFromFields({
    parentHash: toHex(word(9)) as never, ommersHash: word(0), beneficiary: address(3), stateRoot: word(1), transactionsRoot: word(2), receiptsRoot: word(3),
    logsBloom: new Uint8Array(256), difficulty: 0n, number: 12, gasLimit: 30_000_000n, gasUsed: 21_000n, timestamp: 1_700_000_000, extraData: utf8('x'),
    mixHash: word(4), nonce: new Uint8Array(8), baseFeePerGas: 7n, withdrawalsRoot: word(5),
  }) // biome-ignore format: fields
  return {
    block: {
      header,
      transactions: [decodeTransaction(raw)],
      senders: [address(9)],
      ommers: [],
      withdrawals: [{ index: 1n, validatorIndex: 2n, address: address(4), amount: 3n }],
    },
    receipts: [
      {
        type: 2,
        outcome: { status: 1 },
        cumulativeGasUsed: 21_000n,
        logs: [{ address: address(1), topics: [word(6)], data: payload }],
      },
    ],
    delta,
    deltaHash: deltaHash(delta),
    senders: 'claimed',
    source: 'execute',
    level: 'receipts',
  }
}

test('encodeFrame and decodeFrame round-trip a frame', () => {
  const frame = sample(utf8('payload'))
  assert.deepEqual(decodeFrame(encodeFrame(frame, zstd), zstd), frame)
})

test("decodeFrame accepts only the access list that the block's header commits to", () => {
  const frame = createChainBuilder().next({ accessList: Uint8Array.of(0xc0) })
  const other = Uint8Array.of(0xc1, 0xc0)
  assert.deepEqual(decodeFrame(encodeFrame(frame, zstd), zstd).accessList, frame.accessList)
  for (const wrong of [frame, sample(utf8('before Amsterdam'))])
    assert.throws(
      () => decodeFrame(encodeFrame({ ...wrong, accessList: other }, zstd), zstd, 'covered'),
      /does not commit to the access list/,
    )

  // This section claims the right digest, but has other bytes.
  const altering = {
    ...zstd,
    compress: (raw: Uint8Array) => zstd.compress(raw === frame.accessList ? utf8('x') : raw),
  }
  assert.throws(() => decodeFrame(encodeFrame(frame, altering), zstd, 'covered'), /do not have the digest/)
})

test('a frame without preimages round-trips with hashed keys', () => {
  const { delta, ...frame } = sample(utf8('payload'))
  const { preimages: _, ...hashed } = delta
  const expected = { ...frame, delta: hashed, before }
  assert.deepEqual(decodeFrame(encodeFrame(expected, zstd), zstd), expected)
})

test('decodeFrame rejects preimages that are altered, missing or truncated', () => {
  const frame = sample(utf8('payload'))
  const preimages = preimagesOf(frame.delta)
  for (const name of ['addresses', 'slotAddresses', 'slotKeys'] as const) {
    const keys = preimages[name]
    for (const spoiled of [keys.with(0, 1), keys.subarray(1), new Uint8Array()]) {
      const delta = { ...frame.delta, preimages: { ...preimages, [name]: spoiled } }
      assert.throws(() => decodeFrame(encodeFrame({ ...frame, delta }, zstd), zstd), Fault, name)
    }
  }
})

test('checkFrame rejects a frame whose feed records have another block, parent, delta or digest', () => {
  const frame = sample(utf8('payload'))
  const bytes = encodeFrame(frame, zstd)
  const block = refOf(frame.block.header)
  const named = {
    block,
    parent: frame.block.header.parentHash,
    level: frame.level,
    frameDigest: frameDigestOf(bytes),
    deltaHash: toHex(frame.deltaHash),
  }
  const other = toHex(word(1)) as BlockHash
  const verdict = (wrong: object) => checkFrame(bytes, { ...named, ...wrong }, 'digest', zstd).kind
  assert.equal(verdict({}), 'good')
  for (const wrong of [
    { block: { ...block, hash: other } },
    { block: { ...block, number: block.number + 1 } },
    { parent: other },
    { deltaHash: other },
    { frameDigest: other },
  ])
    assert.equal(verdict(wrong), 'bad', JSON.stringify(wrong))
})

test('a frame of an attached feed round-trips with the previous values of its delta', () => {
  const frame: Frame = { ...sample(utf8('payload')), before, source: 'proofs' }
  assert.deepEqual(decodeFrame(encodeFrame(frame, zstd), zstd), frame)
})

test('decodeFrame rejects previous values that do not match the delta', () => {
  const rejected = (spoiled: Partial<ValuesBefore>, reason: RegExp): void => {
    const bytes = encodeFrame({ ...sample(utf8('payload')), before: { ...before, ...spoiled } }, zstd)
    assert.throws(() => decodeFrame(bytes, zstd), reason)
  }
  const length = /length of a column does not match the delta/
  rejected({ exists: Uint8Array.of(0) }, length)
  rejected({ nonces: new Uint8Array(15) }, length)
  rejected({ balances: new Uint8Array(96) }, length)
  rejected({ codeHashes: new Uint8Array(32) }, length)
  rejected({ slotValues: new Uint8Array() }, length)
  rejected({ exists: Uint8Array.of(0, 2) }, /exists flag is not 0 or 1/)
  rejected({ exists: Uint8Array.of(0, 0) }, /a non-existent account has non-zero fields/)
})

test('encodeFrame reproduces the recorded frame of schema 2 byte for byte', () => {
  const recorded = readFileSync(join(import.meta.dirname, 'testdata', 'frame-v2.bin'))
  // Returns the recorded bytes of each section, because another version of zstd may compress differently.
  const sections = new Map<string, Uint8Array>()
  const remembering: Compressor = {
    codec: 'zstd',
    decompress(codec, data, rawLength) {
      const raw = zstd.decompress(codec, data, rawLength)
      sections.set(toHex(raw), data)
      return raw
    },
    compress: (raw) => sections.get(toHex(raw)) ?? assert.fail('a section has other raw bytes'),
  }
  assert.deepEqual(encodeFrame(decodeFrame(recorded, remembering), remembering), new Uint8Array(recorded))
})

test('decodeFrame rejects a flipped bit unless it has no effect', () => {
  const frame: Frame = { ...sample(utf8('payload')), before }
  const bytes = encodeFrame(frame, zstd)
  for (let at = 0; at < bytes.length; at++) {
    const corrupted = Uint8Array.from(bytes)
    corrupted[at] = (corrupted[at] as number) ^ (1 << (at % 8))
    let read: Frame
    try {
      read = decodeFrame(corrupted, zstd)
    } catch {
      continue
    }
    // Not covered by the digests: the level, the source, the header (whose hash identifies the block), plain
    // fields outside the sections, and whether previous values are present.
    assert.deepEqual(
      { delta: read.delta, receipts: read.receipts, senders: read.block.senders },
      { delta: frame.delta, receipts: frame.receipts, senders: frame.block.senders },
      `byte ${at}`,
    )
    if (read.before !== undefined) assert.deepEqual(read.before, before, `byte ${at}`)
  }
})

test('the parts from splitFrame reassemble into the same frame', () => {
  const payload = concatBytes(
    ...Array.from({ length: 60_000 }, (_, i) => keccak256(word(i % 256).with(0, i >> 8))),
  )
  const frame = sample(payload)
  const bytes = encodeFrame(frame, zstd)
  const { header } = frame.block
  const parts = splitFrame({
    block: refOf(header),
    parent: header.parentHash,
    deltaHash: toHex(frame.deltaHash),
    level: 'receipts',
    bytes,
  })
  assert.equal(parts.length, Math.ceil(bytes.length / PART_BYTES_MAX))
  assert.ok(parts.length > 1)
  assert.deepEqual(decodeFrame(concatBytes(...parts.map((part) => part.bytes)), zstd), frame)
})

const hash = fc.uint8Array({ minLength: 32, maxLength: 32 }).map((bytes) => toHex(bytes) as never)
const ref = fc.record({ number: fc.nat(), hash })
const level = fc.constantFrom('none' as const, 'receipts' as const, 'root' as const, 'hash' as const)
const bytes = fc.uint8Array({ maxLength: 64 })
const startBlock = fc.record(
  {
    chainConfig: fc.string(),
    hashesBelow: fc.integer({ min: 0, max: 256 }).map((count) => new Uint8Array(32 * count)),
    safe: ref,
    finalized: ref,
  },
  { requiredKeys: ['chainConfig', 'hashesBelow'] },
)
const body = fc.oneof(
  fc.record(
    {
      kind: fc.constant('generation' as const),
      chainId: fc.bigInt(1n, 2n ** 64n),
      genesisHash: hash,
      networkId: fc.bigInt(1n, 2n ** 63n),
      generation: fc.integer({ min: 1, max: 9 }),
      base: ref,
      baseHeader: bytes,
      baseStateRoot: hash,
      settings: fc.constantFrom({}, { allowRewind: true as const }),
      startBlock,
    },
    {
      requiredKeys: [
        ...(['kind', 'chainId', 'genesisHash', 'generation', 'base', 'baseHeader'] as const),
        ...(['baseStateRoot', 'settings'] as const),
      ],
    },
  ),
  fc.record({
    kind: fc.constant('framePart' as const),
    block: ref,
    parent: hash,
    frameDigest: hash,
    deltaHash: hash,
    level,
    index: fc.constant(0),
    count: fc.constant(3),
    bytes,
  }),
  fc.record({
    kind: fc.constant('headEvent' as const),
    head: ref,
    safe: ref,
    finalized: ref,
  }),
  fc.record({
    kind: fc.constant('headEvent' as const),
    head: ref,
    receivedAtMs: fc.integer({ min: 1 }),
    claims: fc.array(
      ref.map((block) => block.hash),
      { minLength: 1 },
    ),
    previousHead: ref.map((block) => block.hash),
    suggestedTip: fc.maxSafeNat(),
  }),
  fc.record({
    kind: fc.constant('heartbeat' as const),
    phase: fc.constantFrom(
      'syncing' as const,
      'serving' as const,
      'maintaining' as const,
      'draining' as const,
    ),
    head: ref,
    client: fc.record(
      { id: fc.string(), version: fc.string(), enode: fc.string({ minLength: 1 }) },
      { requiredKeys: ['id', 'version'] },
    ),
    healing: fc.constant(true as const),
    usesClaims: fc.constant(true as const),
    settings: fc.record(
      { gasCap: fc.maxSafeNat(), logQueryLimit: fc.nat(1), dialect: fc.nat() },
      { requiredKeys: ['gasCap'] },
    ),
  }),
  fc.record({
    kind: fc.constant('maintenanceLease' as const),
    lease: fc.bigInt(0n, 2n ** 64n - 1n),
    client: fc.string(),
    reason: fc.string(),
    others: fc.nat(9),
    alarmAfterMs: fc.nat(),
    override: fc.boolean(),
  }),
  fc.record({ kind: fc.constant('maintenanceRelease' as const), lease: fc.bigInt(0n, 2n ** 64n - 1n) }),
  fc.constant({ kind: 'schemaRaise' as const }),
  fc.record({ kind: fc.constant('rebase' as const), after: ref, base: ref, baseHeader: bytes, startBlock }),
)
const record: fc.Arbitrary<FeedRecord> = fc.record({
  schema: fc.integer({ min: RECORD_VERSIONS_READ.from, max: RECORD_VERSIONS_READ.to }),
  cluster: fc.string(),
  producer: fc.string(),
  epoch: fc.nat(),
  incarnation: fc.bigInt(0n, 2n ** 64n - 1n),
  sequence: fc.nat(),
  body,
})

test('decodeRecord refuses a feed with a master quorum or a fence, and names the remedy', async () => {
  const generation =
    (await fc.sample(record, { numRuns: 500 })).find(({ body }) => body.kind === 'generation') ??
    assert.fail()
  const message = fromBinary(RecordSchema, encodeRecord(generation))
  const withQuorum = (quorum: number): FeedRecord => {
    assert.ok(message.body.case === 'generation' && message.body.value.settings)
    message.body.value.settings.$unknown = [{ no: 1, wireType: 0, data: Uint8Array.of(quorum) }]
    return decodeRecord(toBinary(RecordSchema, message))
  }
  assert.deepEqual(withQuorum(1), decodeRecord(encodeRecord(generation)))
  assert.throws(() => withQuorum(2), /master quorum.*new generation/)
  assert.throws(
    () => decodeRecord(toBinary(RecordSchema, { ...message, kind: 'fence' })),
    /fence.*new generation/,
  )
})

test('decodeRecord returns writtenAtMs only if the producer set it', async () => {
  const [untimed] = await fc.sample(record, { numRuns: 1 })
  assert.ok(untimed)
  const timed = { ...untimed, writtenAtMs: 1_700_000_000_000 }
  assert.equal(decodeRecord(encodeRecord(timed)).writtenAtMs, timed.writtenAtMs)
  assert.equal('writtenAtMs' in decodeRecord(encodeRecord(untimed)), false)
})

test('encodeRecord and decodeRecord round-trip any record', async () => {
  await fc.assert(
    fc.property(record, (value) =>
      assert.deepEqual(decodeRecord(encodeRecord(value)), structuredClone(value)),
    ),
  )
})

test('decodeRecord rejects truncated or excess ancestor hashes of a start block', async () => {
  const [example] = await fc.sample(
    record.filter(({ body: { kind } }) => kind === 'generation'),
    { numRuns: 1 },
  )
  assert.ok(example?.body.kind === 'generation')
  for (const length of [31, 33, 257 * 32]) {
    const spoiled = { chainConfig: '{}', hashesBelow: new Uint8Array(length) }
    const encoded = encodeRecord({ ...example, body: { ...example.body, startBlock: spoiled } })
    assert.throws(() => decodeRecord(encoded), { code: 'codec/malformed' })
  }
})

test('decodeRecord has distinct Faults for a newer or older schema, an unknown kind and random bytes', () => {
  const code = (act: () => unknown): string => {
    try {
      act()
    } catch (error) {
      return (error as Fault).code
    }
    return 'nothing was thrown'
  }
  const made = (fields: object) =>
    toBinary(
      RecordSchema,
      create(RecordSchema, { schema: RECORD_VERSIONS_READ.to, kind: 'heartbeat', ...fields }),
    )
  assert.equal(
    code(() => decodeRecord(made({ schema: RECORD_VERSIONS_READ.to + 1 }))),
    'codec/newer-schema',
  )
  assert.equal(
    code(() => decodeRecord(made({ schema: 1 }))),
    'codec/old-schema',
  )
  assert.equal(
    code(() => decodeRecord(made({ kind: 'settings' }))),
    'codec/unknown-kind',
  )
  assert.equal(
    code(() => decodeRecord(made({}))),
    'codec/malformed',
  )
  assert.equal(
    code(() => decodeRecord(Uint8Array.of(255, 255, 255))),
    'codec/malformed',
  )
})
