/** A test fixture: a store with a growing chain, and an in-memory repository for its snapshots. */
import { type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import { headerFromFields } from '#ethereum/chain/header/header-rlp.ts'
import { EMPTY_TRIE_ROOT } from '#ethereum/chain/trie/trie-root.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { bigintTo, fromHex } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import { silent } from '#base/io/logger.ts'
import { prepareStore } from '#replica/sync/follow/starting-point.ts'
import { Feed } from '#replica/sync/testing/feed.ts'
import { createChangingChain, KEYS, type TestBlock } from '#replica/state-sync/testing/changing-chain.ts'
import { type TakeDeps, takeSnapshot } from '#cluster/snapshot/create/take.ts'
import type { Manifest } from '#store/chunks/manifest.ts'
import { openStore } from '#store/open-store.ts'
import { EAGER_MERGES } from '#store/testing/eager-merges.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import '#test/support/wasm.ts'
import { memoryRepository } from './memory-objects.ts'

export const step = async (): Promise<void> => {}
export const lock = { check() {}, confirm: <T>(_needed: unknown, commit: () => Promise<T>) => commit() }

/** Returns the dependencies of a snapshot that has no replica to hold and no outage to wait for. */
export function idleDeps() {
  const retry: TakeDeps['retry'] = (request) => request()
  return {
    step,
    lock,
    retry,
    copy: undefined,
    scratch: memoryKeyValue(),
    accuse() {},
    holdHistory: step,
    compress: stored,
    log: silent,
  }
}

/** Creates a flat store on a chain with real state roots. Blocks are finalized at a depth of 3. */
export async function liveStore(seed: number) {
  const chain = createChangingChain(createPrng(seed))
  const feed = new Feed(
    createChainBuilder({ stateRoot: chain.first.header.stateRoot, ...allocOf(chain.first) }),
  )
  await feed.begin()
  const kv = memoryKeyValue()
  const blocks = [chain.first]
  const location = memoryRepository()
  const store = openStore(kv, { compress: stored, policy: EAGER_MERGES })
  await prepareStore(store, feed.chain.genesis, feed.log, new AbortController().signal)
  const grow = async (): Promise<void> => {
    blocks.push(withRoots(chain.next(blocks.at(-1) as TestBlock)))
    const mark = refOf((blocks.at(-4) ?? chain.first).header)
    store.commit((writer) => {
      writer.apply(blocks.at(-1)?.frame as Frame)
      writer.setFinality({ safe: mark, finalized: mark, verified: mark })
    })
  }
  const { repository } = location
  const take = (more: Partial<TakeDeps> = {}, trie?: 'trie'): Promise<Manifest> =>
    takeSnapshot(
      { waitMs: 1, trie: trie !== undefined },
      {
        ...idleDeps(),
        store,
        kv,
        repository,
        base: repository,
        chunks: location.chunks(),
        clock: { nowMs: () => 0, wallMs: () => 1, sleep: grow },
        ...more,
      },
    )
  await grow()
  return { ...location, feed, kv, store, blocks, grow, take }
}

/** Sets the header's roots to those of a block without transactions. */
export function withRoots<T extends Pick<TestBlock, 'header' | 'frame'>>(made: T): T {
  const frame = made.frame as Frame
  const empty = fromHex(EMPTY_TRIE_ROOT)
  const roots = { transactionsRoot: empty, receiptsRoot: empty, ommersHash: keccak256(Uint8Array.of(0xc0)) }
  const header = headerFromFields({
    ...made.header,
    ...roots,
    ...(frame.block.withdrawals && { withdrawalsRoot: empty }),
  })
  return { ...made, header, frame: { ...frame, block: { ...frame.block, header } } }
}

function allocOf({ accounts }: TestBlock) {
  const all = accounts
    .map((one, i) => ({ ...one, address: KEYS[i]?.address as Uint8Array }))
    .filter(({ balance }) => balance > 0n)
  return {
    accounts: all.map(({ address, balance, code }) => ({
      address,
      after: { nonce: 1n, balance, codeHash: keccak256(code) },
    })),
    slots: all.flatMap(({ address, slots }) =>
      slots.map((value, i) => ({ address, key: bigintTo(BigInt(i), 32), value: bigintTo(value, 32) })),
    ),
    codes: all.flatMap(({ code }) => (code.length > 0 ? { hash: keccak256(code), code } : [])),
  }
}
