import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import test from 'node:test'
import { silent } from '#base/io/logger.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { Fault } from '#base/lib/fault.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { refOf } from '#ethereum/chain/block/frame.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { headerFromFields } from '#ethereum/chain/header/header-rlp.ts'
import { headerJson } from '#ethereum/rpc/encode/encode.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import { ChainWalker, type ChainWalkerDeps } from './chain-walker.ts'
import { RecentChain } from './execute/recent-chain.ts'
import { type FollowHeadsParts, followHeads } from './follow-heads.ts'
import { type CrossGapDeps, crossGaps } from './gaps/cross-gap.ts'
import { createMasterMetrics } from './metrics.ts'
import { NodeHead } from './status/node-head.ts'
import { RecentBlocks } from './status/recent-blocks.ts'
import { createReportedState } from './testing/reported-state.ts'

const BLOCK_TIME_MS = 250
/** The number of calls that the search for a start block takes at least, for the hashes below that block. */
const START_BLOCK_CALLS = 256

const HEADERS: Header[] = [createChainBuilder({}).genesis.header]
for (let number = 1; number <= 2_000; number++) {
  const parent = HEADERS.at(-1) as Header
  HEADERS.push(headerFromFields({ ...parent, number, parentHash: parent.hash }))
}
const BY_HASH = new Map(HEADERS.map((header) => [header.hash, header]))

interface Setup {
  /** The feed has the blocks from `feedStart` to `feedEnd`. Those above `fork` are not the node's. */
  readonly feedStart?: number
  readonly feedEnd: number
  readonly fork: number
  readonly nodeHead: number
  /** What becomes of each block that the master tries to prove. */
  readonly proof: 'proven' | 'gap' | 'rejected' | Fault
}

/** Starts a lone master's loop, walker and gap handling beside a node that counts its calls. */
function startMaster({ feedStart = 0, feedEnd, fork, nodeHead, proof }: Setup) {
  const clock = createVirtualClock()
  const node = { head: nodeHead, calls: 0, startBlockSearches: 0 }
  const call = async (_: string, [tag]: string[]) => {
    node.calls++
    const header = BY_HASH.get(tag as BlockHash) ?? HEADERS[tag === 'latest' ? node.head : Number(tag)]
    return headerJson(header ?? assert.fail(tag))
  }
  const client = {
    call,
    request: async (method: string, tags: string[]) => ({ result: await call(method, tags) }),
  }

  const blockAt = (number: number): BlockRef => refOf(HEADERS[number] as Header)
  const onFeed = (number: number): BlockRef =>
    number <= fork ? blockAt(number) : { number, hash: `0x${`${number}`.padStart(64, '0')}` as BlockHash }
  const feed = { blocks: Array.from({ length: feedEnd + 1 }, (_, i) => onFeed(i)).slice(feedStart) }
  let local = new RecentChain(feed.blocks)
  const open = async (upTo: number): Promise<BlockRef> => {
    local = new RecentChain(feed.blocks.filter(({ number }) => number <= upTo))
    return local.head
  }

  const executor = {
    async request(what: string, { number }: BlockRef) {
      if (what === 'hashAt') return local.hashAt(number)
      local.undoTo(number)
      return local.head
    },
  }
  const deps = { client, executor, clock, log: silent, metrics: createMasterMetrics(createMeterRegistry()) }
  const chainWalker = new ChainWalker(local.head, {
    ...deps,
    async fetch(hash: BlockHash) {
      node.calls++
      return { header: BY_HASH.get(hash) }
    },
    async execute({ header }: { header: Header }) {
      if (proof instanceof Fault) throw proof
      if (proof !== 'proven' && feed.blocks.length > 1) return proof
      local.add(refOf(header))
      return { block: local.head, rows: 0 }
    },
    fromFeed: async (own: BlockRef, upTo: number) =>
      own.number < Math.min(upTo, feedEnd) ? open(upTo) : own,
    onFrame: async () => {},
    onHead: async () => {},
  } as unknown as ChainWalkerDeps)

  const rebase = { isPossible: false }
  const gapDeps = {
    ...deps,
    readBack: {
      base: () => ({ base: feed.blocks[0] }),
      heads: () => ({ head: feed.blocks.at(-1) }),
      canonical: () => feed.blocks,
      hasBlock: ({ hash }: BlockRef) => feed.blocks.some((block) => block.hash === hash),
      healingTo: () => -1,
      healingHeartbeats: () => 0,
      peerProgress: () => undefined,
      mayRebase: () => true,
    },
    chain: {
      open: () => open(Number.POSITIVE_INFINITY),
      async newFeed() {
        node.startBlockSearches++
        node.calls += START_BLOCK_CALLS
        return { base: blockAt(rebase.isPossible ? node.head : 0), startBlock: {} }
      },
    },
    publisher: { append: async ({ base }: { base: BlockRef }) => (feed.blocks = [base]), restart() {} },
    onSkip() {},
    takeGapTimeout() {},
  }
  const conditions = new Map<string, boolean>()
  const parts = {
    deps,
    walker: crossGaps(chainWalker, gapDeps as unknown as CrossGapDeps, { stateWaitMs: 600_000 }),
    nodeHead: new NodeHead(),
    reported: createReportedState(conditions),
    conditions,
    recentBlocks: new RecentBlocks(),
    blockTime: { recordHead() {} },
    statusChanged() {},
  }
  void followHeads(parts as unknown as FollowHeadsParts, new AbortController().signal)

  /** Lets the node build blocks, and returns the number of calls that it has received for each. */
  const mine = async (blocks: number): Promise<number> => {
    node.calls = 0
    for (let i = 0; i < blocks; i++) {
      node.head++
      parts.nodeHead.changed.notify()
      await clock.advance(BLOCK_TIME_MS)
    }
    return node.calls / blocks
  }
  return { node, feed, rebase, conditions, reported: parts.reported, mine }
}

