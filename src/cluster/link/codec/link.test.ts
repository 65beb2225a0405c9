import { type HeadChange, MOVE_BLOCKS_MAX } from '#ethereum/chain/block/head-move.ts'
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { concatBytes, joinParts, toHex, utf8 } from '#base/lib/bytes.ts'
import { type BufferPool, createBufferPool } from '#base/lib/buffer-pool.ts'
import { Fault } from '#base/lib/fault.ts'
import { type ResponseItem, RETRY_CAUSES, type RpcResponse } from '#ethereum/rpc/server/response.ts'
import { FORWARD_REASONS, type ForwardReason } from '#ethereum/rpc/methods/forward-reasons.ts'
import { block } from '#gateway/testing/stub-replica.ts'
import {
  COLLECTED_BYTES_MAX,
  createResponseCollector,
  encodeResponse as responseParts,
  type Piece,
  PIECE_BYTES_MAX,
  piecesOf as pieceParts,
  type ResponseCollector,
} from './response.ts'
import {
  decodeToCaller,
  decodeToServer,
  encodePiece,
  encodeToCaller as encodeShort,
  encodeToServer,
  LINK_PHASES,
  REJECT_REASONS,
  type ToCaller,
  type ToServer,
} from './link.ts'
import { createHeadMemo, type LinkHead, PASSED_HEADS_MAX } from './head.ts'
import { CLIENT_STATES, RESOURCES, SIDE_CHAINS } from './master-status.ts'
import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'

/** Encodes into one array, as a transport would join the parts. */
const encodeJoined = (response: RpcResponse): Uint8Array => concatBytes(...responseParts(response))
const encodeToCaller = (message: ToCaller): Uint8Array =>
  message.kind === 'piece'
    ? concatBytes(...encodePiece(message.id, { last: message.last, parts: [message.bytes] }))
    : encodeShort(message)

/** Returns the pieces of a response as the receiver decodes them. */
function piecesOf(id: number, response: RpcResponse): Piece[] {
  return [...pieceParts(responseParts(response))].map((piece) => {
    const message = decodeToCaller(concatBytes(...encodePiece(id, piece)))
    assert(message.kind === 'piece')
    const { kind: _, ...rest } = message
    return rest
  })
}

const chunks = createBufferPool(1 << 20)

/** Adds a piece and then overwrites its bytes, as a transport that reuses its buffer does. */
function addBorrowed(collector: ResponseCollector, piece: Piece): RpcResponse | undefined {
  const bytes = piece.bytes.slice()
  const response = collector.add({ ...piece, bytes })
  bytes.fill(1)
  return response
}

const record = ((model: never, constraints?: object) =>
  fc.record(model, { noNullPrototype: true, ...constraints } as never)) as typeof fc.record

const u32 = fc.integer({ min: 0, max: 0xffff_ffff })
const u64 = fc.maxSafeNat()
const bytes = fc.uint8Array({ maxLength: 200 })
const hash = fc.uint8Array({ minLength: 32, maxLength: 32 }).map((b) => toHex(b) as BlockHash)
const head: fc.Arbitrary<LinkHead> = fc
  .tuple(u64, fc.array(record({ number: u64, hash }), { minLength: 3, maxLength: 3 }))
  .map(([position, blocks]) => {
    const [finalized, safe, top] = blocks.toSorted((a, b) => a.number - b.number)
    assert(finalized !== undefined && safe !== undefined && top !== undefined)
    return { position, head: top, safe, finalized }
  })
const change: fc.Arbitrary<HeadChange> = fc
  .tuple(fc.nat(), hash, fc.array(hash, { maxLength: 5 }), fc.array(hash, { maxLength: 5 }))
  .map(([number, below, removed, added]) => {
    const above = (blocks: BlockHash[]): BlockRef[] =>
      blocks.map((one, i) => ({ number: number + 1 + i, hash: one }))
    return { join: { number, hash: below }, removed: above(removed).toReversed(), added: above(added) }
  })
const maybe = fc.option(u64, { nil: undefined })

const codes = fc.option(fc.array(fc.constantFrom('store/disk-low', 'feed/unreachable'), { minLength: 1 }), {
  nil: undefined,
})

