/** Samples of the `link` and `state` services, which replicas and masters offer. */
import assert from 'node:assert/strict'
import { PARTS } from '#ethereum/chain/part.ts'
import { TRACE_FORMATS } from '#ethereum/chain/trace-format.ts'
import { encodeCall } from '#gateway/forward/master-request.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { silent } from '#base/io/logger.ts'
import type { Connection } from '#base/io/net/transport.ts'
import { createMemoryTransport } from '#base/io/testing/memory-transport.ts'
import { Fault, faultCode, toFaultCode } from '#base/lib/fault.ts'
import { toConditionCode } from '#base/telemetry/condition-table.ts'
import { createPrng } from '#base/lib/prng.ts'
import { openExchange, serveExchange } from '#cluster/net/exchange.ts'
import { listenForServices } from '#cluster/net/listen.ts'
import { createBufferPool } from '#base/lib/buffer-pool.ts'
import { concatBytes, fromUtf8, utf8 } from '#base/lib/bytes.ts'
import { decodeMember, encodeMember, MEMBER_ROLES } from '#cluster/link/codec/hello.ts'
import {
  decodeToCaller,
  decodeToServer,
  encodePiece,
  encodeToCaller,
  encodeToServer,
  LINK_PHASES,
  REJECT_REASONS,
  type ToCaller,
} from '#cluster/link/codec/link.ts'
import {
  type AbsenceQuery,
  PROVE_ABSENCE,
  RECORD_TRANSACTION,
} from '#cluster/link/codec/sent-transactions.ts'
import {
  CLIENT_HEAD,
  CLIENT_STATES,
  type MasterResponse,
  type MasterStatus,
  readMasterResponse,
  RESOURCES,
  SIDE_CHAINS,
  writeMasterResponse,
} from '#cluster/link/codec/master-status.ts'
import { BlockMemo } from '#cluster/link/codec/bytes.ts'
import {
  createResponseCollector,
  encodeResponse,
  readStreamStart,
  responseText,
} from '#cluster/link/codec/response.ts'
import {
  createStateRequester,
  createStateResponder,
  type StateHandlers,
} from '#cluster/link/codec/state-sync.ts'
import type { FilterRequest } from '#cluster/link/filter-records.ts'
import { withFilterStore } from '#cluster/link/filter-store.ts'
import { LINK_VERSIONS, STATE_VERSIONS } from '#cluster/net/versions.ts'
import { RETRY_CAUSES, type RpcResponse } from '#ethereum/rpc/server/response.ts'
import { asJson, openLoop } from './connections.ts'
import {
  assertSame,
  blockOf,
  bytesOf,
  each,
  type Format,
  hashOf,
  HEAD,
  membersOf,
  messages,
  partOf,
  type Sample,
} from './sample.ts'

const inLink = (table: string) => membersOf('cluster/link/codec/link.ts', `const ${table} = `)

const member = { chainId: 1, genesisHash: hashOf(0), generation: 2, streams: 3, recordVersion: 4 }
const MEMBERS = messages(
  'member',
  { encode: encodeMember, decode: decodeMember },
  {
    ...each('role', MEMBER_ROLES, (role) => ({ ...member, role })),
    ...each('holds', PARTS, (holds) => ({
      ...member,
      role: 'replica',
      holds,
      keepsTrie: true,
      feed: 'f',
      isDevNode: true,
    })),
    // A gateway of release 0.3.0 skips this option.
    clientAge: { ...member, role: 'master', clientAgeMs: 5 },
  },
)

const request = { kind: 'request', id: 1, deadlineMs: 2, body: utf8('{}') } as const
const TO_SERVER = messages(
  'toServer',
  { encode: encodeToServer, decode: (bytes) => decodeToServer(bytes), kinds: inLink('TO_SERVER') },
  {
    request: { ...request, head: undefined },
    'request.full': { ...request, head: HEAD, traceparent: '00-ab-cd-01', callerKey: 3 },
    cancel: { kind: 'cancel', id: 1 },
    requestFeedEnd: { kind: 'requestFeedEnd', nonce: 1 },
    consumed: { kind: 'consumed', id: 1, bytes: 2 },
    wantMoves: { kind: 'wantMoves' },
    ...each('wantPending', inLink('PENDING_FORMS'), (form) => ({ kind: 'wantPending', form })),
    subscribe: { kind: 'subscribe', id: 1, params: '["syncing"]' },
    unsubscribe: { kind: 'unsubscribe', id: 1 },
    ...each('setPace', inLink('PACES'), (pace) => ({ kind: 'setPace', pace })),
  },
)

