/**
 * What a team relies on when it moves its traffic from geth to a gateway: `drover compare`, health checks that show a
 * lag, and a drain on SIGTERM. All cases but the last share one cluster.
 */
import assert from 'node:assert/strict'
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { nameOf } from '#ethereum/rpc/compare/calls.ts'
import type { Summary } from '#cli/compare/tally.ts'
import { METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { REPLICA_TRACERS } from '#ethereum/rpc/pass-through/table.ts'
import { type Cluster, startCluster } from '#test/support/cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { freePort } from '#test/support/free-port.ts'
import { result, rpcCall } from '#test/support/json-rpc.ts'
import { GETH, needs } from '#test/support/prerequisites.ts'
import { startRpcServer } from '#test/support/rpc-server.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { Wallet } from './wallet.ts'
import { type AttachedRig, startAttachedRig } from './attached/rig.ts'

const WAIT_MS = 60_000
const ADDRESS = `0x${'1a'.repeat(20)}` as const
/** These describe the server, its pool or its head, or need an uncle or a bad block. */
const NOT_COMPARABLE =
  /^(rpc|txpool)|_(clientVersion|listening|peerCount|syncing|accounts|capabilities|gasPrice)$|FeePerGas$|UncleBy|BadBlock/
const OPTIONS = { ...needs('geth'), timeout: scaled(400_000) }

test('a gateway beside geth can be compared, checked and drained', OPTIONS, async (t) => {
  const rig = await startAttachedRig({
    accounts: 50,
    slots: 100,
    seed: 'moving',
    history: 8,
    finalityLag: 6,
    client: { kind: 'ordinary', args: ['--txpool.nolocals', '--http.api', 'eth,net,web3,debug'] },
  })
  t.after(() => rig.stop())
  const cluster = await startCluster({
    client: `ipc:${rig.socket}`,
    genesisFile: rig.genesisFile,
    replicas: 1,
    replicaOptions: ['--rpc-threads', '1', '--state=on-demand'],
    gatewayOptions: ['--drain-delay', `${scaled(3_000)}ms`, '--drain-timeout', '200ms'],
  })
  t.after(() => cluster.stop())
  const { url } = cluster.gateway
  await waitFor('the head', WAIT_MS, async () => (await fetch(`${url}/ready?max-lag=0`)).ok || undefined)

  await t.test(
    'a default run passes on blocks that predate the feed, and names what it left out',
    async () => {
      const { code, output } = await DroverProcess.run(
        'compare',
        '--client',
        `ipc:${rig.socket}`,
        '--gateway',
        url,
        '--summary',
      )
      assert.equal(code, 0, output)
      assert.match(output, /^Passed\. Drover itself answered [\d,]+ of/)
      assert.match(output, /^not compared: the node has this namespace.*\n {2}admin_\* /m)
      assert.match(output, /^not compared: the node does not serve it\n.* eth_callMany\b/m)
    },
  )
  await t.test('a replay of cold calls fails, because the node answers them', () => replayCold(rig, cluster))
  await t.test('a replay also reports what its traffic costs the node', () => replayHeavy(rig, cluster))
  await t.test('a changed field is reported in every method and tracer', () => changeFields(rig, cluster))
  await t.test('generated requests show no difference while the chain grows and reorgs', async () => {
    const running = compare(`ipc:${rig.socket}`, url.replace('http', 'ws'), '--requests', '500')
    const isOver = running.then(() => true)
    for (let i = 0; !(await Promise.race([isOver, Promise.resolve(false)])); i++) {
      await (i % 3 === 2 ? rig.network.reorg(2) : rig.network.block())
      await Promise.race([isOver, new Promise((resolve) => setTimeout(resolve, 300))])
    }
    const { code, total, findings, methods } = await running
    assert.deepEqual([code, total.different, total.refused], [0, 0, 0], JSON.stringify(findings))
    assert.ok(total.same + total.forwarded > 250 && methods.length > 15, JSON.stringify(findings))
    assert.ok(total.same > 50, JSON.stringify(total))
  })
  await t.test('a replay finds a planted difference and a refusal, and sends only reads', () =>
    replay(rig, cluster),
  )
  await t.test('the node is not compared with itself', async () => {
    const both = ['--client', `ipc:${rig.socket}`, '--gateway', rig.twin]
    const { code, output } = await DroverProcess.run('compare', ...both)
    assert.match(output, /--gateway is the node "Geth/)
    assert.equal(code, 2)
  })
  await t.test(
    'the version names geth, and a block can be traced by a JSON number, as Ape expects',
    async () => {
      assert.match(String(await result(url, 'web3_clientVersion')), /^drover\/v\S+ \(Geth\/v[\d.]+\)$/)
      const head = await result(url, 'eth_blockNumber')
      const trace = (at: string, block: unknown) =>
        result(at, 'trace_replayBlockTransactions', [block, ['trace']])
      assert.deepEqual(await trace(url, Number(head)), await trace(rig.twin, head))
    },
  )
  await t.test("the guide covers each flag of geth's RPC server", () => {
    const guide = readFileSync('docs/reference/proxies.md', 'utf8')
    const help = spawnSync(GETH, ['--help'], { encoding: 'utf8' }).stdout
    const flags = help.match(/(?<=^ {4})--(rpc|http|ws|graphql)\b[\w.-]*/gm) ?? assert.fail(help)
    const prefixes = guide.match(/--[\w.]+(?=\*`)/g) ?? []
    const isCovered = (flag: string) =>
      guide.includes(`\`${flag}\``) || prefixes.some((one) => flag.startsWith(one))
    assert.deepEqual(
      flags.filter((flag) => !isCovered(flag)),
      [],
    )
  })
  await t.test('the node serves a block override that replicas cannot represent', async () => {
    const params = [{ data: '0x425f5260205ff3' }, 'latest', {}, { time: '0xffffffffffffffff' }] // returns TIMESTAMP
    assert.equal(BigInt(String(await result(url, 'eth_call', params))), 2n ** 64n - 1n)
  })
  await t.test('a transaction that geth has dropped stays dropped', () => dropTransaction(rig, cluster))
  await t.test('a paused feed shows in eth_syncing, the status and /ready?max-lag', () =>
    pauseFeed(rig, cluster),
  )
  await t.test('on SIGTERM /ready fails first, and a call that waits for its receipt gets code 4', () =>
    drain(rig, cluster),
  )
})

async function compare(client: string, gateway: string, ...more: string[]) {
  const { code, output } = await DroverProcess.run(
    'compare',
    '--client',
    client,
    '--gateway',
    gateway,
    '--json',
    ...more,
  )
  assert.match(output, /^\{/)
  return { code, ...(JSON.parse(output) as Summary & { notes: string[] }) }
}

/** Replays calls that each read the balance of a new account. */
async function replayCold(rig: AttachedRig, { gateway, dir }: Cluster): Promise<void> {
  const lines = Array.from({ length: 50 }, (_, i) => {
    const data = `0x73${'c0'.repeat(19)}${(16 + i).toString(16)}315f5260205ff3` // returns BALANCE
    return JSON.stringify({ method: 'eth_call', params: [{ data }, 'latest'] })
  })
  const file = join(dir, 'cold.jsonl')
  writeFileSync(file, lines.join('\n'))

  const both = ['--client', `ipc:${rig.socket}`, '--gateway', gateway.url]
  const { code, output } = await DroverProcess.run('compare', ...both, '--file', file)
  assert.equal(code, 1, output)
  assert.match(output, /^Failed\. Nothing was compared/)
  assert.match(output, /^ +50 forwarded/m)
  assert.match(output, /^Forecast: 0\.0 % of these calls need no node/m)
}

/** Replays calls that each loop 400,000 times, which takes geth over a second of CPU time in all. */
async function replayHeavy(rig: AttachedRig, { gateway, dir }: Cluster): Promise<void> {
  const call = { method: 'eth_call', params: [{ data: '0x62061a805b6001900380600457' }, 'latest'] }
  const file = join(dir, 'heavy.jsonl')
  writeFileSync(file, `${JSON.stringify(call)}\n`.repeat(200))

  const both = ['--client', `ipc:${rig.socket}`, '--gateway', gateway.url]
  const { output } = await DroverProcess.run('compare', ...both, '--file', file)
  assert.match(
    output,
    /^To serve 1,000 requests a second itself, the node \(geth.*\) needs about [1-9][\d.]+ cores/m,
  )
}

/** Changes the last field of every result. Each method and tracer must get a finding of its own, with that field. */
async function changeFields(rig: AttachedRig, { gateway }: Cluster): Promise<void> {
  await rig.network.block()
  const head = await result(rig.twin, 'eth_blockNumber')
  await waitFor(
    'the head',
    WAIT_MS,
    async () => (await result(gateway.url, 'eth_blockNumber')) === head || undefined,
  )
  // The gateway stands in for a node that has the methods which this geth lacks, such as eth_callMany.
  const client = await startRpcServer('http', async ({ method, params }) => {
    const reply = await rpcCall(rig.twin, method, params)
    return reply.error?.code === -32_601 ? rpcCall(gateway.url, method, params) : reply
  })
  const changed = new Set<string>()
  const faulty = await startRpcServer('http', async (call) => {
    const reply = await rpcCall(gateway.url, call.method, call.params)
    if (reply.result == null || call.method === 'eth_blockNumber') return reply
    const copy = { result: reply.result }
    changed.add(`${nameOf(call)} ${changeLastField(copy).slice(1)}`)
    return copy
  })
  try {
    const { code, findings, notCompared } = await compare(client.url, faulty.url, '--requests', '300')
    const differences = findings.filter((finding) => finding.kind === 'different')
    assert.deepEqual([code, differences.filter(({ name, path }) => !changed.has(`${name} ${path}`))], [1, []])
    const found = new Set(differences.flatMap(({ method, name }) => [method, name]))
    const expected = [
      ...Object.entries(METHODS).flatMap(([method, { repeatable, workload }]) =>
        repeatable && workload !== 'dump' && !/^drover_|sign|send/.test(method) ? method : [],
      ),
      ...[...REPLICA_TRACERS, 'structLogs'].flatMap((name) => [
        `debug_traceCall:${name}`,
        `debug_traceTransaction:${name}`,
      ]),
      ...['trace', 'stateDiff', 'vmTrace'].map((type) => `trace_call:${type}`),
    ]
    const missed = expected.filter((name) => !found.has(name) && name !== 'eth_blockNumber')
    assert.deepEqual(
      missed.filter((name) => !NOT_COMPARABLE.test(name)),
      [],
      JSON.stringify(notCompared),
    )
    const named = notCompared.flatMap(({ names }) => names.map((name) => name.split(':')[0]))
    assert.deepEqual(
      missed.filter((name) => !named.includes(name)),
      [],
    )
  } finally {
    client.stop()
    faulty.stop()
  }
}

/** Returns the path of the field that it has changed. */
function changeLastField(parent: Record<string, unknown>): string {
  const key = Object.keys(parent).at(-1) as string
  const value = parent[key]
  const step = Array.isArray(parent) ? `[${key}]` : `.${key}`
  if (typeof value === 'object' && value !== null && Object.keys(value).length > 0)
    return step + changeLastField(value as Record<string, unknown>)
  parent[key] = 'changed'
  return step
}

async function replay(rig: AttachedRig, { gateway, dir }: Cluster): Promise<void> {
  const received = new Set<string>()
  const client = await startRpcServer('ws', ({ method, params }) => {
    received.add(method)
    return rpcCall(rig.twin, method, params)
  })
  const faulty = await startRpcServer('http', async ({ method, params }) => {
    const reply = await rpcCall(gateway.url, method, params)
    if (method === 'eth_getBlockReceipts')
      Object.assign((reply.result as object[])[1] as object, { gasUsed: '0x1' })
    return reply
  })
  const script = '{step(){},fault(){},result(){return 1}}'
  const call = (method: string, ...params: unknown[]) => ({ jsonrpc: '2.0', id: 7, method, params })
  const lines = [
    [
      call('eth_getBalance', ADDRESS),
      call('eth_sendRawTransaction', '0x01'),
      call('eth_getBlockReceipts', '0x8'),
    ],
    JSON.stringify(call('web3_clientVersion')),
    call('debug_traceCall', { to: ADDRESS }, 'latest', { tracer: script }),
    call('debug_setHead', '0x1'),
    call('eth_newBlockFilter'),
    'not a request',
  ]
  const file = join(dir, 'requests.jsonl')
  writeFileSync(file, lines.map((line) => JSON.stringify(line)).join('\n'))
  try {
    const { code, total, findings, notes } = await compare(client.url, faulty.url, '--file', file)
    // The faulty proxy drops the gateway's headers, so the two calls that agree prove nothing.
    assert.deepEqual(
      [code, total],
      [1, { same: 0, different: 1, refused: 1, known: 0, forwarded: 0, skipped: 5 }],
      JSON.stringify(findings),
    )
    const [difference] = findings
    assert.ok(difference?.kind === 'different')
    assert.deepEqual([difference.path, difference.gateway], ['result[1].gasUsed', '"0x1"'])
    assert.deepEqual(JSON.parse(difference.request ?? ''), { ...call('eth_getBlockReceipts', '0x8'), id: 1 })
    assert.match(notes.join(), /first at line 6/)
    assert.deepEqual(
      [...received].filter((method) => /send|setHead|Filter/.test(method)),
      [],
    )
  } finally {
    client.stop()
    faulty.stop()
  }
}

async function pauseFeed(rig: AttachedRig, { feed, gateway: { url } }: Cluster): Promise<void> {
  const statusOf = async (query: string) => (await fetch(`${url}/ready${query}`)).status
  const syncing = () =>
    result(url, 'eth_syncing') as Promise<false | { currentBlock: string; highestBlock: string }>
  await rig.waitForSync()
  const start = Number(await result(rig.twin, 'eth_blockNumber'))
  await waitFor(
    'the head',
    WAIT_MS,
    async () => Number(await result(url, 'eth_blockNumber')) === start || undefined,
  )
  feed.signal('SIGSTOP')
  try {
    for (let i = 0; i < 5; i++) await rig.network.block()
    const lag = await waitFor('the lag', WAIT_MS, async () => {
      const status = await syncing()
      return status && Number(status.highestBlock) === start + 5 ? status : undefined
    })
    assert.equal(Number(lag.currentBlock), Number(await result(url, 'eth_blockNumber')))
    assert.deepEqual(
      [await statusOf(''), await statusOf('?max-lag=2'), await statusOf('?max-lag=x')],
      [200, 503, 400],
    )
    const { output } = await DroverProcess.run('status', '--gateway', url)
    assert.match(output, new RegExp(`syncing +at block ${start} of ${start + 5}`))
    assert.doesNotMatch(output, /^Healthy/)
  } finally {
    feed.signal('SIGCONT')
  }
  await waitFor('the catch-up', WAIT_MS, async () => (await syncing()) === false || undefined)
}

async function dropTransaction(
  { client: { node }, network }: AttachedRig,
  { gateway: { url } }: Cluster,
): Promise<void> {
  const payer = new Wallet('payer')
  const nextNonce = async () =>
    Number(await result(url, 'eth_getTransactionCount', [payer.address, 'pending']))
  const nonce = (await nextNonce()) + 50 // the builder's own payments do not reach it
  const raw = await payer.sign({ to: ADDRESS, value: 2n, nonce })
  const { error } = await rpcCall(url, 'eth_sendRawTransactionSync', [raw, 300])
  const isInPool = async () => (await node.rpc('eth_getTransactionByHash', error?.data)) !== null
  assert.deepEqual([error?.code, error?.message.endsWith(' 300ms'), await isInPool()], [4, true, true])
  await node.rpc('debug_clearTxpool')
  const rebroadcasts = async () =>
    Number(
      /^drover_gateway_transactions_rebroadcast_total (\d+)/m.exec(
        await (await fetch(`${url}/metrics`)).text(),
      )?.[1] ?? 0,
    )
  const before = await rebroadcasts()
  await waitFor('two rounds of rebroadcasts', WAIT_MS, async () => {
    await network.block()
    await new Promise((resolve) => setTimeout(resolve, 600))
    return (await rebroadcasts()) >= before + 2 || undefined
  })
  assert.equal(await isInPool(), false)
  const status = async () => JSON.stringify(await result(url, 'drover_transactionStatus', [error?.data]))
  await waitFor('the status', WAIT_MS, async () => (await status()).includes('"dropped"') || undefined)
}

async function drain(rig: AttachedRig, { gateway: { url, process: gateway } }: Cluster): Promise<void> {
  const payer = new Wallet('payer')
  const nonce = Number(await result(url, 'eth_getTransactionCount', [payer.account.address, 'pending']))
  const raw = await payer.sign({ to: ADDRESS, value: 1n, nonce })
  const waiting = rpcCall(url, 'eth_sendRawTransactionSync', [raw])
  const socket = new WebSocket(url.replace('http', 'ws'))
  const closed = once(socket, 'close')
  await once(socket, 'open')
  const pending = async () =>
    ((await (await fetch(`${url}/status`)).json()) as { pendingTransactions: number }).pendingTransactions
  await waitFor('the transaction', WAIT_MS, async () => (await pending()) === 1 || undefined)
  const exited = gateway.kill('SIGTERM')
  await waitFor(
    '/ready to fail',
    WAIT_MS,
    async () => (await fetch(`${url}/ready`)).status === 503 || undefined,
  )
  assert.equal(await result(url, 'eth_getBalance', [ADDRESS, 'latest']), '0x0')
  const { error } = await waiting
  assert.deepEqual([error?.code, error?.data], [4, await result(rig.twin, 'web3_sha3', [raw])])
  assert.deepEqual([(await closed)[0].code, await exited], [1001, 0])
}

test(
  'a master beside a geth that has never synced begins no feed, and keeps its default id',
  OPTIONS,
  async (t) => {
    const dir = mkdtempSync(join(tmpdir(), 'drover-unsynced-'))
    const offline = ['--nodiscover', '--maxpeers', '0', '--nat', 'none', '--port', '0', '--authrpc.port', '0']
    const geth = spawn(GETH, ['--hoodi', '--datadir', join(dir, 'geth'), '--cache', '64', ...offline], {
      stdio: 'ignore',
    })
    const ipc = join(dir, 'geth', 'geth.ipc')
    const address = `unix:${join(dir, 'feed.sock')}`
    const port = await freePort()
    const feed = new DroverProcess(
      'feed',
      'serve',
      '--datadir',
      join(dir, 'feed'),
      '--listen',
      address,
      '--metrics-port',
      '0',
    )
    const master = new DroverProcess(
      ...['master', '--client', `ipc:${ipc}`, '--feed', address, '--datadir', join(dir, 'master')],
      ...['--port', String(port), '--listen', `unix:${join(dir, 'link')}`],
    )
    t.after(async () => {
      await Promise.all([master.stop(), feed.stop(), geth.kill('SIGKILL') && once(geth, 'exit')])
      rmSync(dir, { recursive: true, force: true })
    })
    await waitFor('geth', WAIT_MS, () => existsSync(ipc) || undefined)
    await Promise.all([feed.start(), master.start()])
    await master.waitForLog(/node is syncing.*genesis block of a public chain/)
    const ready = await fetch(`http://127.0.0.1:${port}/ready`)
    assert.deepEqual([ready.status, (await ready.text()).includes('master/client-syncing')], [503, true])
    assert.doesNotMatch(master.log, /chose start block/)
    const id = readFileSync(join(dir, 'master', 'id'), 'utf8').split('\n')[1] as string
    assert.match(id, /^[\w-]+-[\da-f]{6}$/)
    assert.ok(master.log.includes(id))
  },
)
