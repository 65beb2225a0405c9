/**
 * On-demand state fetching for a simulated replica on an attached feed. The main thread fetches the keys that
 * the other threads report as missing, and is the only writer of the base store.
 */
import type { BlockHash } from '#chain/block/block-ref.ts'
import { ACCOUNT_BYTES } from '#chain/state-view.ts'
import type { Prng } from '#lib/prng.ts'
import { createChunks } from '#lib/chunks.ts'
import type { KeyValue } from '#io/storage/key-value.ts'
import type { ColdKeys } from '#replica/rpc/state-fetch/cold-keys.ts'
import { createKeeper } from '#replica/rpc/state-fetch/keeper.ts'
import { createMasterLine } from '#replica/rpc/state-fetch/master-line.ts'
import { sender, SENDERS } from '#sim/client/genesis.ts'
import { mailboxPair } from '#sim/net/mailbox.ts'
import type { Network } from '#sim/net/network.ts'
import { createTransport } from '#sim/net/transport.ts'
import type { StoreDisk, StoreFaults } from '#sim/storage/key-value.ts'
import type { Life } from '#sim/world/life.ts'
import { uncounted } from '#sim/world/meter.ts'
import { type BaseReads, openBase, readBase } from '#store/base-state/base.ts'
import { emptyTables } from '#store/base-state/empty-tables.ts'
import { masterLinkAddress, SECRET } from './addresses.ts'

export interface ColdStateParts {
  readonly disk: StoreDisk
  readonly faults: StoreFaults
  readonly masters: readonly string[]
  readonly network: Network
  readonly random: Prng
  readonly signal: AbortSignal
}

export interface ColdState {
  readonly base: BaseReads
  /** Connects one thread, and returns the function through which it reports missing keys. */
  connect(): (cold: ColdKeys) => void
}

const OTHER_FIRST = `0x${'0f'.repeat(32)}` as BlockHash
/**
 * Probability that a restart empties the base store. Its rows are not fsynced, so a machine crash loses them
 * all.
 */
const LOST_CHANCE = 0.3
const CHUNK_BYTES = 4_096
const CHUNKS_MAX = 4

/** Fills a base store with stale rows, as left behind by an earlier feed with a different start block. */
export function keepForOtherFeed({ kv }: StoreDisk): void {
  const account = new Uint8Array(ACCOUNT_BYTES).fill(1)
  const accounts = Array.from({ length: SENDERS }, (_, i) => ({
    ...({ kind: 'account', account } as const),
    address: sender(i),
  }))
  openBase(kv).keep(OTHER_FIRST, accounts)
}

export function startColdState(life: Life, parts: ColdStateParts): ColdState {
  const { disk, faults, network, random, signal } = parts
  const { clock, log, name } = life
  const kv: KeyValue = disk.open(life, faults, random)
  if (life.number > 1 && random.chance(LOST_CHANCE)) emptyTables(disk.kv)
  const ask = createMasterLine(
    { name, masters: parts.masters.map(masterLinkAddress), secret: SECRET },
    {
      ...{ clock, log, signal, random: life.random },
      transport: createTransport(life, network),
      chunks: createChunks(CHUNK_BYTES, CHUNKS_MAX),
    },
  )
  const keeper = createKeeper({ base: openBase(kv), ask, log, kept: uncounted.counter('', '') })
  return {
    base: readBase(kv),
    connect() {
      const [threadEnd, mainEnd] = mailboxPair<ColdKeys, never>(life)
      mainEnd.onMessage((cold) => keeper.want(cold))
      return (cold) => threadEnd.post(cold)
    },
  }
}