const toServer: fc.Arbitrary<ToServer> = fc.oneof(
  record({
    kind: fc.constant('request'),
    id: u32,
    head: fc.option(head, { nil: undefined }),
    deadlineMs: u32,
    callerKey: fc.option(u32, { nil: undefined }),
    body: bytes,
  }),
  record({
    kind: fc.constant('request'),
    id: u32,
    head: fc.constant(undefined),
    deadlineMs: u32,
    body: bytes,
    callerKey: u32,
    traceparent: fc.string({ minLength: 1 }),
  }),
  record({ kind: fc.constant('cancel'), id: u32 }),
  record({ kind: fc.constant('requestFeedEnd'), nonce: u32 }),
  record({ kind: fc.constant('consumed'), id: u32, bytes: u32 }),
  record({ kind: fc.constant('wantMoves') }),
  record({ kind: fc.constant('subscribe'), id: u32, params: fc.string() }),
  record({ kind: fc.constant('unsubscribe'), id: u32 }),
  record({ kind: fc.constant('wantPending'), form: fc.constantFrom('none', 'hash', 'full') }),
)
const toCaller: fc.Arbitrary<ToCaller> = fc.oneof(
  record({
    kind: fc.constant('subscription'),
    id: u32,
    event: fc.constantFrom('started', 'notified', 'ended'),
    json: bytes,
  }),
  record({
    kind: fc.constant('status'),
    phase: fc.constantFrom(...LINK_PHASES),
    applied: u64,
    head,
    announcedNumber: maybe,
    verifiedNumber: maybe,
    inFlight: u32,
    historyFrom: u64,
    chainFrom: u64,
    feedFirst: maybe,
    feedCoverSeconds: maybe,
    feedSilentSeconds: maybe,
    conditions: codes,
    passed: fc.array(head, { maxLength: PASSED_HEADS_MAX }),
    headAgeMs: maybe,
    stalls: maybe,
    hasPartialState: fc.boolean(),
    joinFrom: maybe,
    backfilledFrom: maybe,
    syncProgress: fc.array(
      record({ what: fc.constantFrom('state', 'history'), permille: u32, secondsLeft: u32 }),
    ),
  }),
  record({
    kind: fc.constant('masterStatus'),
    phase: fc.constantFrom('ready', 'draining'),
    applied: u64,
    head: fc.option(head, { nil: undefined }),
    passed: fc.array(head, { maxLength: PASSED_HEADS_MAX }),
    inFlight: u32,
    client: fc.oneof(
      record({ state: fc.constantFrom(...CLIENT_STATES), number: u64, behind: u64 }),
      record({
        state: fc.constant('connected'),
        number: u64,
        behind: u64,
        profile: record({
          version: fc.string(),
          source: fc.constant('witness'),
          sideChains: fc.constantFrom(...SIDE_CHAINS),
          oldest: fc.dictionary(fc.constantFrom(...RESOURCES), u64, { noNullPrototype: true }),
          oldestReceipts: u64,
        }),
      }),
    ),
    leader: fc.constantFrom('m1', undefined),
    conditions: codes,
  }),
  record({ kind: fc.constant('piece'), id: u32, last: fc.boolean(), bytes }),
  record({ kind: fc.constant('notHeld'), id: u32 }),
  record({ kind: fc.constant('fetching'), id: u32, units: u32 }),
  record({ kind: fc.constant('rejected'), id: u32, reason: fc.constantFrom(...REJECT_REASONS) }),
  record({ kind: fc.constant('feedEnd'), nonce: u32, next: u64 }),
  record({
    kind: fc.constant('headMoved'),
    position: u64,
    change: fc.oneof(fc.constant('cut' as const), change),
  }),
  record({ kind: fc.constant('headMoved'), position: u64, change, isDirect: fc.constant(true) }),
  record({
    kind: fc.constant('pending'),
    stream: u32,
    offset: u64,
    transactions: fc.array(
      fc.oneof(record({ hash, ageMs: u32 }), record({ hash, ageMs: u32, json: fc.json() })),
    ),
  }),
)

