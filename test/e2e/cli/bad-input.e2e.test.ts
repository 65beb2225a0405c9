/**
 * Common user mistakes. Each must end with an exit code and one clear line that names the mistake, without a
 * hang or data loss.
 */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { devGenesis } from '#cli/dev/genesis.ts'
import { freePort } from '#test/support/free-port.ts'
import { Anvil } from '#test/support/anvil.ts'
import { type Cluster, startCluster } from '#test/support/cluster.ts'
import { commandLine, DroverProcess } from '#test/support/drover-process.ts'
import { rpcCall, post, type JsonRpcResponse } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'

const dir = mkdtempSync(join(tmpdir(), 'drover-bad-'))
const SECRET = 'a secret of this test'
test.after(() => rmSync(dir, { recursive: true, force: true }))
const file = (name: string, text: string): string => {
  writeFileSync(join(dir, name), text)
  return join(dir, name)
}
const genesis = devGenesis(1_700_000_000) as {
  config: Record<string, unknown>
  alloc: Record<string, unknown>
}
const genesisFile = file('genesis.json', JSON.stringify(genesis))
const replicaArgs = (more: Record<string, string>): string[] =>
  Object.entries({
    genesis: genesisFile,
    feed: `unix:${join(dir, 'nobody')}`,
    datadir: join(dir, 'r'),
    port: '0',
    listen: `unix:${join(dir, 'rl')}`,
    ...more,
  }).flatMap(([flag, value]) => [`--${flag}`, value])

const attachedDir = join(dir, 'beside')
mkdirSync(join(attachedDir, 'feed'), { recursive: true })

