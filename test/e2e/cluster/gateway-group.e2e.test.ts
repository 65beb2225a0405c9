/**
 * A group of three gateways in front of two independent clusters of one chain. Callers switch between the
 * gateways, and every response is checked for consistency.
 */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { gatewayLimits } from '#gateway/limits.ts'
import { startCluster } from '#test/support/cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { freePort } from '#test/support/free-port.ts'
import { post, result, rpcCall } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import { Clients } from '#test/consistency/clients.ts'
import { overWebSocket } from '#test/consistency/transports.ts'
import { startGatewayGroup, statusAt } from './gateway-group.ts'
import { waitForNewBlocks } from './assertions.ts'
import { CHANGING_ACCOUNT, openGethRig } from './geth-rig.ts'

const NUMBER = { jsonrpc: '2.0', id: 1, method: 'eth_blockNumber' }
const NEED_THE_HEAD = [
  ['eth_blockNumber', []],
  ['eth_getBalance', [CHANGING_ACCOUNT, 'latest']],
  ['eth_getTransactionCount', [CHANGING_ACCOUNT, 'pending']],
  ['eth_getProof', [CHANGING_ACCOUNT, [], 'latest']],
  ['eth_getLogs', [{}]],
  ['eth_newFilter', [{}]],
  ['eth_newBlockFilter', []],
  ['eth_subscribe', ['newHeads']],
  ['eth_subscribe', ['logs', {}]],
  ['eth_subscribe', ['transactionReceipts']],
] as const