test('every message to a server round-trips', async () => {
  await fc.assert(fc.property(toServer, (m) => assert.deepEqual(decodeToServer(encodeToServer(m)), m)))
})

test('requests that share a HeadMemo round-trip, whichever heads preceded them', async () => {
  const request = record({
    kind: fc.constant('request'),
    id: u32,
    head: fc.nat(2),
    deadlineMs: u32,
    callerKey: u32,
    body: bytes,
  })
  await fc.assert(
    fc.property(fc.array(head, { minLength: 3, maxLength: 3 }), fc.array(request), (heads, requests) => {
      const written = createHeadMemo()
      const read = createHeadMemo()
      for (const one of requests) {
        const message: ToServer = { ...one, head: heads[one.head] as LinkHead }
        const sent = encodeToServer(message, written)
        assert.deepEqual(sent, encodeToServer(message))
        assert.deepEqual(decodeToServer(sent, read), message)
      }
    }),
  )
})

test('every message to a caller round-trips', async () => {
  await fc.assert(fc.property(toCaller, (m) => assert.deepEqual(decodeToCaller(encodeToCaller(m)), m)))
})

test('decoding rejects truncated messages and trailing bytes', async () => {
  await fc.assert(
    fc.property(toCaller, fc.nat(), (message, at) => {
      const whole = encodeToCaller(message)
      const cut = whole.slice(0, at % whole.length)
      const longer = new Uint8Array([...whole, 0])
      for (const wrong of [cut, longer]) assert.throws(() => decodeToCaller(wrong), isLinkFault)
    }),
  )
})

test('decoders either decode arbitrary bytes or throw link/malformed', async () => {
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 300 }), (wild) => {
      for (const decode of [decodeToCaller, decodeToServer])
        try {
          decode(wild)
        } catch (error) {
          assert(isLinkFault(error), String(error))
        }
    }),
  )
})

test('decodeToCaller rejects a head move with too many blocks', () => {
  const blocks = Array.from({ length: MOVE_BLOCKS_MAX + 1 }, (_, i) => ({
    number: i + 1,
    hash: toHex(new Uint8Array(32).fill(i)) as BlockHash,
  }))
  const [join, ...most] = blocks as [BlockRef, ...BlockRef[]]
  const moved = (removed: BlockRef[], added: BlockRef[]): Uint8Array =>
    encodeToCaller({ kind: 'headMoved', position: 1, change: { join, removed, added } })
  decodeToCaller(moved([], most))
  for (const wrong of [moved([], blocks), moved([join], most)])
    assert.throws(() => decodeToCaller(wrong), isLinkFault)
})

const json = fc.string({ unit: 'grapheme', maxLength: 300 })
const item: fc.Arbitrary<ResponseItem> = fc.oneof(
  record({ kind: fc.constant('responded'), json }),
  record({ kind: fc.constant('responded'), json, usedClient: fc.constant(true) }),
  record({ kind: fc.constant('silent') }),
  record({
    kind: fc.constant('forward'),
    reason: fc.constantFrom(...(Object.keys(FORWARD_REASONS) as ForwardReason[])),
    blocks: fc.array(
      fc.option(
        fc.nat().map((number) => block(number)),
        { nil: undefined },
      ),
      { maxLength: 3 },
    ),
    otherwise: json,
  }),
  record({ kind: fc.constant('retry'), json, cause: fc.constantFrom(...RETRY_CAUSES) }),
  record({ kind: fc.constant('retry'), json, cause: fc.constant('early'), block: fc.nat() }),
)
const response = record(
  {
    batch: fc.boolean(),
    items: fc.array(item),
    block: record({ number: u64, hash }),
    verifiedNumber: u64,
  },
  { requiredKeys: ['batch', 'items'] },
)

test('ResponseCollector reassembles interleaved responses', async () => {
  await fc.assert(
    fc.property(fc.array(response, { minLength: 1, maxLength: 5 }), (responses) => {
      const collector = createResponseCollector(chunks)
      const queues = responses.map((a, id) => piecesOf(id, a))
      const got = new Map<number, unknown>()
      while (queues.some((queue) => queue.length > 0))
        for (const queue of queues) {
          const piece = queue.shift()
          const whole = piece && addBorrowed(collector, piece)
          if (piece !== undefined && whole !== undefined) got.set(piece.id, whole)
        }
      assert.deepEqual(
        [...got].toSorted(([a], [b]) => a - b).map(([, a]) => a),
        responses,
      )
    }),
  )
})