const cases: readonly (readonly [what: string, args: readonly string[], code: number, message: RegExp])[] = [
  ['an unknown command', ['gatewya'], 2, /unknown command 'gatewya'; did you mean gateway/],
  ['an unknown flag', ['gateway', '--prot', '1'], 2, /--prot.*did you mean --port/],
  ['a missing required option', ['master'], 2, /--client is required/],
  ['an invalid number', ['gateway', '--replicas', 'a:1', '--port', 'x'], 2, /--port.*whole number/],
  ['a duration without a unit', ['dev', '--block-time', '5'], 2, /--block-time.*250ms/],
  ['a genesis without its node', ['dev', '--genesis', 'genesis.json'], 2, /add --client/],
  ['a chain without its node', ['dev', '--chain', 'mainnet'], 2, /--chain applies only.*add --client/],
  ['a directory as the node socket', ['dev', '--client', `ipc:${dir}`], 2, /is not a socket/],
  [
    'a node that is not running',
    ['dev', '--client', 'ws://127.0.0.1:1/key'],
    2,
    /127.0.0.1:1.*connection refused/,
  ],
  [
    'a port out of range',
    ['master', '--client', 'ws://127.0.0.1:99999/key'],
    2,
    /--client .*not a valid URL/,
  ],
  [
    'an attached data directory without --client',
    ['dev', '--datadir', attachedDir],
    2,
    /pass --client again/,
  ],
  [
    'a block history that is not a number',
    ['dev', '--block-history', '100k'],
    2,
    /--block-history .*a number of blocks/,
  ],
  [
    'state sync without a node',
    ['replica', ...replicaArgs({}), '--state=sync'],
    2,
    /add --masters or --state-sync-enode/,
  ],
  [
    'a URL as a link address',
    ['replica', ...replicaArgs({ 'state-from': 'http://r1:8555' })],
    2,
    /--state-from.*is a URL/,
  ],
  [
    'a check of a directory without a store',
    ['check', '--datadir', join(dir, 'typo')],
    1,
    /no store in \S+typo/,
  ],
  ['a missing cluster file', ['gateway', '--config', join(dir, 'none.json')], 2, /cluster file .*none\.json/],
  [
    'a cluster file that is not YAML',
    ['gateway', '--config', file('broken.json', '{')],
    2,
    /broken\.json:1: invalid YAML/,
  ],
  [
    'a cluster file with an unknown key',
    ['gateway', '--config', file('key.json', '{"cluster":"a","chain":1,"gateway":{"prot":1}}')],
    2,
    /"prot".*"port"/,
  ],
  [
    'a missing genesis file',
    ['replica', ...replicaArgs({ genesis: join(dir, 'none') })],
    2,
    /genesis file .*none/,
  ],
  [
    'an empty genesis',
    ['replica', ...replicaArgs({ genesis: file('empty.json', '') })],
    2,
    /genesis file .*empty/,
  ],
  [
    'a genesis file that is not JSON',
    ['replica', ...replicaArgs({ genesis: file('no.json', 'hello') })],
    1,
    /genesis.*chain\/genesis/s,
  ],
  [
    'a genesis with a binary trie',
    [
      'replica',
      ...replicaArgs({
        genesis: file(
          'a.json',
          JSON.stringify({ ...genesis, config: { ...genesis.config, binaryTrieTime: 0 } }),
        ),
      }),
    ],
    1,
    /binaryTrieTime/,
  ],
  [
    'a data directory below a file',
    ['replica', ...replicaArgs({ datadir: join(genesisFile, 'x') })],
    1,
    /genesis\.json.*(not-a-directory|not-writable)/s,
  ],
  [
    'a feed directory below a file',
    ['feed', 'serve', '--datadir', join(genesisFile, 'x')],
    1,
    /genesis\.json/,
  ],
  [
    'an invalid address',
    ['feed', 'serve', '--datadir', join(dir, 'f1'), '--listen', 'nonsense'],
    1,
    /invalid --listen address "nonsense/,
  ],
  [
    'a feed that any machine could write to',
    ['feed', 'serve', '--datadir', join(dir, 'f2'), '--listen', '0.0.0.0:0'],
    1,
    /would be open to every process.*--secret-file.*handshake\/secret-required/,
  ],
  [
    'a secret that is easily guessed',
    ['feed', 'serve', '--datadir', join(dir, 'f3'), '--secret', 'hunter2'],
    2,
    /has only 7 characters: use at least 16/,
  ],
  [
    'the same secret for all permissions',
    ['feed', 'serve', '--datadir', join(dir, 'f3'), '--secret', SECRET, '--trim-secret', SECRET],
    2,
    /every process of the cluster could trim/,
  ],
  [
    'a missing secret file',
    ['feed', 'inspect', '--feed', '127.0.0.1:1', '--secret-file', join(dir, 'no.secret')],
    2,
    /cannot read --secret-file .*no\.secret/,
  ],
  [
    'trimming a feed without permission',
    ['snapshot', 'retain', '--feed', '127.0.0.1:1', '--snapshots', dir, '--datadir', dir],
    2,
    /requires the feed host's trim secret/,
  ],
  [
    'the status of an unreachable gateway',
    ['status', '--gateway', '127.0.0.1:1'],
    1,
    /cannot get status from the gateway at http:\/\/127\.0\.0\.1:1: connection refused/,
  ],
  [
    'inspecting an unreachable feed',
    ['feed', 'inspect', '--feed', `unix:${join(dir, 'nobody')}`],
    1,
    /cannot connect to unix:/,
  ],
]

test('every command reports mistakes in its options, files and directories', {
  timeout: scaled(400_000),
}, async (t) => {
  for (const [what, args, code, message] of cases) {
    await t.test(what, async () => {
      const run = await DroverProcess.run(...args)
      assert.match(run.output, message)
      assert.equal(run.code, code)
      assert.doesNotMatch(run.output, /^\s+at /m, 'no stack trace for a user’s mistake')
      const matches = run.output.split('\n').filter((line) => message.test(line))
      assert.equal(matches.length, 1, `expected the message exactly once:\n${run.output}`)
    })
  }
})

