/**
 * Two gateways get their served head and their API keys from a real etcd that requires TLS with client
 * certificates.
 */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { startGatewayGroup, statusAt } from '#test/e2e/cluster/gateway-group.ts'
import { CHANGING_ACCOUNT, openGethRig } from '#test/e2e/cluster/geth-rig.ts'
import { waitForNewBlocks } from '#test/e2e/cluster/assertions.ts'
import { freePort } from '#test/support/free-port.ts'
import { makeAuthority } from '#test/support/certificates.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { post } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { FULL_SIZE_ONLY } from '#test/support/size.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { Clients } from '#test/consistency/clients.ts'
import { EtcdProcess } from './rig.ts'

const NUMBER = { jsonrpc: '2.0', id: 1, method: 'eth_blockNumber' }
const WAIT_MS = 60_000

test('a gateway group on a real etcd', {
  ...needs('geth', 'etcd', 'openssl'),
  ...FULL_SIZE_ONLY,
  timeout: scaled(300_000),
}, async (t) => {
  await using ends = new AsyncDisposableStack()
  const { cluster, reference } = await openGethRig({ blockTimeMs: 300, replicas: 1 }, ends)
  await cluster.gateway.process.stop()
  const { store, tls } = await startSecuredEtcd(cluster.dir, ends)
  const key = async (...words: string[]): Promise<string> => {
    const flags = ['--control', store, ...tls]
    const { code, output } = await DroverProcess.run('key', ...words, ...flags)
    assert.equal(code, 0, output)
    return output.trim()
  }
  await key('add', 'anonymous')
  const group = ends.use(
    await startGatewayGroup([cluster], { store, gateways: [tls, [...tls, '--keys=control']] }),
  )
  const [open, keyed] = group.urls as [string, string]
  const clients = new Clients({
    urls: group.urls,
    reference: reference.http,
    account: CHANGING_ACCOUNT,
    clients: 2,
    pauseMs: 20,
  })
  ends.defer(async () => void (await clients.stop()))

  await t.test('applies changes to the API keys', async () => {
    const url = `${keyed}/${await key('add', 'shop')}`
    const responses = (status: number) =>
      waitFor(`a ${status}`, WAIT_MS, async () => (await post(url, NUMBER)).status === status || undefined)
    await responses(200)
    await key('remove', 'shop')
    await responses(401)
  })
  await t.test('serves one consistent head, even while its coordinator is paused', async () => {
    await waitForNewBlocks(open, 2)
    const leads = (await statusAt(open)).group?.isCoordinator
    const coordinator = group.gateways[leads ? 0 : 1] as DroverProcess
    coordinator.signal('SIGSTOP')
    await waitForNewBlocks(leads ? keyed : open, 2).finally(() => coordinator.signal('SIGCONT'))
    await group.serving()
    const { counts, violations } = await clients.stop()
    assert.deepEqual(violations, [])
    assert.ok(counts.requests > 0)
  })
})

async function startSecuredEtcd(dir: string, ends: AsyncDisposableStack) {
  const authority = makeAuthority(dir, 'etcd-ca')
  const host = authority.issue('localhost')
  const caller = authority.issue('gateway')
  const port = await freePort()
  const peer = `http://127.0.0.1:${await freePort()}`
  const client = `https://127.0.0.1:${port}`
  const flags = {
    'data-dir': join(dir, 'etcd'),
    'initial-cluster': `default=${peer}`,
    'listen-peer-urls': peer,
    'initial-advertise-peer-urls': peer,
    'listen-client-urls': client,
    'advertise-client-urls': client,
    'cert-file': host.cert,
    'key-file': host.key,
    'trusted-ca-file': host.ca,
    'client-cert-auth': true,
  }
  const etcd = new EtcdProcess(Object.entries(flags).map(([flag, value]) => `--${flag}=${value}`))
  ends.defer(() => etcd.kill('SIGKILL'))
  await etcd.start()
  return {
    store: `etcds://localhost:${port}`,
    tls: ['--etcd-ca', caller.ca, '--etcd-cert', caller.cert, '--etcd-key', caller.key],
  }
}
