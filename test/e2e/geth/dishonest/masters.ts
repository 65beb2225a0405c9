/** Production masters in the test's process, on a feed in memory that shows what replicas would receive. */
import { randomBytes } from 'node:crypto'
import { readFileSync } from 'node:fs'
import '#test/support/wasm.ts'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import { parseGenesis } from '#ethereum/chain/fork/genesis-file.ts'
import { createPeerDialer } from '#ethereum/devp2p/rlpx/dialer.ts'
import { KeccakStream } from '#ethereum/revm/keccak-stream.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { createHttpClient } from '#base/io/node/http/client.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import { createWebSocketClient } from '#base/io/node/web-socket/client.ts'
import { type Logger, silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import { createMemoryRecordLog } from '#base/io/testing/memory-record-log.ts'
import { decodeFrame } from '#cluster/feed/codec/frame.ts'
import { decodeRecord } from '#cluster/feed/codec/record.ts'
import { createFeedMachine } from '#cluster/feed/fork-choice/machine.ts'
import { createExecutionClient } from '#master/client/client.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import { createInlineFollower } from '#sim/cluster/inline-follower.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { waitFor } from '#test/support/wait.ts'
import { MASTER_DEFAULTS } from '#master/testing/defaults.ts'
import { genesisStore } from '#test/support/genesis-store.ts'

export interface MasterSetup {
  readonly clientUrl: string
  /** Whether it may connect to the node's P2P port. */
  readonly hasPeer?: boolean
  readonly trustRulesAt?: number | undefined
  /** For a master with `--genesis`. `edit` changes the text of the file. */
  readonly store?:
    | {
        readonly genesisFile: string
        readonly edit?: ((text: string) => string) | undefined
      }
    | undefined
}

export interface FeedView {
  readonly head: number | undefined
  readonly headHash: string | undefined
  /** True if two masters have published different changes for a block. */
  readonly hasMismatch: boolean
  /** The number of the block in each master's last head event. */
  readonly reported: readonly (number | undefined)[]
  /** The block at which a master has stopped, according to its last heartbeat. */
  readonly stoppedAt: number | undefined
  /** The last frame of each block number. */
  readonly frames: ReadonlyMap<number, Frame>
}

/** Starts the masters of a feed. */
export function startMasters(setups: readonly MasterSetup[], feed: RecordLog = createMemoryRecordLog()) {
  const read = createFeedReader(feed)
  const lines: string[] = []
  const note: Logger['error'] = (message, fields) => void lines.push(`${message} ${JSON.stringify(fields)}`)
  const log = { ...silent, error: note, warn: note, info: note }
  const abort = new AbortController()
  const shared = { feed, log, signal: abort.signal }
  const running = Promise.all(setups.map((setup, i) => runMaster(setup, { ...shared, id: `m${i}` })))
  return {
    logs: (): string => lines.join('\n'),
    /** Resolves with the first result of `check` that is not undefined. */
    async until<T>(what: string, check: (view: FeedView) => T | undefined): Promise<T> {
      const waiting = waitFor(what, 60_000, async () => check(await read()))
      return Promise.race([waiting, running.then(() => waiting)]).catch((cause: unknown) => {
        throw new Error(`${what}:\n${lines.join('\n')}`, { cause })
      })
    },
    async [Symbol.asyncDispose]() {
      abort.abort()
      await running
    },
  }
}

/** Returns all that a frame claims to have proven, whatever its source. */
export function provenPartOf({ block, receipts, deltaHash, before }: Frame): object {
  const { header, transactions, senders, ommers, withdrawals } = block
  const raw = transactions.map((transaction) => transaction.raw)
  return { header: header.rlp, raw, senders, ommers, withdrawals, receipts, deltaHash, before }
}

/** Returns a function that reads the new records and reports what fork choice has decided. */
function createFeedReader(feed: RecordLog): () => Promise<FeedView> {
  const machine = createFeedMachine()
  const frames = new Map<number, Frame>()
  let next = 0
  const stops = new Map<string, number | undefined>()
  return async () => {
    for (const { bytes } of await feed.read(next, { maxBytes: 1e9 })) {
      const record = decodeRecord(bytes)
      machine.step(next++, record)
      const { body } = record
      if (body.kind === 'heartbeat') stops.set(record.producer, body.stoppedAt)
      if (body.kind === 'framePart') frames.set(body.block.number, decodeFrame(body.bytes, stored))
    }
    return {
      head: machine.heads()?.head.number,
      headHash: machine.heads()?.head.hash,
      hasMismatch: machine.mismatch() !== undefined,
      reported: [...stops.keys()].map((id) => machine.headOf(id)?.number),
      stoppedAt: [...stops.values()].find((number) => number !== undefined),
      frames,
    }
  }
}

async function runMaster(
  { clientUrl: url, store, hasPeer, trustRulesAt }: MasterSetup,
  { id, feed, log, signal }: { id: string; feed: RecordLog; log: Logger; signal: AbortSignal },
): Promise<void> {
  const clock = createClock()
  const random = createRandom()
  const http = createHttpClient()
  const client = createExecutionClient(
    { url, timeoutMs: 30_000 },
    { clock, random, http, webSocket: createWebSocketClient(), log },
  )
  const edit = store?.edit ?? ((text: string) => text)
  const openLog = async () => ({ ...feed, close: async () => {} })
  const genesis = store && parseGenesis(edit(readFileSync(store.genesisFile, 'utf8')))
  const master = createInlineFollower(
    {
      ...MASTER_DEFAULTS,
      id,
      datadirKey: 1,
      clientId: id,
      cluster: 'lied-to',
      heartbeatMs: 500,
      forgeFrom: undefined,
    },
    {
      ...(genesis && genesisStore(genesis, memoryKeyValue(), { clock, log, openLog })),
      heavy: client,
      client,
      trustRulesAt,
      ...(hasPeer && {
        peer: {
          dialer: createPeerDialer(randomBytes(32), () => new KeccakStream()),
          clientHost: '127.0.0.1',
        },
      }),
      clock,
      random,
      log,
      compress: stored,
      metrics: createMasterMetrics(createMeterRegistry()),
      openLog,
    },
  )
  await master.run(signal).finally(() => http.close())
}