test('an unknown DROVER_ variable is reported with the closest known name', async () => {
  process.env['DROVER_BLOCK_TIMES'] = '1s'
  try {
    const { code, output } = await DroverProcess.run('dev')
    assert.equal(code, 2)
    assert.match(output, /DROVER_BLOCK_TIMES.*DROVER_BLOCK_TIME/)
  } finally {
    delete process.env['DROVER_BLOCK_TIMES']
  }
})

test('a feed host with a secret accepts only processes that have it, including from a file', {
  timeout: scaled(60_000),
}, async () => {
  const secretFile = file('cluster.secret', `# the secret of the cluster\n${SECRET}\n`)
  const hostArgs = ['--datadir', join(dir, 'locked'), '--listen', '0.0.0.0:0']
  const host = new DroverProcess('feed', 'serve', ...hostArgs, '--secret-file', secretFile)
  try {
    const { address } = await host.start()
    const feed = ['--feed', String(address).replace('0.0.0.0', '127.0.0.1')]
    const known = await DroverProcess.run('feed', 'inspect', ...feed, '--secret', SECRET)
    assert.match(known.output, /^feed [0-9a-f]{32}: positions 0 to -1/m)
    const unknown = await DroverProcess.run('feed', 'inspect', ...feed)
    assert.match(unknown.output, /wrong secret.*With no secret set.*feed\/rejected/)
    assert.equal(unknown.code, 1)
    const comment = await DroverProcess.run(
      'feed',
      'inspect',
      ...feed,
      '--secret',
      '# the secret of the cluster',
    )
    assert.equal(comment.code, 2, comment.output)
  } finally {
    await host.stop()
  }
})

test('a feed host without a secret accepts only the processes of its own user', {
  timeout: scaled(60_000),
}, async () => {
  const asUser = (home: string, ...args: readonly string[]) =>
    new DroverProcess(...args).withEnv({ HOME: join(dir, home) })
  const serve = ['feed', 'serve', '--datadir', join(dir, 'by-hand'), '--listen', '127.0.0.1:0']
  file('homeless', '')
  await assert.rejects(asUser('homeless', ...serve).start(), /no secret is set.*set --secret-file/)

  const host = asUser('alice', ...serve)
  try {
    const { address } = await host.start()
    const inspect = (home: string): string => {
      const words = commandLine(['feed', 'inspect', '--feed', String(address)])
      const env = { ...process.env, HOME: join(dir, home) }
      const { stdout, stderr } = spawnSync(process.execPath, words, { env, encoding: 'utf8' })
      return stdout + stderr
    }
    assert.match(inspect('alice'), /^feed [0-9a-f]{32}: positions 0 to -1/m)
    assert.match(inspect('bob'), /wrong secret/)
    assert.match(inspect('homeless'), /no secret: the server requires one/)
  } finally {
    await host.stop()
  }
})

test('a port or directory that another process holds is named in the error', {
  timeout: scaled(60_000),
}, async () => {
  const taken = createServer()
  const port = await freePort()
  await new Promise<void>((resolve) => taken.listen(port, '127.0.0.1', resolve))
  const feed = new DroverProcess(
    'feed',
    'serve',
    '--datadir',
    join(dir, 'feed'),
    '--listen',
    `unix:${join(dir, 'fs')}`,
  )
  try {
    const gateway = await DroverProcess.run('gateway', '--replicas', 'unix:/nowhere', '--port', String(port))
    assert.match(gateway.output, new RegExp(`${port} is already in use.*net/port-in-use`))
    const replica = await DroverProcess.run(
      'replica',
      ...replicaArgs({ port: String(port), datadir: join(dir, 'r2') }),
    )
    assert.match(replica.output, new RegExp(`${port} is already in use.*net/port-in-use`))
    await feed.start()
    const held = await DroverProcess.run(
      'feed',
      'serve',
      '--datadir',
      join(dir, 'feed'),
      '--listen',
      `unix:${join(dir, 'fs2')}`,
    )
    assert.match(held.output, /another process .* has locked the feed.*feed\/locked/)
    const address = await DroverProcess.run(
      'feed',
      'serve',
      '--datadir',
      join(dir, 'feed3'),
      '--listen',
      `unix:${join(dir, 'fs')}`,
    )
    assert.match(address.output, /is already in use.*net\/port-in-use/)
  } finally {
    taken.close()
    await feed.stop()
  }
})