const status = {
  kind: 'status', applied: 1, head: HEAD, announcedNumber: undefined, verifiedNumber: undefined, inFlight: 2, historyFrom: 3,
  chainFrom: 4, passed: [], hasPartialState: false, syncProgress: [],
} as const // biome-ignore format: fields
const client = { state: 'connected', number: 3, behind: 4 } as const
const master: MasterStatus = {
  kind: 'masterStatus',
  phase: 'ready',
  applied: 1,
  head: undefined,
  passed: [],
  inFlight: 2,
  client,
}
const profile = { version: 'Geth', source: 'witness', oldest: {} }
const chain = {
  clientId: 'n1', blocks: [HEAD.head, blockOf(299)], safe: HEAD.safe, finalized: HEAD.finalized, blockTimeMs: 5, provenNumber: 6,
  callsMax: 8,
} as const // biome-ignore format: fields

const TO_CALLER = messages<ToCaller>(
  'toCaller',
  {
    encode: (message) =>
      message.kind === 'piece'
        ? concatBytes(...encodePiece(message.id, { last: message.last, parts: [message.bytes] }))
        : encodeToCaller(message),
    decode: decodeToCaller,
    kinds: inLink('TO_CALLER'),
  },
  {
    ...each('status', LINK_PHASES, (phase) => ({ ...status, phase })),
    'status.full': {
      ...status, phase: 'ready', announcedNumber: 5, verifiedNumber: 6, feedFirst: 7, feedCoverSeconds: 8, feedSilentSeconds: 9,
      conditions: ['a/b', 'c/d'].map(toConditionCode), passed: [HEAD], headAgeMs: 10, stalls: 11, hasPartialState: true, backfilledFrom: 12, joinFrom: 13,
      syncProgress: [{ what: 'state', permille: 14, secondsLeft: 15 }], settings: 'gasCap=1',
      rollbacks: { head: 16, safe: 17, headFrom: 18, safeFrom: 19 },
    }, // biome-ignore format: fields
    ...each('masterStatus', membersOf('cluster/link/codec/master-status.ts', 'const PHASES = '), (phase) => ({
      ...master,
      phase,
    })),
    ...each('masterStatus.client', CLIENT_STATES, (state) => ({ ...master, client: { ...client, state } })),
    ...each('masterStatus.sideChains', SIDE_CHAINS, (sideChains) => ({
      ...master,
      client: { ...client, profile: { ...profile, sideChains } },
    })),
    ...each('masterStatus.oldest', RESOURCES, (resource) => ({
      ...master,
      client: {
        ...client,
        profile: {
          ...profile,
          sideChains: 'kept',
          isOtherClient: true,
          oldest: { [resource]: 5 },
          oldestReceipts: 6,
        },
      },
    })),
    'masterStatus.disproved': { ...master, client: { ...client, chain: { ...chain, isDisproved: true } } },
    ...each('masterStatus.traceFormat', TRACE_FORMATS, (traceFormat) => ({ ...master, traceFormat })),
    'masterStatus.full': {
      ...master, head: HEAD, passed: [HEAD], leader: 'm1', conditions: [toConditionCode('a/b')], mismatch: 'm1 and m2 differ',
      stopped: { block: 6, text: 'stopped' }, rules: { reason: 'a fork', matched: 7, remedy: 'upgrade' },
      portable: { state: 'suspended', samples: 8, problem: 'refused', difference: 'a call' },
    }, // biome-ignore format: fields
    piece: { kind: 'piece', id: 1, last: true, bytes: bytesOf(2) },
    notHeld: { kind: 'notHeld', id: 1 },
    fetching: { kind: 'fetching', id: 1, units: 2 },
    ...each('rejected', REJECT_REASONS, (reason) => ({ kind: 'rejected', id: 1, reason })),
    feedEnd: { kind: 'feedEnd', nonce: 1, next: 2 },
    headMoved: {
      kind: 'headMoved',
      position: 1,
      isDirect: true,
      change: {
        join: blockOf(2),
        removed: [
          { number: 4, hash: hashOf(9) },
          { number: 3, hash: hashOf(8) },
        ],
        added: [blockOf(3), blockOf(4)],
      },
    },
    'headMoved.cut': { kind: 'headMoved', position: 1, change: 'cut' },
    pending: { kind: 'pending', stream: 5, offset: 6, transactions: [{ hash: hashOf(1), ageMs: 2 }] },
    'pending.full': {
      kind: 'pending',
      stream: 5,
      offset: 6,
      transactions: [
        { hash: hashOf(1), ageMs: 2, json: '{}' },
        { hash: hashOf(3), ageMs: 4 },
      ],
    },
    ...each('subscription', inLink('SUBSCRIPTION_EVENTS'), (event) => ({
      kind: 'subscription',
      id: 1,
      event,
      json: utf8('{}'),
    })),
  },
)

