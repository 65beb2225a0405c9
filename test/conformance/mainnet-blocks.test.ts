import assert from 'node:assert/strict'
import { join } from 'node:path'
import test from 'node:test'
import { withNewInstances } from '#test/support/evm-builds.ts'
import { needs, testData } from '#test/support/prerequisites.ts'
import { runBlocks } from '#test/conformance/runner/blocks.ts'
import { blockFiles, readBlock, readCodes } from '#test/conformance/runner/recorded-block.ts'
import { configText } from '#ethereum/chain/fork/later-forks.ts'
import { presetConfig } from '#ethereum/chain/fork/presets.ts'
import type { ChannelMessage } from '#base/io/channel.ts'
import { silent } from '#base/io/logger.ts'
import { mailboxPair } from '#base/io/testing/mailbox-pair.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { createExecutor } from '#master/execute/executor.ts'
import { createExecutorClient } from '#master/execute/messages.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import { stored } from '#store/testing/stored.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { isActive } from '#ethereum/chain/fork/rules.ts'
import { deriveBlock } from '#ethereum/evm/block/derive-block.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import { assertClose, estimatedOverUsed } from '#store/testing/estimate-error.ts'

test(
  'executing recorded mainnet blocks from Frontier to Osaka reproduces their headers',
  needs('mainnet-blocks'),
  executeAll,
)

test('WebAssembly executes the recorded mainnet blocks too', needs('mainnet-blocks'), () =>
  withNewInstances(undefined, executeAll),
)

test(
  "a master's executor proves the recorded blocks that have a witness",
  needs('mainnet-blocks'),
  async () => {
    const [mine, theirs] = mailboxPair<ChannelMessage>()
    const metrics = createMasterMetrics(createMeterRegistry())
    createExecutor(theirs, { compress: stored, clock: createVirtualClock(), log: silent, metrics })
    const executor = createExecutorClient(mine)
    const dir = testData('mainnet-blocks')
    const codes = readCodes(dir)
    let proven = 0
    for (const file of blockFiles(dir)) {
      const { file: recorded, block, rules, witness } = readBlock(join(dir, file), codes)
      // Earlier receipts hold state roots, which need the whole trie.
      if (witness === undefined || !isActive(rules, 'byzantium')) continue
      const chainConfig = configText(presetConfig(recorded.chain ?? 'mainnet'))
      const { number, parentHash } = block.header
      await executor.request('open', { chainConfig, chain: [{ number: number - 1, hash: parentHash }] })
      const outcome = await executor.request('execute', { block, witness })
      assert.equal('frame' in outcome ? outcome.frame.level : JSON.stringify(outcome), 'root', file)
      proven++
    }
    assert.ok(proven > 0)
  },
)

test('the estimates of disk space are close to a real store', needs('mainnet-blocks'), async (t) => {
  const dir = testData('mainnet-blocks')
  const codes = readCodes(dir)
  const frames = blockFiles(dir)
    .filter((file) => Number.parseInt(file) > 21_000_000)
    .flatMap((file) => {
      const { block, rules, witness } = readBlock(join(dir, file), codes)
      const derived = witness && deriveBlock(block, rules, witness)
      return derived && 'frame' in derived ? [derived.frame] : []
    })
  assert.ok(frames.length >= 8)

  // Put empty blocks in between, so that each block is merged into a state that has rows already.
  const none = new Uint8Array()
  const before = { exists: none, nonces: none, balances: none, codeHashes: none, slotValues: none }
  const empty = Array.from({ length: 15 }, () => ({ ...createChainBuilder().next(), before }))

  const ratios = await estimatedOverUsed(frames.flatMap((frame) => [frame, ...empty]))
  t.diagnostic(JSON.stringify(ratios))
  assertClose(ratios)
})

function executeAll(): void {
  const dir = testData('mainnet-blocks')
  const { passed } = runBlocks({ dir, files: blockFiles(dir) }, (file, verdict) =>
    assert.deepEqual({ file, ...verdict }, { file, kind: 'passed' }),
  )
  assert.ok(passed >= 56)
}