test('a cluster rejects bad requests and mismatched chains', needs('anvil'), async (t) => {
  const anvil = await Anvil.start(genesisFile, '--block-time', '0.3')
  let cluster: Cluster | undefined
  try {
    cluster = await startCluster({ client: anvil.webSocket, genesisFile, isFromGenesis: true, replicas: 1 })
    const [replica] = cluster.replicas
    assert.ok(replica)
    for (const url of [cluster.gateway.url, replica.url])
      await waitFor(`${url} to be ready`, 20_000, async () =>
        (await fetch(`${url}/ready`)).ok ? true : undefined,
      )
    await t.test('the gateway responds to bad requests like geth', () =>
      badRequests(cluster?.gateway.url ?? ''),
    )
    await t.test('a replica responds to bad requests like geth', () => badRequests(replica.url))
    await t.test('a replica address given as the feed is rejected', async () => {
      const link = `unix:${join(cluster?.dir ?? '', 'r1.sock')}`
      const { output, code } = await DroverProcess.run('feed', 'inspect', '--feed', link)
      assert.match(
        output,
        /--feed \S+ is the internal port of a replica or master, not a feed host's internal port.*options\/wrong-port/,
      )
      assert.doesNotMatch(output, /^\s+at /m)
      assert.equal(code, 2)
    })
    const feed = `unix:${join(cluster.dir, 'feed.sock')}`
    const other = file(
      'other.json',
      JSON.stringify({
        ...genesis,
        alloc: { '0x00000000000000000000000000000000000000aa': { balance: '0x1' } },
      }),
    )
    const chain = file(
      'chain.json',
      JSON.stringify({ ...genesis, config: { ...genesis.config, chainId: 5 } }),
    )

    await t.test("a replica whose genesis differs from its feed's is rejected", async () => {
      const { output, code } = await DroverProcess.run(
        'replica',
        ...replicaArgs({ genesis: other, feed, datadir: join(dir, 'r3') }),
      )
      assert.match(output, /replica\/foreign-genesis/)
      assert.equal(code, 1)
    })
    await t.test('a master whose node is on another chain is rejected', async () => {
      const args = [
        '--client',
        anvil.webSocket,
        '--genesis',
        chain,
        '--feed',
        feed,
        '--datadir',
        join(dir, 'm3'),
        '--port',
        '0',
      ]
      const { output, code } = await DroverProcess.run('master', '--id', 'm3', ...args)
      assert.match(output, /chain 31337 .*chain 5.*master\/foreign-client/s)
      assert.equal(code, 1)
    })
    await t.test('a store from another cluster is rejected', async () => {
      await replica.process.stop()
      const second = new DroverProcess(
        'feed',
        'serve',
        '--datadir',
        join(dir, 'feed9'),
        '--listen',
        `unix:${join(dir, 'fs9')}`,
      )
      await second.start()
      const { output } = await DroverProcess.run(
        'replica',
        ...replicaArgs({ feed: `unix:${join(dir, 'fs9')}`, datadir: join(cluster?.dir ?? '', 'r1') }),
      )
      await second.stop()
      assert.match(output, /feed\/replaced/)
    })
  } finally {
    await cluster?.stop()
    await anvil.stop()
  }
})