const RESPONSES = messages<RpcResponse>(
  'response',
  {
    encode: (response) => concatBytes(...encodeResponse(response)),
    decode(bytes, expected) {
      if (expected.items[0]?.kind !== 'streamed')
        return createResponseCollector(createBufferPool(1 << 20)).add({ id: 1, last: true, bytes })
      // The content of a stream follows in further pieces.
      return { ...(readStreamStart(bytes, new BlockMemo(), 0) ?? assert.fail()).head, items: expected.items }
    },
    kinds: membersOf('cluster/link/codec/response.ts', 'const KINDS = '),
  },
  {
    responded: {
      batch: true,
      block: blockOf(1),
      verifiedNumber: 2,
      items: [
        { kind: 'responded', json: '{}' },
        { kind: 'responded', json: '[]', usedClient: true },
        { kind: 'responded', json: '0', isPortable: true },
      ],
    },
    silent: { batch: false, items: [{ kind: 'silent' }] },
    forward: {
      batch: false,
      items: [
        {
          kind: 'forward',
          reason: 'batch_size',
          otherwise: '{}',
          blocks: [blockOf(1), undefined],
          prunedBelow: 2,
        },
      ],
    },
    ...each('retry', RETRY_CAUSES, (cause) => ({
      batch: false,
      items: [{ kind: 'retry', json: '{}', cause, block: 1 }],
    })),
    streamed: { batch: false, block: blockOf(1), items: [{ kind: 'streamed', stream: undefined as never }] },
  },
)

type ForMaster = NonNullable<Parameters<typeof encodeCall>[2]>
/** A master reads these fields of the JSON one by one, so the sample shows them as a gateway writes them. */
const FOR_MASTER: Required<Omit<ForMaster, 'hasRun' | 'cause' | 'countsLogs'>> = {
  at: { number: '0x1', hash: hashOf(1) }, reportHeadFrom: 2, finalized: 3, blockNumber: 4, isTrusted: true, traceFormat: 'geth',
  transaction: { hash: hashOf(5), senderNonce: { from: '0x06', nonce: 7 }, isRebroadcast: true, wasDelivered: true },
} // biome-ignore format: fields
const absence: AbsenceQuery = { hash: hashOf(1), chainFrom: 2, head: blockOf(3), finalized: 4 }
const MASTER_CALLS = messages<{ readonly method: string; readonly params: unknown } & ForMaster>(
  'masterCall',
  {
    encode: ({ method, params, ...more }) => encodeCall(method, params, more),
    decode: (bytes) => ({ ...JSON.parse(fromUtf8(bytes)), jsonrpc: undefined, id: undefined }),
  },
  {
    full: { method: RECORD_TRANSACTION, params: [], ...FOR_MASTER },
    // A master of release 0.3.0 ignores this field, and refuses the trace.
    tracedCall: { method: 'trace_call', params: [], hasRun: true },
    // A master of release 0.3.0 ignores this one too.
    selfCheck: { method: 'eth_call', params: [], cause: 'sample' },
    countedLogs: { method: 'eth_getLogs', params: [], countsLogs: true },
    absence: { method: PROVE_ABSENCE, params: [absence] },
    head: { method: CLIENT_HEAD, params: [] },
  },
)

