/**
 * Lists every fixed limit on a size or a count, and every constant of 16 MiB or more. Whoever adds one must decide
 * whether the chain alone can exceed it, and if so say in docs/reference/large-data.md what happens then.
 */
import assert from 'node:assert/strict'
import { globSync, readFileSync } from 'node:fs'
import { join, parse } from 'node:path'
import test from 'node:test'
import { registry } from '#cli/commands.ts'
import { loadCommands } from '#cli/command.ts'

/** The limits of each row of that page. A constant has the name of its file in front. */
const ON_CHAIN_DATA = {
  'trace or simulation': 'spoolsBytesMax',
  "tracer's other memory": 'traceBytesMax',
  'forwarded response': 'unspooledResponseBytesMax large-responses:STREAMED_BYTES_MIN',
  "upstream's response": 'upstreamResponseBytesMax',
  'response in a batch': 'bufferedResponseBytesMax forwardedBytesMax',
  'WebSocket response or `traceChain` notification': 'response-texts:BUFFERED_BYTES_MAX',
  'witness, block or receipts that a master reads': 'client-limits:RESPONSE_BYTES_MAX',
  'frame on the feed': 'transport:MESSAGE_BYTES_MAX segment:RECORD_BYTES_MAX',
  'state that a replica fetches for a trace': 'fetchedResponseBytesMax stateFetchesMax peerFetchBytesMax',
  'logs of one block': 'logPageBytesMax filterChangesBytesMax',
  'state changes of one block': 'statePageKeysMax stateBacklogBytesMax',
  '`drover_getBlockDelta`': 'deltaKeysMax',
  'EVM memory': 'callMemoryBytesMax',
  'state of a side chain': 'sideChainBlocksMax',
  'genesis file': 'genesisBytesMax genesisEntriesMax genesis:GENESIS_CHARACTERS_MAX',
  'struct logs from a node': 'nodeTraceBytesMax',
  'section of a frame': 'section:SECTION_BYTES_MAX client-json:BYTES_MAX',
  'one transaction or receipt': 'instance:INPUT_BYTES_MAX',
  'trie difference of a block without rules': 'diff-states:DIFF_LIMITS',
  'forwarded transaction or receipt by hash': 'response:COLLECTED_BYTES_MAX',
  'notifications that wait': 'queuedNotificationsBytesMax unsentMessagesBytesMax',
  reorg: 'reorgDepthMax',
  'replay from a cursor': 'replayBlocksMax removedBlocksMax headerReadsMax',
  'response that `drover compare` reads, or snapshot object from a peer':
    'endpoint:RESPONSE_BYTES_MAX peer:OBJECT_BYTES_MAX',
}
/** The others, by what they bound. */
const OTHERS = {
  requests: `headBytesMax scarceHeadBytesMax http2HeadBytesMax
    nodeTraceBlocksMax nodeBundleCallsMax bodyContainersMax receiptHashesMax storageSlotsMax
    proofKeysMax simulatedBlocksMax simulatedBlockCallsMax simulatedCallsMax
    rangeSlotsMax clientSubscriptionBytesMax txPoolSearchesMax
    gethTraceFilterBlocksMax gethTraceFilterTracesMax gethTracedCallsMax nodeSimulatedBlocksMax
    nodeSimulatedEntriesMax nodeOverridesMax nodeOverrideDepthMax nodeAuthorizationsMax nodeBlobsMax
    exchange:REQUEST_BYTES_MAX settings:BATCH_RESPONSE_BYTES_MAX`,
  queues: `prefetchedWitnessesMax prefetchedWitnessBytesMax fetch-ahead:AHEAD_MAX chain-notifications:KEPT_MAX
    heldBytesMax unreadBytesMax stalledBytesMax clientCallsQueuedMax
    recentPendingTransactionsMax backlogBytesMax receivedMessagesBytesMax largeBodiesBytesMax
    callerLargeBodiesBytesMax subscriptionBytes computeQueueBytesMax
    suspendedBytesMax pausedScanBytesMax waitingBatchBytesMax filterRecordsBytesMax stalledReadsMax
    trackedTransactionsMax trackedTransactionsBytesMax pendingTransactionsMax upstreamCallsMax
    linkCallsMax linkTransactionsMax auditQueueBytesMax links:QUEUED_BYTES_MAX
    publish-queue:QUEUED_BYTES_MAX segmented-log:PENDING_BYTES_MAX http:QUEUED_BYTES_MAX caller:OUTBOX_BYTES_MAX local:CACHED_BYTES_MAX
    filter-methods:ALWAYS_HELD_BYTES request-slots:LATE_BYTES_MAX inbox:WINDOW_BYTES socket-session:BUFFERED_BYTES_MAX`,
  caches: `sentTransactionsMax sentTransactionsPerCallerMax historyCacheBytesMax fetchedStateBytesMax
    host:EMPTY shared-logs:BYTES_MAX shared-reads:BYTES_MAX filter-cache:CHARACTERS_MAX recent-transactions:CHARACTERS_MAX
    diff-states:CACHE_BYTES_MAX code-cache:BYTES_MAX subscriptions:CACHE_BYTES_MAX
    evm:CODE_CACHE_BYTES cachedTraceBlocksMax onDemandWindowBytes onDemandStateBytesMax members:POOLED_BYTES_MAX`,
  resources: `diskReserveBytes pruningReserveBytes mapBytesMax memoryReserveBytesMax snapshotHistoryBytesMax
    idle-release:GROWN_BYTES_MIN memory:AMPLE_BYTES disk-floor:LOW_FLOOR_BYTES
    writeback:HEADROOM_BYTES checkpointBytes unsyncedBytesMax`,
  steps: `segmented-log:GROUP_BYTES_MAX trace-output:CHECK_EVERY_BYTES large-responses:CHECK_EVERY_BYTES
    dump-file:PIECE_BYTES_MAX prepare-range:RANGE_BYTES_MAX build:CLEAR_BYTES_MAX limits:SEGMENT_BYTES_MAX`,
  cluster: `membersMax controlPutsMax controlRequestBytesMax controlListMax controlListBytesMax
    controlMembersMax controlSizeBytesMax http-request:RESPONSE_LENGTH_MAX gateway:DOCUMENT_BYTES_MAX`,
}
const UNITS = ['bytes', 'blocks', 'calls', 'gas', 'logs', 'records', 'transactions', 'values']
const LARGE_CONSTANT =
  /const (\w+)(?:: \w+)? = .*\b(?:1[6-9]|[2-9]\d|\d{3,}) (?:\* 1024 \* 1024|<< 20|\* 2 \*\* 20)/g