async function badRequests(url: string): Promise<void> {
  const raw = async (body: string): Promise<JsonRpcResponse> =>
    (await (await post(url, body)).json()) as JsonRpcResponse
  const call = (method: string, params: unknown): string =>
    JSON.stringify({ jsonrpc: '2.0', id: 1, method, params })
  const address = `0x${'00'.repeat(20)}`
  const bodies: readonly (readonly [body: string, code: number, message: RegExp])[] = [
    ['{"jsonrpc":"2.0","id":1,', -32700, /parse error/],
    ['[]', -32600, /empty batch/],
    ['5', -32600, /invalid request/],
    ['{"jsonrpc":"1.0","id":1,"method":"eth_chainId"}', -32600, /invalid request/],
    [call('eth_nope', []), -32601, /eth_nope does not exist/],
    [call('eth_getBalance', []), -32602, /missing value for required argument 0/],
    [call('eth_getBalance', {}), -32602, /non-array args/],
    [
      call('eth_getBalance', ['0x12', 'latest']),
      -32602,
      /hex string has length 2, want 40 for common.Address/,
    ],
    [call('eth_getBalance', [address, 'latest', 1]), -32602, /too many arguments, want at most 2/],
    [call('eth_getBalance', [address, '0x01']), -32602, /leading zero/],
    [call('eth_getBalance', [address, '0xfffffff']), -32000, /header not found/],
    [call('eth_getBalance', [address, `0x${'11'.repeat(32)}`]), -32000, /header for hash not found/],
    [call('eth_getStorageAt', [address, '0xzz', 'latest']), -32602, /invalid hex in storage key/],
    [call('eth_getLogs', [{ fromBlock: '0x2', toBlock: '0x1' }]), -32602, /invalid block range params/],
    [
      call('eth_getLogs', [{ fromBlock: '0x0', toBlock: '0xfffffff' }]),
      -32602,
      /extends beyond current head/,
    ],
    [call('eth_call', [{ to: 'x' }, 'latest']), -32602, /without 0x prefix .* common.Address/],
    [`${'['.repeat(200)}${']'.repeat(200)}`, -32600, /nested deeper/],
  ]
  for (const [body, code, message] of bodies) {
    const { error } = await raw(body)
    assert.equal(error?.code, code, body)
    assert.match(error?.message ?? '', message, body)
  }
  const many = JSON.stringify(
    Array.from({ length: 10_001 }, (_, id) => ({ jsonrpc: '2.0', id, method: 'eth_chainId' })),
  )
  const [tooMany] = (await (await post(url, many)).json()) as JsonRpcResponse[]
  assert.match(tooMany?.error?.message ?? '', /batch too large/)

  const exact = '{"jsonrpc":"2.0","id":9007199254740993,"method":"eth_chainId"}'
  assert.match(await (await post(url, exact)).text(), /"id":9007199254740993,"result":"0x7a69"/)
  assert.equal(await (await post(url, '{"jsonrpc":"2.0","method":"eth_chainId"}')).text(), '')
  assert.equal(await (await post(url, '')).text(), '', 'an empty body must get an empty response, as in geth')
  assert.equal((await rpcCall(url, 'eth_getBlockByNumber', ['0xfffffff', false])).result, null)

  assert.equal((await post(url, 'x'.repeat(6_000_000))).status, 413)
  assert.equal((await post(url, exact, { 'content-type': 'text/plain' })).status, 415)
  assert.equal((await fetch(url, { method: 'PUT', body: 'x' })).status, 405)
  assert.equal((await post(url, exact, { 'x-min-block': 'soon' })).status, 400)
  const waiting = await post(url, call('eth_getBalance', [address, 'latest']), { 'x-min-block': '99999999' })
  assert.equal(waiting.status, 503)
  assert.ok(waiting.headers.get('retry-after'))
  assert.equal(((await waiting.json()) as JsonRpcResponse).error?.code, -32005)
  const ignored = await post(url, call('eth_getBalance', [address, 'latest']), {
    'x-head': `0:0x${'00'.repeat(32)}`,
  })
  assert.equal(((await ignored.json()) as JsonRpcResponse).result, '0x0')
  assert.ok(Number(ignored.headers.get('x-block-number')) >= 0)
}
