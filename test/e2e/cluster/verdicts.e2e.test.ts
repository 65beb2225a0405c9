/**
 * The dashboard reports each cluster state in verdicts/cases.ts, and `drover status` uses the same wording.
 */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { fetchDashboardStatus } from '#test/support/dashboard-status.ts'
import { fetchReports } from '#service/dashboard/collect.ts'
import { fetchStatus } from '#service/dashboard/gateway-status.ts'
import { statusFromReports } from '#cluster/status/model/view-model.ts'
import type { ClusterStatus, Verdict } from '#cluster/status/contract.ts'
import { smallDisksMissing } from '#test/support/small-disk.ts'
import { findListenerPid } from '#base/io/node/process/listener.ts'
import { freePort } from '#test/support/free-port.ts'
import { Anvil } from '#test/support/anvil.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { rpcCall } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { FULL_SIZE_ONLY } from '#test/support/size.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { AS_ANVIL, startProxy } from '#test/e2e/geth/dishonest/proxy.ts'
import { LIES, startWorld } from '#test/e2e/geth/dishonest/world.ts'
import { startCluster } from '#test/support/cluster.ts'
import { runVerdictCase, verdictCases } from './verdicts/cases.ts'
import { openDashboard, openVerdictFixture, TIMEOUT_MS } from './verdicts/fixture.ts'

test('the dashboard and drover status report each failure state', {
  ...needs('anvil'),
  ...FULL_SIZE_ONLY,
  timeout: scaled(1_200_000),
}, async (t) => {
  const fixture = await openVerdictFixture()
  t.after(fixture.close)
  if (fixture.disk === undefined) t.diagnostic(`no disk is filled: ${smallDisksMissing()}`)
  const { url } = fixture.cluster.gateway
  for (const [name, verdictCase] of Object.entries(verdictCases(fixture)))
    await t.test(name, () =>
      runVerdictCase(verdictCase, fixture, async ({ title }) => {
        if (verdictCase.isDashboardOnly) return
        await waitFor(
          `drover status with ${title}`,
          TIMEOUT_MS,
          async () =>
            statusFromReports(await fetchReports(url), Date.now()).status.verdict.title === title ||
            undefined,
        )
      }),
    )
  await t.test('drover status --json prints the same document as the dashboard', async () => {
    const { output } = await DroverProcess.run('status', '--gateway', url, '--json')
    const { verdict, members } = JSON.parse(output) as ClusterStatus
    assert.equal(verdict.level, 'critical')
    assert.equal(members.map(({ id }) => id).join(), 'client,m1,m2,r1,r2,r3,gateway')
    assert.match(members[3]?.address ?? '', /r1\.sock$/)
  })
})

// The masters of anvil may differ, so this case has its own cluster.
test('the dashboard reports that a node lies to one of two masters', needs('geth'), async () => {
  await using stack = new AsyncDisposableStack()
  const world = stack.adopt(await startWorld(), ({ net }) => net.stop())
  const { nodes, genesisFile } = world.net
  const geth = nodes[0]?.http ?? ''
  const fixed = {}
  const proxy = stack.adopt(await startProxy(geth, LIES['changes a sender'], fixed), (one) => one.stop())
  const cluster = await startCluster({
    client: [proxy.url, geth],
    genesisFile,
    isFromGenesis: true,
    masters: 2,
    replicas: 1,
  })
  stack.defer(cluster.stop)
  const page = stack.adopt(await openDashboard(['--gateway', cluster.gateway.url]), (one) => one.close())
  await page.waitForVerdict(/^Healthy$/)
  // A master that checks the state root would not believe the lie.
  await cluster.master.stop()
  Object.assign(fixed, AS_ANVIL)
  await cluster.master.start()
  await cluster.master.waitForLog(/stopping[^]*to\W+serving/) // or it takes the next block from the feed
  await world.pay()
  await page.waitForVerdict(/^Masters disagree/)
})

test('in an attached cluster, reads that need the node fail while the masters are down', {
  ...needs('anvil'),
  timeout: scaled(600_000),
}, async () => {
  const anvil = await Anvil.plain('--block-time', '1')
  const ports = ['--port', String(await freePort()), '--dashboard-port', String(await freePort())]
  const dev = new DroverProcess('dev', '--client', anvil.http, '--replicas', '1', ...ports)
  try {
    const { page, gateway } = (await dev.start(TIMEOUT_MS)) as {
      readonly page: string
      readonly gateway: string
    }
    const verdict = async (title: string): Promise<Verdict> =>
      waitFor(title, TIMEOUT_MS, async () => {
        const document = await fetchDashboardStatus(page)
        return document.verdict.title === title ? document.verdict : undefined
      })
    await verdict('Healthy')
    const read = () => rpcCall(gateway, 'eth_getBalance', [`0x${'77'.repeat(20)}`, 'latest'])
    assert.equal((await read()).result, '0x0')
    const master = /^ *m1 +(\S+)/m.exec(dev.log)?.[1] ?? ''
    const pid = findListenerPid(master) as number
    process.kill(pid, 'SIGSTOP')
    // A paused master would outlive its supervisor, and keep this process alive through the pipe of its log.
    using _ = { [Symbol.dispose]: () => void process.kill(pid, 'SIGCONT') }
    const { effect } = await verdict('Master is down')
    assert.match(effect, /rejected, and so are reads that need the node\.$/)
    const { error } = await rpcCall(gateway, 'eth_getBalance', [`0x${'78'.repeat(20)}`, 'latest'])
    assert.equal(error?.code, -32002)
    assert.notEqual((await fetchStatus(gateway)).failedInLastMinute, 0)
  } finally {
    await dev.stop()
    await anvil.stop()
  }
})

test('a cluster whose replicas have not connected yet says so', async () => {
  const dir = mkdtempSync(join(tmpdir(), 'drover-first-'))
  const url = `http://127.0.0.1:${await freePort()}`
  const gateway = new DroverProcess(
    'gateway',
    '--port',
    new URL(url).port,
    '--replicas',
    `unix:${dir}/r1.sock`,
  )
  await gateway.start()
  const page = await openDashboard(['--gateway', url])
  try {
    await page.waitForVerdict(/^No replica is available$/)
  } finally {
    await page.close()
    await gateway.stop()
    rmSync(dir, { recursive: true })
  }
})
