/** State sync from nodes that admit a peer by other rules than geth's. */
import assert from 'node:assert/strict'
import test from 'node:test'
import type { GatewayStatus } from '#gateway/status/status.ts'
import type { Finding } from '#master/profile/findings.ts'
import { Devnet } from '#test/e2e/geth/devnet.ts'
import { startAttached } from '#test/support/attached-cluster.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import { PROFILES } from './profiles.ts'
import { startProfileProxy } from './proxy.ts'
import { runDoctor } from './refusal.ts'

const WAIT_MS = 120_000
const SYNC_MS = 30_000
const BLOCKS = 3

test('replicas sync from nodes that refuse an untrusted peer', needs('geth'), async (t) => {
  await using stack = new AsyncDisposableStack()
  const net = stack.adopt(await Devnet.start({ alloc: {} }), (one) => one.stop())
  const full = net.nodes[0] ?? assert.fail('the devnet has a builder, without a peer slot')
  const open = await net.addNode({ kind: 'archive', args: ['--maxpeers', '50', '--nat', 'none'] })
  for (let i = 0; i < BLOCKS; i++) await net.produce()

  const nethermind = await startProfileProxy(open, PROFILES['nethermind with Debug and Admin'])
  stack.defer(nethermind.stop)
  const besu = await startProfileProxy(full, PROFILES['besu with DEBUG, ADMIN and its snap server'])
  stack.defer(besu.stop)

  await t.test('doctor dials Nethermind once, and names its filter when that refuses it', async () => {
    assert.equal((await stateSyncFinding(nethermind.url)).status, 'ok')
    assert.equal(nethermind.filter?.seen.length, 1)

    const refused = await stateSyncFinding(nethermind.url)
    assert.equal(refused.status, 'unknown')
    assert.match(refused.remedy ?? '', /Network\.FilterPeersByRecentIp/)
    assert.equal(nethermind.filter?.seen.length, 2)
    assert.equal(nethermind.calls.get('admin_addTrustedPeer'), undefined)
  })

  await t.test('a cluster that starts next gets past that filter', async () => {
    await syncState(nethermind.url)
    assert.deepEqual([...(nethermind.filter?.trustedHosts ?? [])], ['127.0.0.1'])
  })

  await t.test('a Besu at its peer limit admits a replica with admin_addPeer', async () => {
    await syncState(besu.url)
    assert.ok(besu.calls.has('admin_addPeer'))
  })
})

async function stateSyncFinding(client: string): Promise<Finding> {
  const { output } = await runDoctor(client)
  const { findings } = JSON.parse(output) as { findings: Finding[] }
  return findings.find(({ topic }) => topic === 'state sync') ?? assert.fail(output)
}

/** Runs a cluster until its replica has synced the state. */
async function syncState(client: string): Promise<void> {
  const cluster = await startAttached({
    client,
    more: ['--replicas', '1'],
    isRight: async (url) => Number(await result(url, 'eth_blockNumber')) === BLOCKS,
    firstResponseMsMax: WAIT_MS,
  })
  try {
    await waitFor('state sync', SYNC_MS, async () => {
      const { replicas } = (await (await fetch(`${cluster.url}/status`)).json()) as GatewayStatus
      return (
        replicas[0]?.syncProgress?.some(({ what, permille }) => what === 'state' && permille === 1_000) ||
        undefined
      )
    })
  } finally {
    await cluster.stop()
  }
}
