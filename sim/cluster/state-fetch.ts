/**
 * On-demand state fetching for a simulated replica on an attached feed. The main thread fetches the keys that
 * the other threads report as missing, and is the only writer of the base store.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { ACCOUNT_BYTES } from '#ethereum/chain/state-view.ts'
import type { Prng } from '#base/lib/prng.ts'
import { createBufferPool } from '#base/lib/buffer-pool.ts'
import type { KeyValue } from '#base/io/storage/key-value.ts'
import type { MissingKeys } from '#replica/rpc/state-fetch/missing-keys.ts'
import { createStateFetcher } from '#replica/rpc/state-fetch/state-fetcher.ts'
import { createMasterClient } from '#replica/rpc/state-fetch/master-client.ts'
import { sender, SENDERS } from '#sim/client/genesis.ts'
import { mailboxPair } from '#sim/net/mailbox.ts'
import type { Network } from '#sim/net/network.ts'
import { createTransport } from '#sim/net/transport.ts'
import type { StoreDisk, StoreFaults } from '#sim/storage/key-value.ts'
import type { Incarnation } from '#sim/world/incarnation.ts'
import { noopMeter } from '#sim/world/meter.ts'
import { type ReadonlyBaseStore, openBaseStore, openReadonlyBaseStore } from '#store/base-state/base.ts'
import { emptyTables } from '#store/base-state/empty-tables.ts'
import { masterLinkAddress, SECRET } from './addresses.ts'

export interface StateFetchDeps {
  readonly disk: StoreDisk
  readonly faults: StoreFaults
  readonly masters: readonly string[]
  readonly network: Network
  readonly random: Prng
  readonly signal: AbortSignal
}

export interface StateFetch {
  readonly base: ReadonlyBaseStore
  /** Connects one thread, and returns the function through which it reports missing keys. */
  connect(): (missing: MissingKeys) => void
}

const OTHER_START_HASH = `0x${'0f'.repeat(32)}` as BlockHash
/**
 * Probability that a restart empties the base store. Its rows are not fsynced, so a machine crash loses them
 * all.
 */
const LOST_CHANCE = 0.3
const POOLED_BYTES_MAX = 16_384

/** Fills a base store with stale rows, as left behind by an earlier feed with a different start block. */
export function seedStaleBase({ kv }: StoreDisk): void {
  const account = new Uint8Array(ACCOUNT_BYTES).fill(1)
  const accounts = Array.from({ length: SENDERS }, (_, i) => ({
    ...({ kind: 'account', account } as const),
    address: sender(i),
  }))
  openBaseStore(kv).insert(OTHER_START_HASH, accounts)
}

export function startStateFetch(incarnation: Incarnation, deps: StateFetchDeps): StateFetch {
  const { disk, faults, network, random, signal } = deps
  const { clock, log, name } = incarnation
  const kv: KeyValue = disk.open(incarnation, faults, random)
  if (incarnation.number > 1 && random.chance(LOST_CHANCE)) emptyTables(disk.kv)
  const request = createMasterClient(
    { name, masters: deps.masters.map(masterLinkAddress), secret: SECRET, usesCache: true },
    {
      clock,
      log,
      signal,
      random: incarnation.random,
      transport: createTransport(incarnation, network),
      chunks: createBufferPool(POOLED_BYTES_MAX),
    },
  )
  const fetcher = createStateFetcher({
    base: openBaseStore(kv),
    request,
    log,
    kept: noopMeter.counter('', ''),
  })
  return {
    base: openReadonlyBaseStore(kv),
    connect() {
      const [threadEnd, mainEnd] = mailboxPair<MissingKeys, never>(incarnation)
      mainEnd.onMessage((missing) => fetcher.enqueue(missing))
      return (missing) => threadEnd.post(missing)
    },
  }
}
