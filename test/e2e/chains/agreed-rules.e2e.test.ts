/** Replicas run calls only under the rules of the node, and `--chain` refuses another chain. */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { createHash, generateKeyPairSync, sign } from 'node:crypto'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { Devnet } from '#test/e2e/geth/devnet.ts'
import { type Cluster, startCluster, UNCACHED } from '#test/support/cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { freePort } from '#test/support/free-port.ts'
import { post, result, rpcCall } from '#test/support/json-rpc.ts'
import { needs, RETH } from '#test/support/prerequisites.ts'
import { startRpcServer } from '#test/support/rpc-server.ts'
import { waitFor } from '#test/support/wait.ts'

const WAIT_MS = 120_000
const word = (value: number): string => `0x${value.toString(16).padStart(64, '0')}`
const CLZ = [{ data: '0x60011e5f5260205ff3' }, 'latest']
const P256 = `0x${'100'.padStart(40, '0')}`

test(
  'a cluster completes an incomplete config, and forwards calls while the node has other rules',
  needs('geth'),
  async (t) => {
    const net = await Devnet.start({ alloc: {} })
    t.after(() => net.stop())
    const geth = net.nodes[0] ?? assert.fail()
    await net.produce()
    const genesis = JSON.parse(readFileSync(net.genesisFile, 'utf8')) as { config: object }
    const untilPrague = Object.fromEntries(
      Object.entries(genesis.config).filter(([key]) => !/^(osaka|bpo)/.test(key)),
    )
    let hasOtherRules = false
    const client = await startRpcServer('http', async ({ method, params }) => {
      if (method === 'admin_nodeInfo') return { result: { protocols: { eth: { config: untilPrague } } } }
      const reply = await rpcCall(geth.http, method, params)
      if (method === 'eth_config' && hasOtherRules)
        Object.assign((reply.result as { current: { precompiles: object } }).current.precompiles, {
          FALCON: `0x${'12'.repeat(20)}`,
        })
      return reply
    })
    t.after(() => client.stop())

    await t.test('--chain refuses a node on another chain, and a file with other rules', async () => {
      const file = (name: string, json: object): string => {
        writeFileSync(join(net.dir, name), JSON.stringify(json))
        return join(net.dir, name)
      }
      const cases = [
        [
          'mainnet',
          /--chain mainnet expects chain ID 1 with genesis 0xd4e5.* is on another chain \(chain ID 1337/,
        ],
        [
          file('other.json', { ...genesis, extraData: '0x01' }),
          /other\.json expects chain ID 1337 with genesis/,
        ],
        [
          file('config.json', { ...genesis.config, amsterdamTime: 0 }),
          /it is at amsterdam, but eth_config is at osaka/,
        ],
        ['sepola', /neither a known chain \(mainnet, sepolia/],
      ] as const
      const feed = `unix:${join(net.dir, 'feed.sock')}`
      const host = new DroverProcess(
        'feed',
        'serve',
        '--datadir',
        join(net.dir, 'feed'),
        '--listen',
        feed,
        '--metrics-port',
        '0',
      )
      await host.start()
      await using _ = { [Symbol.asyncDispose]: () => host.stop() }
      for (const [chain, message] of cases) {
        const { code, output } = await DroverProcess.run(
          ...['master', '--client', client.url, '--chain', chain, '--feed', feed, '--port', '0'],
          ...['--datadir', join(net.dir, 'master'), '--listen', `unix:${join(net.dir, 'link.sock')}`],
        )
        assert.match(output, message)
        assert.notEqual(code, 0)
      }
    })

    const cluster = await startCluster({
      client: client.url,
      genesisFile: net.genesisFile,
      replicas: 1,
      // The call is portable, so a replica would serve it without rules too.
      masterOptions: () => ['--chain', '1337', '--portable-calls', 'off'],
      ...UNCACHED,
    })
    await using _ = { [Symbol.asyncDispose]: cluster.stop }
    await waitForOsakaCalls(cluster)

    hasOtherRules = true
    const { hash } = await net.produce()
    const headersWith = (name: string, value: string) =>
      waitFor(`${name}: ${value}`, WAIT_MS, async () => {
        const { headers } = await send(cluster.gateway.url)
        return headers.get(name) === value ? headers : undefined
      })
    // The rules change before the first block under them is served.
    assert.equal((await headersWith('x-block-hash', hash)).get('x-drover-forwarded'), '1')
    await headersWith('x-drover-condition', 'fork/no-rules')
    await cluster.master.waitForLog(/no config agrees.*match no fork of this release/)
    assert.equal(await result(cluster.gateway.url, 'eth_call', CLZ), word(255))
    const refused = await rpcCall(cluster.replicas[0]?.url ?? '', 'eth_call', CLZ)
    assert.match(refused.error?.message ?? '', /no trusted rules/)

    hasOtherRules = false
    await net.produce() // a block stays without rules once it is published
    await waitForOsakaCalls(cluster)
  },
)

test(
  "beside reth's dev chain, a replica has the P-256 precompile and CLZ",
  needs('reth-binary'),
  async (t) => {
    const dir = mkdtempSync(join(tmpdir(), 'drover-reth-'))
    const ipc = join(dir, 'reth.ipc')
    const port = await freePort()
    const reth = spawn(
      RETH ?? assert.fail(),
      [
        ...['node', '--dev', '--dev.block-time', '2s', '--datadir', join(dir, 'data'), '--ipcpath', ipc],
        ...['--http', '--http.port', String(port), '--authrpc.port', String(await freePort())],
        ...[
          '--disable-discovery',
          '--nat',
          'none',
          '--addr',
          '127.0.0.1',
          '--port',
          String(await freePort()),
        ],
        ...['--log.file.max-files', '0', '--engine.cross-block-cache-size', '64'],
      ],
      { stdio: 'ignore' },
    )
    const exited = once(reth, 'exit')
    t.after(async () => {
      reth.kill('SIGKILL')
      await exited
      rmSync(dir, { recursive: true, force: true })
    })
    const url = `http://127.0.0.1:${port}`
    await waitFor(
      'a block',
      WAIT_MS,
      async () => Number(await result(url, 'eth_blockNumber')) > 0 || undefined,
    )
    assert.equal(await result(url, 'eth_call', CLZ), word(255))
    const genesisFile = join(dir, 'chain-id.json') // an attached test cluster reads only the chain ID from it
    writeFileSync(genesisFile, JSON.stringify({ config: { chainId: 1_337 } }))
    const cluster = await startCluster({
      client: `ipc:${ipc}`,
      genesisFile,
      replicas: 1,
      ...UNCACHED,
    })
    await using _ = { [Symbol.asyncDispose]: cluster.stop }
    await waitForOsakaCalls(cluster)
  },
)

/** Waits until the replica has the state for two calls that need Osaka, and checks its own results. */
async function waitForOsakaCalls({ gateway, replicas }: Cluster): Promise<void> {
  for (const params of [CLZ, [{ to: P256 }, 'latest']])
    await waitFor('a result from a replica', WAIT_MS, async () => {
      const response = await send(gateway.url, params)
      const { error } = (await response.json()) as { error?: { code: number } }
      return (!response.headers.has('x-drover-forwarded') && error?.code !== -32005) || undefined
    })
  const { url } = replicas[0] ?? assert.fail()
  assert.equal(await result(url, 'eth_call', CLZ), word(255))
  assert.equal(await result(url, 'eth_call', [{ to: P256, data: p256Input() }, 'latest']), word(1))
}

function send(url: string, params: readonly unknown[] = CLZ): Promise<Response> {
  return post(url, { jsonrpc: '2.0', id: 1, method: 'eth_call', params })
}

/** Returns a valid input of the P-256 precompile (EIP-7951): a hash, its signature and the public key. */
function p256Input(): string {
  const { privateKey, publicKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' })
  const message = Buffer.from('drover')
  const signature = sign('sha256', message, { key: privateKey, dsaEncoding: 'ieee-p1363' })
  const point = publicKey.export({ type: 'spki', format: 'der' }).subarray(-64)
  return `0x${Buffer.concat([createHash('sha256').update(message).digest(), signature, point]).toString('hex')}`
}