const MASTER_RESPONSES = messages(
  'masterResponse',
  {
    encode: (response: MasterResponse) => utf8(writeMasterResponse(response)),
    decode: (bytes) => readMasterResponse(fromUtf8(bytes)),
  },
  {
    result: { kind: 'result', json: '"0x1"', history: 'cached', isDuplicate: true, bytes: 1 },
    error: { kind: 'error', json: '{"code":3}', errorKind: 'unknownBlock' },
  },
)

/** A filter's id is random, and means nothing by itself. What outlasts a gateway is this record on the replicas. */
const record = {
  kind: 'logs',
  param: { address: '0x01' },
  reads: 1,
  poller: '0x2',
  offsets: [[6, 7]],
  from: { position: 2, step: 3, head: blockOf(4) },
  ageMs: 5,
} as const
const FILTER_REQUESTS: Record<FilterRequest['request'], FilterRequest> = {
  keep: { request: 'keep', id: '0x1', record },
  find: { request: 'find', id: '0x1' },
  end: { request: 'end', id: '0x1' },
}
const filters: Sample = {
  name: 'filters',
  write: () => Object.fromEntries(Object.entries(FILTER_REQUESTS).map(([kind, one]) => [kind, asJson(one)])),
  async check(parts) {
    const store = withFilterStore(createVirtualClock(), () => assert.fail())
    const results = []
    for (const kind of ['find', 'keep', 'end', 'find'])
      results.push(
        JSON.parse(
          responseText((await store(partOf(parts, kind), { callerKey: 1 } as never)) as RpcResponse) ?? '',
        ).result,
      )
    assertSame(results, [null, record, record, 'ended'])
  },
}

const LINK: Format = {
  name: 'link',
  version: LINK_VERSIONS.to,
  samples: [
    ...MEMBERS,
    ...TO_SERVER,
    ...TO_CALLER,
    ...RESPONSES,
    ...MASTER_CALLS,
    ...MASTER_RESPONSES,
    filters,
  ],
}

type Name = keyof StateHandlers
type Handler<N extends Name> = NonNullable<StateHandlers[N]>
type Call = {
  [N in Name]: readonly [
    name: N,
    request: Parameters<Handler<N>>[0],
    response: Awaited<ReturnType<Handler<N>>>,
  ]
}[Name]

/** The request and its response are joined by the request's length, in one byte. */
const stateCalls = {
  async encode([name, values, response]: Call): Promise<Uint8Array> {
    let both: Uint8Array | undefined
    await createStateRequester(async (bytes) => {
      const reply = await createStateResponder({ [name]: () => response })(bytes)
      both = concatBytes(Uint8Array.of(bytes.length), bytes, reply)
      return reply
    })(name, values)
    return both ?? assert.fail()
  },
  async decode(bytes: Uint8Array, [name, values, response]: Call) {
    const end = 1 + (bytes[0] ?? 0)
    let received: unknown
    await createStateResponder({ [name]: (one: unknown) => ((received = one), response) })(
      bytes.subarray(1, end),
    )
    return [name, received, await createStateRequester(async () => bytes.subarray(end))(name, values)]
  },
  kinds: membersOf('cluster/link/codec/state-sync.ts', 'const MESSAGES = '),
}