const OBSTACLES = {
  'a gap': 'gap',
  'a rejected block': 'rejected',
  'a store that is not ready': new Fault('master/store-not-ready', 'the store is starting'),
  'a block that does not decode': new Fault('master/client-bad-response', 'no signature'),
} as const

const POSITIONS = {
  'a little behind its node': { feedEnd: 100, fork: 100, nodeHead: 200 },
  'far behind its node': { feedEnd: 100, fork: 100, nodeHead: 500 },
  'above its node’s other branch': { feedEnd: 1_600, fork: 65, nodeHead: 300 },
  'above a branch that forks below the feed': { feedStart: 200, feedEnd: 600, fork: 65, nodeHead: 400 },
}

for (const [obstacle, proof] of Object.entries(OBSTACLES))
  for (const [position, setup] of Object.entries(POSITIONS))
    test(`a master that is ${position} sends it few calls while it is stuck at ${obstacle}`, async () => {
      const { node, mine } = startMaster({ ...setup, proof })
      await mine(40)

      const callsPerBlock = await mine(80)
      const callsMax = node.head > setup.feedEnd ? 25 : 4
      assert.ok(callsPerBlock <= callsMax, `${callsPerBlock} calls per block`)
    })

test('a master reports master/reorg-too-deep exactly if its node forks below the reorg limit', async () => {
  for (const proof of ['proven', 'gap', 'rejected'] as const)
    for (const [fork, nodeHead, isTooDeep] of [
      [65, 100, true],
      [75, 1_150, true],
      [76, 1_150, false],
      [1_100, 50, false],
    ] as const) {
      const { conditions, mine } = startMaster({ feedEnd: 1_100, fork, nodeHead, proof })
      await mine(4)
      assert.equal(conditions.get('master/reorg-too-deep'), isTooDeep, `${proof}, fork at ${fork}`)
    }
})

test('a master skips to a branch below the reorg limit once it is long enough, and follows it at once', async () => {
  const master = startMaster({ feedEnd: 1_100, fork: 65, nodeHead: 1_050, proof: 'gap' })
  const { node, feed, rebase, conditions, reported, mine } = master
  rebase.isPossible = true
  await mine(50)
  assert.deepEqual([node.startBlockSearches, conditions.get('master/reorg-too-deep')], [0, true])

  while (feed.blocks.length > 1 && node.head < 1_130) await mine(1)
  await mine(1)
  assert.deepEqual([reported.phase, conditions.get('master/reorg-too-deep')], ['serving', false])
})