const ROOT = join(import.meta.dirname, '..', '..')
const read = (path: string): string => readFileSync(join(ROOT, path), 'utf8')

test('every fixed limit is classified by whether the chain alone can exceed it', async () => {
  const limits = (await loadCommands(registry))
    .flatMap((command) => Object.entries(command.limits ?? {}))
    .flatMap(([name, { unit }]) => (UNITS.includes(unit) ? name : []))
  const constants = globSync(['src/**/*.ts', 'crates/*/src/**/*.rs'], { cwd: ROOT })
    .filter((path) => !/\.test\.ts$|\/testing\//.test(path))
    .flatMap((path) =>
      [...read(path).matchAll(LARGE_CONSTANT)].map(([, name]) => `${parse(path).name}:${name}`),
    )
  const found = new Set([...limits, ...constants])
  const listed = new Set(
    Object.values({ ...ON_CHAIN_DATA, ...OTHERS }).flatMap((names) => names.split(/\s+/)),
  )
  assert.deepEqual(
    {
      unlisted: [...found].filter((name) => !listed.has(name)),
      gone: [...listed].filter((name) => !found.has(name)),
    },
    { unlisted: [], gone: [] },
  )
})

test('the reference has a row for each limit that the chain can exceed', () => {
  const rows = [...read('docs/reference/large-data.md').matchAll(/^\| (?!data )(.+?) \|/gm)].map(
    ([, name]) => name,
  )
  assert.deepEqual(rows, Object.keys(ON_CHAIN_DATA))
})
