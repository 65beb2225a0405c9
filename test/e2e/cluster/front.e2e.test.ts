/** Three gateways before two independent clusters of one chain. Clients hop between them, and every answer is judged. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { startCluster } from '#test/support/cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { post } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/needs.ts'
import { waitFor } from '#test/support/wait.ts'
import { Clients } from '#test/consistency/clients.ts'
import { overWebSocket } from '#test/consistency/ways.ts'
import { startFront, statusAt } from './front.ts'
import { grows } from './judge.ts'
import { CHANGING_ACCOUNT, openGethRig } from './geth-rig.ts'

const NUMBER = { jsonrpc: '2.0', id: 1, method: 'eth_blockNumber' }

test('gateways with one control store', needs('geth'), async (t) => {
  await using ends = new AsyncDisposableStack()
  const rig = await openGethRig(
    { blockTimeMs: 500, replicas: 1, masterOptions: () => ['--cluster', 'herd'] },
    ends,
  )
  const masterOptions = (): string[] => ['--cluster', 'spare']
  const spare = await startCluster({
    ...rig.chain,
    replicas: 1,
    masterOptions,
  })
  ends.defer(() => spare.stop())
  for (const { gateway } of [rig.cluster, spare]) await gateway.process.stop()
  const soon = ['--failover-after', '2s']
  const front = ends.use(
    await startFront([rig.cluster, spare], { gateways: [soon, soon, [...soon, '--consistency', 'session']] }),
  )
  const [first, second, lenient] = front.urls as [string, string, string]
  const clients = new Clients({
    urls: [first, second],
    reference: rig.reference.http,
    account: CHANGING_ACCOUNT,
    clients: 4,
    pauseMs: 20,
  })
  ends.defer(async () => void (await clients.stop()))
  const switchTo = (...words: string[]) =>
    DroverProcess.run('switch', ...words, ...front.control, '--control-timeout=60s')

  await t.test('go on while their coordinator is paused', async () => {
    const coordinator = await front.coordinator()
    coordinator.signal('SIGSTOP')
    await grows(coordinator === front.gateways[0] ? second : first, 2).finally(() =>
      coordinator.signal('SIGCONT'),
    )
    await front.serving()
  })
  await t.test('switch to another cluster, and say why they cannot', async () => {
    const cluster = (await statusAt(first)).cluster === 'spare' ? 'herd' : 'spare'
    const { output } = await switchTo('--cluster', cluster)
    assert.match(output, new RegExp(`the gateways serve ${cluster}/1`))
    assert.match(
      (await switchTo('--generation', '7', '--timeout', '500ms')).output,
      /have not switched within/,
    )
  })
  await t.test('serve the other cluster when the masters of the served one are dead', async () => {
    const { cluster } = await statusAt(first)
    for (const master of (cluster === 'spare' ? spare : rig.cluster).masters) await master.kill('SIGKILL')
    await waitFor(
      'the failover',
      60_000,
      async () => (await statusAt(first)).cluster !== cluster || undefined,
    )
    await grows(second, 2)
  })
  await t.test('have shown one head all along', async () => {
    const { counts, violations } = await clients.stop()
    t.diagnostic(JSON.stringify(counts))
    assert.deepEqual(violations, [])
    assert.ok(counts.requests > 20 && counts.notifications > 0)
  })
  await t.test('refuse without the store, or mark their answers', async () => {
    await front.members[0]?.kill('SIGKILL')
    await waitFor('a refusal', 60_000, async () => (await post(first, NUMBER)).status === 503 || undefined)
    const socket = overWebSocket([first.replace('http', 'ws')], 0, { subscribing() {}, notified() {} })
    const refusal = await socket.send(
      JSON.stringify({ ...NUMBER, method: 'eth_subscribe', params: ['newHeads'] }),
    )
    socket.close()
    assert.match(JSON.stringify(refusal), /-32005/)
    // Each gateway notices the loss by itself.
    await waitFor(
      'a marked answer',
      60_000,
      async () => (await post(lenient, NUMBER)).headers.get('x-consistency') === 'session' || undefined,
    )
    await grows(lenient, 1)
  })
})
