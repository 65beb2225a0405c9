/** A cluster keeps the format of trace_* that it was created with, whichever source serves a call. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { overHttp } from '#test/differential/parity/compare.ts'
import { startCluster } from '#test/support/cluster.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { untilLinked } from '#test/support/wait-for-links.ts'
import { Devnet } from './devnet.ts'
import { createMixedChain } from './mixed-chain.ts'
import { Wallet } from './wallet.ts'

const WAIT_MS = 60_000
/** The feed starts 9 blocks below the head. */
const BLOCKS = 13
const BEFORE_FEED = '0x2'
/** The flags with which a master finds each format. Without trace_*, geth is like its earlier releases. */
const FLAGS = { geth: [], reth: ['--ws.api', 'eth,net,web3,debug,txpool,admin'] }

for (const [created, other] of [
  ['reth', 'geth'],
  ['geth', 'reth'],
] as const)
  test(`a cluster keeps ${created}'s format until --trace-format changes it`, {
    ...needs('geth'),
    timeout: scaled(400_000),
  }, async () => {
    await using stack = new AsyncDisposableStack()
    Wallet.gasScale = 5n
    const mixed = createMixedChain('test')
    const net = await Devnet.start({ alloc: mixed.alloc, fork: 'amsterdam', nodes: 0 })
    stack.defer(() => net.stop())
    const node = await net.addNode({ args: FLAGS[created] })
    for (let i = 0; i < BLOCKS; i++) await mixed.block(net)
    const cluster = await startCluster({
      client: node.webSocket,
      genesisFile: net.genesisFile,
      replicas: 1,
      gatewayOptions: ['--upstreams', node.http],
    })
    stack.defer(() => cluster.stop())
    const { process: replica, url } = cluster.replicas[0] ?? assert.fail()
    const ours = overHttp(cluster.gateway.url)
    const theirs = overHttp(node.http)

    const restartNode = async (args: readonly string[]): Promise<void> => {
      await node.stop()
      node.settings = { ...node.settings, args }
      await node.start()
    }
    const assertFormat = async (format: string): Promise<void> => {
      for (const block of [BEFORE_FEED, `0x${BLOCKS.toString(16)}`]) {
        const traces = await waitFor(
          'a trace',
          WAIT_MS,
          async () => (await ours('trace_block', [block])).result ?? undefined,
        )
        if (format === 'geth') assert.deepEqual(traces, (await theirs('trace_block', [block])).result)
        else assert.deepEqual((await ours('trace_block', [Number(block)])).result, traces) // as Ape sends it
        assert.equal(JSON.stringify(traces).includes('stateGasReservoir'), format === 'geth')
      }
    }
    const untilCondition = (wanted: string | undefined) =>
      waitFor(`the condition ${wanted}`, WAIT_MS, async () => {
        const metrics = await (await fetch(new URL('/metrics', url))).text()
        return /"replica\/trace-format-(\w+)"\} 1/.exec(metrics)?.[1] === wanted || undefined
      })

    await untilLinked(cluster.gateway.url)
    await assertFormat(created)
    await untilCondition(undefined)

    await restartNode(FLAGS[other])
    await untilCondition(created === 'reth' ? 'mismatch' : undefined)
    await assertFormat(created)
    for (const each of [cluster.master, replica]) {
      await each.stop()
      await each.start()
    }
    await assertFormat(created)

    // Only a node or an upstream with the same format stands in.
    await replica.stop()
    if (created === 'geth') await assertFormat(created)
    else assert.equal((await ours('trace_block', [BEFORE_FEED])).result, undefined)

    if (created === 'geth') await restartNode(FLAGS.geth)
    await replica.withArgs('--trace-format', other).start()
    await untilLinked(cluster.gateway.url)
    await untilCondition(other === 'reth' ? 'pinned' : undefined)
    await assertFormat(other)
  })
