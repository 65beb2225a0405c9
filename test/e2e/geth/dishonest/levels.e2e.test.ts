/**
 * Tests which falsified data each proof level detects. Production masters follow a real geth through a lying
 * proxy, and the feed shows what replicas would receive. The result must equal the table in docs/internals/change-sources.md;
 * UPDATE=1 rewrites that table.
 */
import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import test from 'node:test'
import { isDeepStrictEqual } from 'node:util'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import type { Devnet } from '#test/e2e/geth/devnet.ts'
import type { Reply } from '#test/support/rpc-server.ts'
import { needs } from '#test/support/prerequisites.ts'
import { provenPartOf, startMasters } from './masters.ts'
import { AS_ANVIL, type Lie, NO_RAW_BLOCKS, startProxy } from './proxy.ts'
import { LIES, RAW_BLOCK_LIES, RAW_RECEIPT_LIES, startWorld, WITHOUT_RULES } from './world.ts'

const PAGE = new URL('../../../../docs/internals/change-sources.md', import.meta.url)
const TABLE = /^\| the node … \|.*\n(?:\|.*\n)+/m
const FALSIFIED_BLOCK = 2

interface Setup {
  readonly level: string
  readonly source: string
  readonly store?: true
  /** Fixed responses that make a master choose a particular source. */
  readonly fixed?: Readonly<Record<string, Reply>>
  readonly hasRules?: false
}

const SETUPS: readonly Setup[] = [
  { level: 'receipts', source: 'trace', fixed: AS_ANVIL },
  { level: 'root', source: 'execute', store: true },
  { level: 'root', source: 'witness' },
  {
    level: 'root',
    source: 'proofs',
    fixed: { ...NO_RAW_BLOCKS, debug_executionWitness: { error: { code: -32601, message: 'no' } } },
  },
  { level: 'root', source: 'hints', hasRules: false },
  { level: 'root', source: 'walk', hasRules: false },
]

test(
  'each proof level detects the lies listed in docs/internals/change-sources.md, and the feed still reaches the previous block',
  needs('geth'),
  async (t) => {
    const world = await startWorld({ hasPeerPort: true })
    const { net } = world
    t.after(() => net.stop())
    await world.pay()
    const rows = Object.entries(LIES).map(([name, lie]) => ({ lie, cells: [name] }))
    for (const setup of SETUPS) {
      const { frame: truth, stop } = await follow(net, setup, undefined)
      assert.equal(stop, undefined)
      assert.equal(truth?.level, setup.level)
      assert.equal(truth?.source, setup.source)
      for (const { lie, cells } of rows) {
        const found = await follow(net, setup, lie)
        const harmless = found.falsified === 0 ? 'not requested' : 'ignored'
        cells.push(found.stop ?? (isSame(found.frame, truth) ? harmless : '**served**'))
      }
    }
    const titles = ['the node …', ...SETUPS.map(({ level, source }) => `\`${level}\` by ${source}`)]
    const lines = [titles, titles.map(() => '---'), ...rows.map(({ cells }) => cells)]
    const table = lines.map((cells) => `| ${cells.join(' | ')} |\n`).join('')
    const page = readFileSync(PAGE, 'utf8')
    if (process.env['UPDATE'] === '1') writeFileSync(PAGE, page.replace(TABLE, table))
    else assert.equal(TABLE.exec(page)?.[0], table)

    // Only the local store executes raw blocks.
    const raw: Setup = { level: 'root', source: 'execute', store: true, fixed: {} }
    const truth = (await follow(net, raw, undefined)).frame
    for (const [name, lie] of Object.entries(RAW_BLOCK_LIES)) {
      const { frame, falsified } = await follow(net, raw, lie)
      assert.ok(falsified, name)
      assert.ok(isSame(frame, truth), name)
    }
    assert.ok(isSame((await follow(net, raw, LIES['changes a sender'])).frame, truth))
    const inBoth: Lie = (json, call) =>
      LIES['changes a transaction'](RAW_BLOCK_LIES['changes a signature'](json, call), call)
    assert.equal((await follow(net, raw, inBoth)).stop, 'rejected')

    // Without rules, the raw block and the raw receipts are all that there is to prove.
    const opaque: Setup = { ...raw, source: 'walk', hasRules: false }
    for (const [name, lie] of Object.entries(RAW_BLOCK_LIES)) {
      const { frame, falsified, stop } = await follow(net, opaque, lie)
      assert.ok(falsified, name)
      assert.ok(stop === 'rejected' || isSame(frame, truth), name)
    }

    // Either form of the receipts can prove them, so only a lie in both stops the master.
    const inJson = LIES['changes a receipt']
    assert.ok(isSame((await follow(net, opaque, inJson)).frame, truth))
    for (const [name, lie] of Object.entries(RAW_RECEIPT_LIES)) {
      const inRaw = await follow(net, opaque, lie)
      assert.ok(inRaw.falsified > 0 && isSame(inRaw.frame, truth), name)

      const { stop } = await follow(net, opaque, (json, call) => inJson(lie(json, call), call))
      assert.equal(stop, 'rejected', name)
    }
  },
)

function isSame(frame: Frame | undefined, truth: Frame | undefined): boolean {
  return isDeepStrictEqual(frame && provenPartOf(frame), provenPartOf(truth ?? assert.fail()))
}

/** Runs the master of a new cluster until the block is its head, or until it stops below it. */
async function follow(net: Devnet, setup: Setup, lie: Lie = (truth) => truth) {
  let falsified = 0
  let hasFeed = (): boolean => false
  const counted: Lie = (json, call) => {
    // A master creates no feed beside a node that already lies about the first block.
    const forged = setup.store || hasFeed() ? lie(json, call) : json
    if (forged !== json) falsified++
    return setup.hasRules === false ? WITHOUT_RULES(forged, call) : forged
  }
  const proxy = await startProxy(net.nodes[0]?.http ?? '', counted, setup.fixed)
  const edit =
    setup.hasRules === false ? (text: string) => text.replace('"chainId"', '"parlia":{},$&') : undefined
  const store = setup.store && { genesisFile: net.genesisFile, edit }
  try {
    await using masters = startMasters([{ clientUrl: proxy.url, store, hasPeer: setup.source === 'walk' }])
    hasFeed = () => masters.logs().includes('chose start block')
    return await masters.until(`the end of ${setup.level} by ${setup.source}`, (view) => {
      const frame = view.frames.get(FALSIFIED_BLOCK)
      if (view.head === FALSIFIED_BLOCK) return { falsified, frame }
      // A master on a dev node only logs the block.
      const isLogged =
        setup.source === 'trace' && /staying at its parent|cannot decode block/.test(masters.logs())
      const stoppedAt = isLogged ? FALSIFIED_BLOCK : view.stoppedAt
      if (stoppedAt === undefined || view.head !== stoppedAt - 1) return undefined
      const isPublished = view.frames.has(stoppedAt)
      return { falsified, stop: isPublished ? '**published**' : 'rejected' }
    })
  } finally {
    proxy.stop()
  }
}
