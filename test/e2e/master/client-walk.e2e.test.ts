/**
 * Tests a master's calls to a real anvil: chain identification, fetching blocks by hash, and the
 * chain walker. The executor is a fake that does not verify blocks.
 */
import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { type BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { parseGenesis } from '#ethereum/chain/fork/genesis-file.ts'
import { refOf } from '#ethereum/chain/block/frame.ts'
import { blockDifference } from '#ethereum/chain/block/verify-block.ts'
import { devGenesis, DEV_ACCOUNTS } from '#cli/dev/genesis.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { createHttpClient } from '#base/io/node/http/client.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import { createWebSocketClient } from '#base/io/node/web-socket/client.ts'
import { silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { createExecutionClient, type ExecutionClient } from '#master/client/client.ts'
import { fetchBlock, fetchRef } from '#master/client/fetch.ts'
import { identify } from '#master/client/identify.ts'
import { type ExecutorClient } from '#master/execute/messages.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import { ChainWalker } from '#master/chain-walker.ts'
import { needs } from '#test/support/prerequisites.ts'
import { Anvil } from '#test/support/anvil.ts'

const skip = needs('anvil')
const dir = mkdtempSync(join(tmpdir(), 'drover-walk-'))
const genesisFile = join(dir, 'genesis.json')
const genesisText = JSON.stringify(devGenesis(1_700_000_000))
writeFileSync(genesisFile, genesisText)
after(() => rmSync(dir, { recursive: true, force: true }))

/** Creates a fake executor that only stores hashes, and rejects the block with the given number. */
function fakeExecutor(
  base: BlockRef,
  refusedNumber = -1,
): { executorClient: ExecutorClient; hashes: string[] } {
  const hashes: string[] = [base.hash]
  const handlers: Record<string, (request: never) => unknown> = {
    hashAt: ({ number }: { number: number }) => hashes[number],
    undoTo: ({ number }: { number: number }) => {
      hashes.length = number + 1
      return { number, hash: hashes[number] }
    },
    execute: ({ block }: { block: Parameters<typeof blockDifference>[0] }) => {
      assert.equal(blockDifference(block), undefined)
      assert.equal(block.header.parentHash, hashes.at(-1))
      const rejection = { block: refOf(block.header), field: 'gasUsed', expected: '1', computed: '2' }
      if (block.header.number === refusedNumber) return { rejection }
      hashes.push(block.header.hash)
      return { frame: { block: refOf(block.header) } }
    },
  }
  const executorClient = {
    request: async (kind: string, request: never) => handlers[kind]?.(request),
  } as ExecutorClient
  return { executorClient, hashes }
}

async function withClient(
  url: (anvil: Anvil) => string,
  run: (anvil: Anvil, client: ExecutionClient) => Promise<void>,
) {
  const anvil = await Anvil.start(genesisFile)
  const http = createHttpClient()
  const deps = {
    clock: createClock(),
    random: createRandom(),
    http,
    webSocket: createWebSocketClient(),
    log: silent,
  }
  const client = createExecutionClient({ url: url(anvil), timeoutMs: 5_000 }, deps)
  const stop = new AbortController()
  const connected = Promise.withResolvers<void>()
  const ended = client.run(() => connected.resolve(), stop.signal)
  try {
    await connected.promise
    await run(anvil, client)
  } finally {
    stop.abort()
    await ended
    http.close()
    await anvil.stop()
  }
}

async function walkOn(client: ExecutionClient, refusedNumber?: number) {
  const baseHeader = await identify(client, parseGenesis(genesisText), { isDev: true })
  const { executorClient, hashes } = fakeExecutor(refOf(baseHeader), refusedNumber)
  const frames: number[] = []
  const heads: number[] = []
  const walk = new ChainWalker(refOf(baseHeader), {
    client,
    executor: executorClient,
    fetch: (hash) => fetchBlock(client, hash),
    async execute(block) {
      const outcome = await executorClient.request('execute', { block })
      return 'frame' in outcome ? outcome.frame : 'rejected'
    },
    clock: createClock(),
    log: silent,
    metrics: createMasterMetrics(createMeterRegistry()),
    onFrame: async ({ block }, role) => {
      frames.push(block.number)
      if (role === 'head') heads.push(block.number)
    },
    onHead: async ({ number }) => void heads.push(number),
  })
  const toLatest = async () => {
    const target = await fetchRef(client, 'latest')
    assert.ok(target)
    return walk.advance(target, new AbortController().signal)
  }
  return { walk, hashes, frames, heads, toLatest }
}

for (const scheme of ['http', 'webSocket'] as const)
  test(`fetchBlock over ${scheme} returns blocks that match their headers`, skip, () =>
    withClient(
      (anvil) => anvil[scheme],
      async (anvil, client) => {
        for (let value = 1; value <= 3; value++)
          await anvil.rpc('eth_sendTransaction', { from: DEV_ACCOUNTS[0], to: DEV_ACCOUNTS[1], value: '0x1' })
        await anvil.mine()
        const { hash } = await anvil.block(1)
        const block = await fetchBlock(client, hash as never)
        assert.ok(block)
        assert.equal(block.transactions.length, 3)
        assert.equal(block.header.hash, hash)
        assert.equal(blockDifference(block), undefined)
        assert.equal(await fetchBlock(client, `0x${'ab'.repeat(32)}` as never), undefined)
      },
    ),
  )

test('ChainWalker executes many blocks for one head, and catches up from far behind in windows', skip, () =>
  withClient(
    (anvil) => anvil.webSocket,
    async (anvil, client) => {
      await anvil.rpc('anvil_mine', '0x190')
      const { frames, heads, toLatest } = await walkOn(client)
      assert.equal(await toLatest(), 'reached')
      assert.deepEqual(
        frames,
        Array.from({ length: 400 }, (_, i) => i + 1),
      )
      assert.equal(heads.at(-1), 400)
      for (let i = 1; i < heads.length; i++) assert.ok((heads[i] ?? 0) - (heads[i - 1] ?? 0) <= 32)
    },
  ),
)

test('ChainWalker follows a reorg by parent hashes to the common ancestor', skip, () =>
  withClient(
    (anvil) => anvil.webSocket,
    async (anvil, client) => {
      await anvil.mine(10)
      const { frames, hashes, toLatest } = await walkOn(client)
      await toLatest()
      await anvil.rpc('anvil_reorg', 4, [])
      await anvil.mine(2)
      frames.length = 0
      assert.equal(await toLatest(), 'reached')
      assert.deepEqual(frames, [7, 8, 9, 10, 11, 12])
      assert.equal(hashes.at(-1), (await anvil.block('latest')).hash)
    },
  ),
)

test('ChainWalker reports an older head of the same branch without undoing blocks', skip, () =>
  withClient(
    (anvil) => anvil.webSocket,
    async (anvil, client) => {
      await anvil.mine(2)
      const saved = await anvil.rpc('evm_snapshot')
      await anvil.mine(3)
      const { walk, heads, toLatest } = await walkOn(client)
      await toLatest()
      await anvil.rpc('evm_revert', saved)
      assert.equal(await toLatest(), 'reached')
      assert.equal(walk.head().number, 5)
      assert.deepEqual(heads, [5, 2])
    },
  ),
)

test(
  'ChainWalker stops at the parent of a rejected block and does not retry it for the next head',
  skip,
  () =>
    withClient(
      (anvil) => anvil.webSocket,
      async (anvil, client) => {
        await anvil.mine(5)
        const { walk, frames, toLatest } = await walkOn(client, 4)
        assert.equal(await toLatest(), 'rejected')
        assert.equal(walk.head().number, 3)
        await anvil.mine(1)
        assert.equal(await toLatest(), 'rejected')
        assert.deepEqual(frames, [1, 2, 3])
      },
    ),
)

test('identify rejects a node of another chain and names both chains', skip, () =>
  withClient(
    (anvil) => anvil.webSocket,
    async (_anvil, client) => {
      const other = parseGenesis(JSON.stringify(devGenesis(1_600_000_000)))
      await assert.rejects(identify(client, other, { isDev: true }), {
        code: 'master/foreign-client',
        message: /with genesis 0x.*with genesis 0x/,
      })
    },
  ),
)
