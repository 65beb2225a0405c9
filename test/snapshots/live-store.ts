/** A store whose chain grows, and snapshots of it in a repository in memory. */
import { type Frame, refOf } from '#chain/block/frame.ts'
import { headerFromFields } from '#chain/header/header-rlp.ts'
import { EMPTY_TRIE_ROOT } from '#chain/trie/trie-root.ts'
import { keccak256 } from '#core/keccak.ts'
import { bigintTo, fromHex } from '#kernel/bytes.ts'
import { createPrng } from '#kernel/prng.ts'
import { silent } from '#ports/logger.ts'
import { startingPointOf } from '#roles/applying/apply/starting-point.ts'
import { Feed } from '#roles/applying/testing/feed.ts'
import { createChangingChain, KEYS, type TestBlock } from '#roles/copying/testing/changing-chain.ts'
import { type TakeParts, takeSnapshot } from '#roles/snapshots/take/take.ts'
import type { Manifest } from '#state/chunks/manifest.ts'
import { openStore } from '#state/open-store.ts'
import { EAGER_MERGES } from '#state/testing/eager-merges.ts'
import { createChainBuilder } from '#state/testing/frame-builder.ts'
import { memoryKeyValue } from '#state/testing/memory-key-value.ts'
import { stored } from '#state/testing/stored.ts'
import '#test/support/core.ts'
import { memoryRepository } from './memory-objects.ts'

export const step = async (): Promise<void> => {}
export const lock = { check() {} }

/** A flat store on a chain with true state roots. Blocks are final at a depth of 3. */
export async function liveStore(seed: number) {
  const chain = createChangingChain(createPrng(seed))
  const feed = new Feed(
    createChainBuilder({ stateRoot: chain.first.header.stateRoot, ...allocOf(chain.first) }),
  )
  await feed.begin()
  const [kv, blocks, place] = [memoryKeyValue(), [chain.first], memoryRepository()]
  const store = openStore(kv, { compress: stored, policy: EAGER_MERGES })
  await startingPointOf(store, feed.chain.genesis, feed.log, new AbortController().signal)
  const grow = async (): Promise<void> => {
    blocks.push(withRoots(chain.next(blocks.at(-1) as TestBlock)))
    const mark = refOf((blocks.at(-4) ?? chain.first).header)
    store.commit((writer) => {
      writer.apply(blocks.at(-1)?.frame as Frame)
      writer.setMarks({ safe: mark, finalized: mark, verified: mark })
    })
  }
  const { repository } = place
  const take = (more: Partial<TakeParts> = {}): Promise<Manifest> =>
    takeSnapshot(
      { waitMs: 1 },
      {
        ...{
          store,
          kv,
          repository,
          step,
          lock,
          base: repository,
          copy: undefined,
          scratch: memoryKeyValue(),
        },
        ...{
          holdHistory: step,
          compress: stored,
          log: silent,
          clock: { nowMs: () => 0, wallMs: () => 1, sleep: grow },
        },
        ...more,
      },
    )
  await grow()
  return { ...place, feed, kv, store, blocks, grow, take }
}

/** Those of a block without transactions. */
function withRoots(made: TestBlock): TestBlock {
  const [frame, empty] = [made.frame as Frame, fromHex(EMPTY_TRIE_ROOT)]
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
