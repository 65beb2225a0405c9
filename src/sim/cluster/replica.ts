/**
 * Runs a production replica as a simulated process: the applier and the RPC threads, connected by message
 * ports, with a store that survives restarts.
 */
import type { Genesis } from '#chain/fork/genesis.ts'
import type { Prng } from '#lib/prng.ts'
import { openScope } from '#lib/scope.ts'
import { createApplierMetrics } from '#replica/sync/metrics.ts'
import { joinAnswerers } from '#replica/rpc/server/answerers.ts'
import {
  type AnswererAsks,
  type ApplierNews,
  BOARD_BYTES,
  createBoard,
} from '#store/progress/shared-status.ts'
import { followFeed } from '#replica/sync/follow/follow-feed.ts'
import { startServing } from '#replica/rpc/server/serving.ts'
import { mailboxPair } from '#sim/net/mailbox.ts'
import type { Network } from '#sim/net/network.ts'
import { feedDoor } from '#sim/net/feed-door.ts'
import { createTransport } from '#sim/net/transport.ts'
import type { StoreDisk, StoreFaults } from '#sim/storage/key-value.ts'
import { stored } from '#sim/storage/stored.ts'
import { uncounted } from '#sim/world/meter.ts'
import type { Program } from '#sim/world/life.ts'
import { openStore } from '#store/open-store.ts'
import { EAGER_MERGES } from '#store/testing/eager-merges.ts'
import { streamAddress } from '#link/codec/link.ts'
import { FEED, linkAddress, SECRET } from './addresses.ts'
import { startColdState } from './cold-state.ts'
import { aborted } from '#lib/abort.ts'
import { type Wrongness, wrongAtLink } from './wrong-replica.ts'

export interface ReplicaParts {
  /** True if the store maintains a state trie. */
  readonly trie: boolean
  /** Number of RPC threads. */
  readonly streams: number
  readonly horizonBlocks: number
  /** Undefined on an attached feed, which starts at a block of a running node. */
  readonly genesis: Genesis | undefined
  /** Base store for state fetched on demand. */
  readonly base: StoreDisk
  readonly masters: readonly string[]
  readonly network: Network
  readonly disk: StoreDisk
  readonly faults: StoreFaults
  readonly random: Prng
  readonly wrongness: Wrongness
}

/** Small enough that some reorgs need several transactions. */
const COMMIT_ROWS_MAX = 60
const CALL_GAS_MAX = 1_000_000
const CALL_TIME_MAX_MS = 1_000
/** Small enough that entries are evicted. */
const CACHE_BYTES = 64 * 1024
const BODY_BYTES_MAX = 64 * 1024
const CLIENT_REQUESTS_MAX = 64

export function replicaProgram(parts: ReplicaParts): Program {
  const { genesis, network } = parts
  return async (life) => {
    const { clock, log } = life
    const id = life.name
    const scope = openScope(id)
    const transport = createTransport(life, network)
    const kv = parts.disk.open(life, parts.faults, parts.random)
    const board = createBoard(new SharedArrayBuffer(BOARD_BYTES))
    const answerers = joinAnswerers()
    const cold =
      genesis === undefined
        ? startColdState(life, { ...parts, disk: parts.base, signal: scope.signal })
        : undefined
    scope.spawn('follow the feed', (signal) =>
      followFeed(
        {
          horizon: { kind: 'blocks', blocks: parts.horizonBlocks },
          staleAfterMs: 300_000,
          verify: 'strict',
          prove: 'receipts',
          commitRowsMax: COMMIT_ROWS_MAX,
        },
        {
          store: openStore(kv, { compress: stored, trie: parts.trie, policy: EAGER_MERGES }),
          board,
          compress: stored,
          clock,
          log,
          metrics: createApplierMetrics(uncounted),
          genesis,
          openLog: feedDoor(FEED, 'replica', { life, network }),
          answerers: answerers.all,
        },
        signal,
      ),
    )
    const serve = (thread: number): Promise<unknown> => {
      const [applierEnd, answererEnd] = mailboxPair<ApplierNews, AnswererAsks>(life)
      answerers.add(applierEnd)
      return startServing(
        {
          id,
          link: streamAddress(linkAddress(id), thread),
          streams: parts.streams,
          clientVersion: 'drover/simulated',
          ...{ serve: 'eager', prove: 'receipts', secret: SECRET },
          callGasMax: CALL_GAS_MAX,
          callTimeMaxMs: CALL_TIME_MAX_MS,
          cacheBytes: CACHE_BYTES,
          bodyBytesMax: BODY_BYTES_MAX,
          callerRequestsMax: CLIENT_REQUESTS_MAX,
        },
        {
          openStore: () => openStore(kv, { compress: stored, base: cold?.base }),
          config: genesis?.config,
          missed: cold?.connect(),
          board,
          applier: answererEnd,
          transport: wrongAtLink(transport, parts.wrongness),
          clock,
          random: life.random,
          log,
          meter: uncounted,
          renderMetrics: () => uncounted.render(),
        },
        scope,
      )
    }
    for (let thread = 0; thread < parts.streams; thread++) await serve(thread)
    await Promise.race([aborted(life.signal), scope.failed])
    await scope.close()
  }
}
