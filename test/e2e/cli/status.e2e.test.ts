/**
 * `drover status` and the dashboard, on a dev cluster with two more hosts. The host 127.0.0.2 has a gateway that
 * reaches its only replica through a proxy, and 127.0.0.3 has a control store and a gateway of two processes.
 */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { fetchStatus } from '#service/dashboard/gateway-status.ts'
import type { ClusterStatus } from '#cluster/status/contract.ts'
import { parseSocketAddress } from '#base/io/node/net/transport.ts'
import { fetchDashboardStatus } from '#test/support/dashboard-status.ts'
import { Anvil } from '#test/support/anvil.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { freePort } from '#test/support/free-port.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { untilServing } from './serving.ts'

const WAIT_MS = 60_000

test('one status for the cluster, whichever member is asked', {
  ...needs('anvil'),
  timeout: scaled(400_000),
}, async (t) => {
  await using stack = new AsyncDisposableStack()
  const dir = mkdtempSync(join(tmpdir(), 'drover-status-'))
  stack.defer(() => rmSync(dir, { recursive: true, force: true }))
  const start = async (...args: string[]) => {
    const child = new DroverProcess(...args)
    stack.defer(() => child.stop())
    const ready = (await child.start(WAIT_MS)) as Record<'url' | 'http' | 'address', string>
    return { child, ...ready }
  }
  // Not `drover dev`, whose gateway would bring a second control store.
  const anvil = await Anvil.plain('--block-time', '1')
  stack.defer(() => anvil.stop())
  const feed = `unix:${join(dir, 'feed.sock')}`
  const data = (id: string) => [`--datadir=${join(dir, id)}`, '--min-free-disk=128MiB']
  const member = (id: string) => [
    `--id=${id}`,
    '--port=0',
    `--join=${feed}`,
    `--listen=unix:${join(dir, `${id}.sock`)}`,
  ]
  await start('feed', 'serve', `--listen=${feed}`, ...data('feed'))
  await start('master', `--client=${anvil.http}`, `--feed=${feed}`, ...member('m1'), ...data('m1'))
  await start('replica', '--rpc-threads=1', ...member('r1'), ...data('r1'))
  const { http: gateway } = await start('gateway', ...member('gateway'))
  const { url: page } = await start('dashboard', '--port=0', `--gateway=${gateway}`, `--join=${feed}`)
  await untilServing(gateway, 1)
  const { replicas, masters } = await fetchStatus(gateway)
  const replica = replicas[0]?.address ?? ''
  const master = masters[0]?.address ?? ''
  const proxy = await openProxy(replica)
  stack.defer(proxy.close)
  const store = `127.0.0.3:${await freePort()}`
  const [g2, control, g3] = await Promise.all([
    start(
      'gateway',
      '--id=g2',
      '--port=0',
      '--listen=127.0.0.2:0',
      '--replicas',
      proxy.address,
      '--masters',
      master,
    ),
    start(
      'control',
      'serve',
      '--control-id=1',
      '--control-datadir',
      join(dir, 'control'),
      '--control-initial-cluster',
      `1=${store}`,
      '--join',
      master,
    ),
    start(
      'gateway',
      '--id=g3',
      '--port=0',
      '--listen=127.0.0.3:0',
      '--processes=2',
      '--join',
      master,
      '--control',
      store,
      '--control-cache-dir',
      join(dir, 'cache'),
    ),
  ])
  /** Runs `drover status --json` until the verdict has this title. */
  const until = (title: RegExp, ...from: string[]) =>
    waitFor(`the verdict ${title}`, WAIT_MS, async () => {
      const { code, output } = await DroverProcess.run('status', '--json', ...from)
      const status = JSON.parse(output) as ClusterStatus
      assert.match(status.verdict.title, title, status.summary.join('\n'))
      assert.equal(code, { ok: 0, warning: 0, unknown: 1, critical: 3 }[status.verdict.level])
      return status
    })
  const untilPage = (title: RegExp) =>
    waitFor(`the page's verdict ${title}`, WAIT_MS, async () => {
      assert.match((await fetchDashboardStatus(page)).verdict.title, title)
      return true
    })

  const assertAllListed = async (): Promise<true> => {
    const status = await until(/^Healthy$/, '--gateway', g2.http)
    assert.deepEqual(
      status.gateways.map(({ id, service, isCoordinator }) => `${id} ${service} ${isCoordinator}`),
      ['g2 serving false', 'g3 serving true', 'gateway serving false'],
    )
    assert.deepEqual(
      [status.control?.leader, status.feed?.members.length, status.unreachable],
      [store, 1, []],
    )
    assert.ok(status.roundTrips.some(({ from, to }) => from === '127.0.0.1' && to === '127.0.0.3'))
    const [printed, watched] = await Promise.all([
      DroverProcess.run('status', '--gateway', g3.http),
      DroverProcess.run('status', '--watch', '--gateway', gateway),
    ])
    t.diagnostic(`${printed.output}\n${watched.output}`)
    for (const { output } of [printed, watched]) assert.match(output, /^ *g3 \(coordinator\) +serving +yes /m)
    for (const id of ['m1', 'r1', 'gateway']) assert.match(watched.output, new RegExp(`^${id} .* \\d+ `, 'm'))
    return true
  }
  // The verdict may be healthy before gossip has spread every member, or while the gateways elect a coordinator.
  await t.test('every gateway, the feed, the control store and the round trips are listed', async () => {
    await waitFor('a complete status', WAIT_MS, assertAllListed)
  })

  await t.test('a replica that one gateway cannot reach is not down', async () => {
    await proxy.close()
    const status = await until(/^Gateway g2 serves an old head$/, '--join', g2.address)
    assert.deepEqual(status.summary, ['g2 cannot reach r1'])
    assert.equal(status.members.find(({ id }) => id === 'r1')?.state, 'at head')
    assert.equal(status.gateways[0]?.service, 'through the node')
    await waitFor('the metric', WAIT_MS, async () => {
      assert.match(
        await (await fetch(`${g2.http}/metrics`)).text(),
        /^drover_peers_unreachable{role="replica"} 1$/m,
      )
      return true
    })
  })

  await t.test('a host that does not respond is named, and its gateway is unknown', async () => {
    for (const { child } of [control, g3]) child.signal('SIGSTOP')
    try {
      const status = await until(/^Host 127.0.0.3 is unreachable$/, '--join', master)
      assert.equal(status.gateways.find(({ id }) => id === 'g3')?.service, 'unknown')
      assert.ok(status.unreachable.some(({ from, to }) => from === 'here' && to === 'g3'))
      await untilPage(/^Host 127.0.0.3 is unreachable$/)
    } finally {
      for (const { child } of [control, g3]) child.signal('SIGCONT')
    }
  })

  await t.test('an address without a member is an error', async () => {
    const { code, output } = await DroverProcess.run('status', '--join', '127.0.0.1:1')
    assert.equal(code, 1)
    assert.match(output, /^drover: no member responded.*refused.* \[status\/no-member\]$/m)
  })
})

/** Forwards a new port to `target` until it is closed. */
async function openProxy(target: string) {
  const { path, host, port } = parseSocketAddress(target) as { path?: string; host: string; port: number }
  const sockets = new Set<Socket>()
  const server = createServer((incoming) => {
    const outgoing = path === undefined ? connect(port, host) : connect(path)
    for (const socket of [incoming, outgoing]) sockets.add(socket.on('error', () => socket.destroy()))
    incoming.pipe(outgoing).pipe(incoming)
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  return {
    address: `127.0.0.1:${(server.address() as AddressInfo).port}`,
    async close(): Promise<void> {
      server.close()
      for (const socket of sockets) socket.destroy()
    },
  }
}