test('a large response is split into pieces of at most 64 KiB and reassembled', () => {
  const big = { batch: false, items: [{ kind: 'responded', json: 'é'.repeat(200_000) }] } as const
  const pieces = piecesOf(7, big)
  assert(pieces.length > 6)
  for (const piece of pieces) assert(encodeToCaller({ kind: 'piece', ...piece }).length <= 64 * 1024)
  const collector = createResponseCollector(chunks)
  const response = pieces.map((piece) => addBorrowed(collector, piece)).at(-1)
  const [item] = response?.items ?? []
  assert(response?.batch === false && item?.kind === 'encoded', 'what is long stays bytes')
  assert.deepEqual(joinParts(item.parts), utf8(big.items[0].json))
})

test('ResponseCollector reuses the chunks of freed or dropped responses', () => {
  const pool = createBufferPool(1 << 20)
  const made = new Set<ArrayBufferLike>()
  let lent = 0
  const counted: BufferPool = {
    take(length) {
      const chunk = pool.take(length)
      made.add(chunk.buffer)
      lent++
      return chunk
    },
    release(chunk) {
      pool.release(chunk)
      lent--
    },
  }
  const collector = createResponseCollector(counted)
  for (const length of [9_000, 20_000, 60_000, 160_000, 300_000])
    for (const batch of [false, true]) {
      const parts = [utf8('x'.repeat(length))]
      const items = batch
        ? [{ kind: 'encoded', parts }, { kind: 'silent' }, { kind: 'encoded', parts }]
        : [{ kind: 'encoded', parts }]
      const sent = { batch, items: items as ResponseItem[] }
      const cut = piecesOf(1, sent).slice(0, -1)
      for (const piece of cut) addBorrowed(collector, piece)
      collector.drop(1)
      assert.equal(lent, 0, 'what was dropped')
      const got = piecesOf(1, sent)
        .map((piece) => addBorrowed(collector, piece))
        .at(-1)
      const texts = got?.items.map((item) => (item.kind === 'encoded' ? joinParts(item.parts) : undefined))
      assert.deepEqual(texts, batch ? [parts[0], undefined, parts[0]] : parts)
      assert.ok(batch || lent > 0, 'a single item is in the pool')
      got?.free?.()
      assert.equal(lent, 0, 'what was read')
    }
  assert(made.size > 8 && made.size < 20)
})

test('an encoded item has the same wire format as its JSON text', async () => {
  await fc.assert(
    fc.property(fc.string(), (json) => {
      const parts = [json.slice(0, 3), utf8(json.slice(3, 5)), json.slice(5)]
      const encoded = encodeJoined({ batch: false, items: [{ kind: 'encoded', parts }] })
      assert.deepEqual(encoded, encodeJoined({ batch: false, items: [{ kind: 'responded', json }] }))
    }),
  )
})

test('ResponseCollector limits a batch only by the total buffer size of the link', () => {
  const item: ResponseItem = {
    kind: 'encoded',
    parts: [new Uint8Array(COLLECTED_BYTES_MAX / 2 - 100).fill(7)],
  }
  const collector = createResponseCollector(chunks)
  let response: RpcResponse | undefined
  for (const piece of piecesOf(1, { batch: true, items: [item, item] })) response = collector.add(piece)
  assert.deepEqual(response?.items, [item, item])
})

test('ResponseCollector rejects a response that exceeds the buffer limit', () => {
  const collector = createResponseCollector(chunks)
  const piece = { id: 1, last: false, bytes: new Uint8Array(PIECE_BYTES_MAX) }
  assert.throws(() => {
    for (let i = 0; i <= COLLECTED_BYTES_MAX / PIECE_BYTES_MAX; i++) collector.add(piece)
  }, isLinkFault)
})

function isLinkFault(error: unknown): boolean {
  return error instanceof Fault && error.code === 'link/malformed'
}