test('a gateway group that shares one control store', needs('geth'), async (t) => {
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
  const group = ends.use(
    await startGatewayGroup([rig.cluster, spare], {
      gateways: [soon, soon, [...soon, '--consistency', 'session']],
    }),
  )
  const [first, second, lenient] = group.urls as [string, string, string]
  const clients = new Clients({
    urls: [first, second],
    reference: rig.reference.http,
    account: CHANGING_ACCOUNT,
    clients: 4,
    pauseMs: 20,
  })
  ends.defer(async () => void (await clients.stop()))
  const finalized = await waitFor('a finalized block', 60_000, async () => {
    const { result: block } = await rpcCall(first, 'eth_getBlockByNumber', ['finalized', false])
    return block as { number: string } | undefined
  })
  const switchTo = (...words: string[]) => DroverProcess.run('switch', ...words, ...group.control)

  await t.test('keeps serving while its coordinator is paused', async () => {
    const coordinator = await group.coordinator()
    coordinator.signal('SIGSTOP')
    await waitForNewBlocks(coordinator === group.gateways[0] ? second : first, 2).finally(() =>
      coordinator.signal('SIGCONT'),
    )
    await group.serving()
  })
  await t.test('holds every kind of call that needs the head while a takeover is late', async (t) => {
    const coordinator = await group.coordinator()
    const url = coordinator === group.gateways[0] ? second : first
    const sockets = NEED_THE_HEAD.map(() => new WebSocket(url.replace('http', 'ws')))
    t.after(() => sockets.forEach((socket) => socket.close()))
    await Promise.all(sockets.map((socket) => once(socket, 'open')))
    const paused = [coordinator, ...group.members]
    const resume = (): void => paused.forEach((process) => process.signal('SIGCONT'))
    t.after(resume)
    for (const process of paused) process.signal('SIGSTOP')
    await waitFor('a late takeover', 60_000, async () => {
      const response = await fetch(`${url}/ready`)
      return ((await response.text()).includes('has no read lease') && !response.ok) || undefined
    })
    const answered: string[] = []
    const responses = NEED_THE_HEAD.map(async ([method, params], i) => {
      const socket = sockets[i] as WebSocket
      socket.send(JSON.stringify({ ...NUMBER, method, params }))
      const [{ data }] = await once(socket, 'message')
      answered.push(`${method}: ${data}`)
    })
    await sleep(3 * gatewayLimits.headWaitMaxMs.value)
    assert.deepEqual(answered, [])
    resume()
    await Promise.all(responses)
    await group.serving()
  })
  await t.test('switches to another cluster, and reports a switch that times out', async () => {
    const cluster = (await statusAt(first)).cluster === 'spare' ? 'herd' : 'spare'
    const { output } = await switchTo('--cluster', cluster)
    assert.match(output, new RegExp(`the gateways serve ${cluster}/1`))
    assert.match(
      (await switchTo('--generation', '7', '--timeout', '500ms')).output,
      /have not switched within/,
    )
  })
  await t.test('fails over to the other cluster when the masters of the served one die', async () => {
    const { cluster } = await statusAt(first)
    for (const master of (cluster === 'spare' ? spare : rig.cluster).masters) await master.kill('SIGKILL')
    await waitFor(
      'the failover',
      60_000,
      async () => (await statusAt(first)).cluster !== cluster || undefined,
    )
    await waitForNewBlocks(second, 2)
  })
  await t.test('has served one consistent head throughout', async () => {
    const { counts, violations } = await clients.stop()
    t.diagnostic(JSON.stringify(counts))
    assert.deepEqual(violations, [])
    assert.ok(counts.requests > 20 && counts.notifications > 0)
  })
  await t.test('keeps advancing the head without the control store', async () => {
    await group.members[0]?.kill('SIGKILL')
    await waitFor(
      'the loss of the store',
      60_000,
      async () => (await statusAt(first)).group?.isStoreReachable === false || undefined,
    )
    await waitForNewBlocks(first, 2)
  })
  await t.test(
    'rejects requests if a gateway fails too, or marks responses as session-consistent',
    async () => {
      await group.gateways[1]?.kill('SIGKILL')
      await waitFor(
        'a rejection',
        60_000,
        async () => (await post(first, NUMBER)).status === 503 || undefined,
      )
      const socket = overWebSocket([first.replace('http', 'ws')], 0, { subscribing() {}, notified() {} })
      const rejection = await socket.send(
        JSON.stringify({ ...NUMBER, method: 'eth_subscribe', params: ['newHeads'] }),
      )
      socket.close()
      assert.match(JSON.stringify(rejection), /-32005/)
      // Each gateway detects the loss independently.
      await waitFor(
        'a response marked as session-consistent',
        60_000,
        async () => (await post(lenient, NUMBER)).headers.get('x-consistency') === 'session' || undefined,
      )
      await waitForNewBlocks(lenient, 1)
    },
  )
  const servesOnlyFinalized = async (url: string): Promise<void> => {
    const read = () => result(url, 'eth_getBlockByNumber', [finalized.number, false])
    assert.deepEqual(await waitFor('the finalized block', 30_000, read), finalized)
    assert.equal((await post(url, NUMBER)).status, 503)
  }
  const [survivor = assert.fail()] = group.gateways
  await t.test(
    'serves finalized blocks at a gateway that restarts without the store and the others',
    async () => {
      for (const gateway of group.gateways) await gateway.kill('SIGKILL')
      await survivor.start()
      await servesOnlyFinalized(first)
    },
  )
  const startNew = async (id: string, ...more: string[]) => {
    const port = String(await freePort())
    const own: Record<string, string> = {
      '--id': id,
      '--port': port,
      '--control-cache-dir': `${spare.dir}/${id}`,
    }
    const args = survivor.args.map((arg, i, all) => own[all[i - 1] ?? ''] ?? arg)
    const gateway = ends.adopt(new DroverProcess(...args, ...more), (it) => it.stop())
    await gateway.start()
    return { gateway, url: `http://127.0.0.1:${port}` }
  }
  await t.test('serves finalized blocks at a new gateway that has replaced all others', async () => {
    await survivor.kill('SIGKILL')
    await group.members[0]?.start()
    const { gateway, url } = await startNew('new')
    await gateway.waitForLog(/gateway\/voters-gone/)
    await servesOnlyFinalized(url)
  })
  await t.test('resumes after --voter-timeout', async () => {
    const { gateway, url } = await startNew('newer', '--voter-timeout', '10s', '--processes', '2')
    await gateway.waitForLog(/took over the gateway group without its voters/)
    await waitFor('the head', 60_000, async () => (await post(url, NUMBER)).status === 200 || undefined)
    await waitForNewBlocks(url, 1)
  })
})