/** The first byte of a response says whether it is a result. The `status` service has the same one. */
const exchanges: Sample = {
  name: 'exchanges',
  async write() {
    const parts: Record<string, Uint8Array> = {}
    for (const code of ['', 'state-sync/no-source', 'net/request-rejected']) {
      const loop = openLoop()
      serveExchange(loop.connection, async (bytes) =>
        code ? Promise.reject(new Fault(toFaultCode(code), 'no')) : bytes,
      )
      loop.deliver(bytesOf(1))
      await createVirtualClock().advance(0)
      parts[code || 'result'] = loop.sent[0] ?? assert.fail()
    }
    return parts
  },
  async check(parts) {
    const clock = createVirtualClock()
    const deps = { clock, transport: createMemoryTransport(clock), random: createPrng(1) }
    for (const [outcome, response] of Object.entries(parts)) {
      const take = (connection: Connection) => connection.onMessage(() => connection.send(response))
      const services = { state: { versions: STATE_VERSIONS, secret: undefined } }
      await listenForServices(
        outcome,
        { name: 'r1', services, about: () => new Uint8Array() },
        { ...deps, logger: silent, take },
      )
      const target = { address: outcome, role: 'replica', name: 'r2', secret: undefined } as const
      const result = openExchange(target, deps, new AbortController().signal)
        .then((exchange) => exchange(bytesOf(9)))
        .catch(faultCode)
      await clock.advance(100)
      assertSame(await result, outcome === 'result' ? bytesOf(1) : outcome)
    }
  },
}

const rows = [{ key: bytesOf(10), value: bytesOf(20) }]
const STATE: Format = {
  name: 'state',
  version: STATE_VERSIONS.to,
  samples: [
    exchanges,
    ...messages('call', stateCalls, {
      range: [
        'range',
        { from: bytesOf(1) },
        { since: blockOf(2), readAt: blockOf(3), packs: bytesOf(4), to: bytesOf(5) },
      ],
      rows: ['rows', { from: bytesOf(1) }, { first: 2, readAt: blockOf(3), rows, next: bytesOf(4) }],
      codes: ['codes', { hashes: [bytesOf(1)] }, { codes: [bytesOf(2)] }],
      'trieNodes.feedHead': [
        'trieNodes',
        { block: blockOf(1), wanted: rows, feedHead: 2 },
        { root: bytesOf(3), nodes: [], head: 5 },
      ],
      trieNodes: [
        'trieNodes',
        { block: blockOf(1), wanted: rows, feedHead: undefined },
        { root: bytesOf(3), nodes: [bytesOf(4)], head: 5 },
      ],
      values: [
        'values',
        { feed: 'f', block: blockOf(5), keys: [bytesOf(1)] },
        { head: 2, values: [bytesOf(3)], codes: [bytesOf(4)], stateId: undefined },
      ],
      verifiedValues: [
        'values',
        { feed: 'f', block: blockOf(5), keys: [bytesOf(1)] },
        { head: 2, values: [bytesOf(3)], codes: [bytesOf(4)], stateId: 's' },
      ],
      stateId: ['stateId', {}, { stateId: 's' }],
      slotCount: ['slotCount', { account: bytesOf(1) }, { slots: 2 }],
      ...each('blocks', membersOf('cluster/link/codec/state-sync.ts', 'const CLAIMS = '), (claim) => [
        'blocks',
        { newest: 1, count: 2 },
        { frames: [bytesOf(3)], from: 4, to: 5, rank: 6, claim },
      ]),
      joinPoint: ['joinPoint', {}, { point: bytesOf(1) }],
      headPoint: ['headPoint', {}, { point: bytesOf(1), verified: blockOf(2), isWithoutRules: true }],
      prestate: ['prestate', { rlp: bytesOf(1), senders: [bytesOf(2)], chainConfig: '{}' }, { rows }],
      listObjects: [
        'listObjects',
        { folder: 'chunks' },
        { listed: [{ file: 'a', bytes: 1, writtenAtMs: 2 }] },
      ],
      getObject: [
        'getObject',
        { name: 'chunks/a', offset: 1, callerName: 'r1' },
        { piece: bytesOf(2), isLast: true, isBusy: false },
      ],
      getSealedObject: [
        'getSealedObject',
        { name: 'chunks/a', offset: 1, callerName: '' },
        { piece: bytesOf(2), isLast: true, isBusy: false },
      ],
      segments: [
        'segments',
        { cutAt: 1 },
        { listing: '{}', from: 2, to: 3, rank: 4, claim: 'fetching', progress: 5 },
      ],
      accuse: ['accuse', { reason: 'r' }, {}],
      enode: ['enode', {}, { enode: 'enode://a' }],
      admit: ['admit', { id: bytesOf(1) }, {}],
    }),
  ],
}

export const LINK_FORMATS = [LINK, STATE]
