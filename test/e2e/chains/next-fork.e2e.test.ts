/** A real geth schedules Amsterdam under a running cluster whose release does not know that fork. */
import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import { makeReleaseBefore } from '#test/e2e/cluster/later-release.ts'
import { compareChains } from '#test/e2e/geth/compare.ts'
import { Devnet } from '#test/e2e/geth/devnet.ts'
import type { GethNode } from '#test/e2e/geth/node.ts'
import { fund, Wallet } from '#test/e2e/geth/wallet.ts'
import { startCluster } from '#test/support/cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { rpcCall, result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { untilLinked } from '#test/support/wait-for-links.ts'
import { waitFor } from '#test/support/wait.ts'

const PROJECT = join(import.meta.dirname, '..', '..', '..')
const WAIT_MS = 120_000
const FORK_TIME = Math.floor(Date.now() / 1_000) + 21.5 * 86_400
const user = new Wallet('next fork')
/** A transfer to oneself costs 21,000 gas before Amsterdam, and 12,000 under it. */
const TO_SELF = [{ from: user.address, to: user.address }, 'latest']
/** The refusals while the first probe is on its way, if it has failed, and once it has ended. */
const REFUSALS = [
  'the node has not confirmed this call yet, try again',
  'there are no trusted rules for block 8, so only a node that has this method can serve it, through a gateway (block has not been probed)',
  'there are no trusted rules for block 8, so only a node that has this method can serve it, through a gateway (portable calls are not enabled for this chain or fork)',
]

test(
  'a cluster reports an unknown fork, follows it without rules, and resumes calls after an in-place upgrade',
  needs('geth'),
  async (t) => {
    const net = await Devnet.start({ alloc: fund(user), nodes: 0, fork: 'amsterdam' })
    schedule(net, undefined)
    net.fork = 'osaka'
    const node = await net.addNode({ kind: 'ordinary', args: ['--http.api', 'eth,net,web3,debug,testing'] })
    t.after(() => net.stop())
    const produce = async (timestamp?: number) =>
      net.produce({ txs: [await user.sign({ to: user.address })], ...(timestamp && { timestamp }) })
    await produce()
    const cluster = await startCluster({
      client: node.http,
      genesisFile: net.genesisFile,
      replicas: 1,
      release: await makeReleaseBefore('amsterdam', join(net.dir, 'release')),
    })
    await using _ = { [Symbol.asyncDispose]: cluster.stop }
    const { master, gateway, operators } = cluster
    const replica = cluster.replicas[0] ?? assert.fail()
    const serves = (block: number, condition: string | null) =>
      Promise.all([replica, gateway].map(({ url }) => waitForHeaders(url, block, condition)))
    await serves(1, null)

    await upgradeClient(net, node)
    await waitForText(`${operators[0]}/metrics`, `drover_master_unknown_fork_timestamp_seconds ${FORK_TIME}`)
    await waitForText(`${replica.url}/metrics`, 'code="fork/ahead"} 1')
    // The master and the replica report the fork to the gateway independently.
    await waitFor('the fork in the status', WAIT_MS, async () => {
      const { output } = await DroverProcess.run('status', '--gateway', gateway.url)
      assert.match(output, /next fork {2}unnamed, .*, in 21 days/)
      assert.match(output, /m1: the chain has scheduled a fork that this release does not support/)
      return true
    })

    // Pause the master, so that it sees the last blocks before the fork together with the first ones after it.
    master.signal('SIGSTOP')
    for (let i = 0; i < 2; i++) await produce()
    net.fork = 'amsterdam'
    for (let i = 0; i < 4; i++) await produce(FORK_TIME + 12 * i)
    master.signal('SIGCONT')
    await serves(7, 'fork/no-rules')
    await master.waitForLog(new RegExp(`without trusted rules.*unnamedTime ${FORK_TIME}`))
    await waitForText(`${replica.url}/ready`, 'ready, but blocks are followed without trusted rules')
    assert.equal(await result(replica.url, 'eth_getTransactionCount', [user.address, 'latest']), '0x7')
    assert.equal(Number(await result(gateway.url, 'eth_estimateGas', TO_SELF)), 12_000)
    const beforeFork = [TO_SELF[0], '0x3']
    assert.equal(
      Number(await waitFor('the state', WAIT_MS, () => result(replica.url, 'eth_estimateGas', beforeFork))),
      21_000,
    )

    // Upgrading in the wrong order, masters first, must not cause a wrong response either.
    await upgrade(master)
    await produce(FORK_TIME + 60)
    await serves(8, 'fork/passed')
    // The devnet is not a known chain, so the replica serves no portable estimate.
    const estimate = await rpcCall(replica.url, 'eth_estimateGas', TO_SELF)
    t.diagnostic(JSON.stringify(estimate))
    assert.ok(REFUSALS.includes(estimate.error?.message ?? ''), JSON.stringify(estimate))
    assert.equal(
      Number(await waitFor('a node', WAIT_MS, () => result(gateway.url, 'eth_estimateGas', TO_SELF))),
      12_000,
    )

    // With no master to report it, the replica finds the fork in its store.
    await master.stop()
    await upgrade(replica.process)
    await serves(8, null)
    assert.equal(Number(await result(replica.url, 'eth_estimateGas', TO_SELF)), 12_000)
    await compareChains(node, replica.url, 1, 7)

    // The old replica stored block 8 with unknown parts and without the node's JSON, so the node serves it.
    await master.start()
    await untilLinked(gateway.url)
    await compareChains(node, gateway.url, 8, 8)

    // Under the right rules, the probes of every opcode and precompile raise no false alarm.
    const compared = ['--client', node.http, '--gateway', gateway.url]
    const { output } = await DroverProcess.run('compare', '--untrusted-rules', ...compared)
    assert.match(output, /restart the masters with --trust-rules-at 8\./)
  },
)

function schedule({ genesisFile }: Devnet, amsterdamTime: number | undefined): void {
  const genesis = JSON.parse(readFileSync(genesisFile, 'utf8')) as { config: object }
  writeFileSync(genesisFile, JSON.stringify({ ...genesis, config: { ...genesis.config, amsterdamTime } }))
}

async function upgradeClient(net: Devnet, node: GethNode): Promise<void> {
  await node.stop()
  schedule(net, FORK_TIME)
  await node.init()
  await node.start()
}

async function upgrade(process: DroverProcess): Promise<void> {
  await process.stop()
  await process.from(PROJECT).start()
}

function waitForText(url: string, text: string): Promise<true> {
  return waitFor(`${text} at ${url}`, WAIT_MS, async () => {
    const response = await fetch(url)
    return ((await response.text()).includes(text) && response.ok) || undefined
  })
}

function waitForHeaders(url: string, block: number, condition: string | null): Promise<true> {
  return waitFor(`block ${block} and ${condition} at ${url}`, WAIT_MS, async () => {
    const body = '{"jsonrpc":"2.0","id":1,"method":"eth_blockNumber"}'
    const { headers } = await fetch(url, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body,
    })
    assert.deepEqual(
      [headers.get('x-block-number'), headers.get('x-drover-condition')],
      [String(block), condition],
    )
    return true as const
  })
}
