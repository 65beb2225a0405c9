/**
 * A node lies to one of two masters. Real processes dispute its block, an operator fences that
 * master, and users get the correct data.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { keccak256 } from 'viem'
import { startCluster } from '#test/support/cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result, resultsOf } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import { AS_ANVIL, startProxy } from './proxy.ts'
import { DOUBLE, LIES, PAYER, startWorld } from './world.ts'

const WAIT_MS = 90_000
const REQUESTS = [
  ['eth_getBalance', [PAYER, '0x2']],
  ['eth_getBalance', [DOUBLE, 'latest']],
  ['eth_getBlockByNumber', ['0x2', true]],
  ['eth_getBlockReceipts', ['0x2']],
] as const

test(
  'a dispute halts the head and names the differing key, and a fence replaces the served block',
  needs('geth'),
  async (t) => {
    const world = await startWorld()
    const { net } = world
    t.after(() => net.stop())
    const geth = net.nodes[0]?.http ?? ''
    const fixed = {}
    const proxy = await startProxy(geth, LIES['changes a sender'], fixed)
    t.after(() => proxy.stop())
    const cluster = await startCluster({
      client: [proxy.url, geth],
      genesisFile: net.genesisFile,
      isFromGenesis: true,
      masters: 2,
      replicaOptions: ['--rpc-threads', '1'],
      lastReplica: ['--trie'],
    })
    t.after(() => cluster.stop())
    const [liar, honest] = cluster.masters
    const [plain, proving] = cluster.replicas
    assert.ok(liar && honest && plain && proving)
    const { url } = cluster.gateway
    const headAt = async (at: string): Promise<number> => Number(await result(at, 'eth_blockNumber'))
    const reaches = (at: string, number: number) =>
      waitFor(`block ${number} at ${at}`, WAIT_MS, async () => (await headAt(at)) === number || undefined)
    const logs = (process: DroverProcess, text: string) =>
      waitFor(text, WAIT_MS, () => process.log.includes(text) || undefined)
    await Promise.all([reaches(url, 1), logs(honest, 'following')])
    // Only now, because a feed that a dev node's master has created does not stop at disputes.
    await liar.stop()
    Object.assign(fixed, AS_ANVIL)
    await liar.start()

    honest.signal('SIGSTOP')
    await world.pay()
    await reaches(plain.url, 2)
    assert.ok(
      JSON.stringify(await resultsOf(plain.url, REQUESTS)).includes(DOUBLE),
      'the falsified block must be served and cached',
    )
    await logs(proving.process, 'replica/bad-frame')
    honest.signal('SIGCONT')

    const both = 'm1 (level receipts) and m2 (level root) differ about block 2'
    const named = `${both}, first in the account ${keccak256(PAYER) < keccak256(DOUBLE) ? PAYER : DOUBLE}`
    await Promise.all([logs(plain.process, both), logs(honest, named), logs(liar, named)])
    await net.produce()
    const status = await waitFor('the dispute in the status', WAIT_MS, async () => {
      const { output } = await DroverProcess.run('status', '--gateway', url)
      return output.includes(named) ? output : undefined
    })
    assert.match(status, /^Masters disagree about a block/)
    assert.deepEqual([await headAt(plain.url), await headAt(proving.url)], [2, 1])

    const fence = (from: string) =>
      DroverProcess.run('fence', 'm1', '--from', from, '--master', cluster.operators[1] ?? '')
    assert.match((await fence('3')).output, /block 2 would stay on the chain.*fence\/rejected/)
    assert.equal((await fence('2')).code, 0)
    assert.equal(await liar.waitForExit(), 1)
    assert.match(liar.log, /master\/fenced/)
    for (const at of [plain.url, proving.url, url]) {
      await reaches(at, 3)
      assert.deepEqual(await resultsOf(at, REQUESTS), await resultsOf(geth, REQUESTS))
    }
    await logs(plain.process, 'the block dispute is resolved')
  },
)
