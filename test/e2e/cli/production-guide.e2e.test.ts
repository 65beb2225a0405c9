/**
 * Follows docs/production/three-machines.md on simulated hosts, with the commands and the file that it prints. Only the chain differs:
 * `drover init` finds a devnet, and both masters share its one geth.
 */
import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import type { ClusterStatus } from '#cluster/status/contract.ts'
import type { Finding } from '#master/profile/findings.ts'
import type { Host } from '#test/chaos/hosts/host.ts'
import { prepareMachines } from '#test/chaos/hosts/machines.ts'
import { HostNetwork, missingForNetwork } from '#test/chaos/hosts/network.ts'
import { startEtcd, startKafka } from '#test/chaos/hosts/services.ts'
import { DEVNET_CHAIN_ID, type Hex, toHex } from '#test/e2e/geth/devnet.ts'
import { Network } from '#test/e2e/geth/network.ts'
import { fund, Wallet } from '#test/e2e/geth/wallet.ts'
import { assertPrinted, DocsPage } from '#test/support/docs-page.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { sized } from '#test/support/size.ts'
import { waitFor } from '#test/support/wait.ts'

const WAIT_MS = 120_000
const GUIDE = new DocsPage('production/three-machines.md')
const [INIT = '', COPY = '', DOCTOR = '', , STATUS = ''] = GUIDE.steps.map(({ command }) => command)
/** The hosts have no systemd, so they run the commands of its units directly. */
const UNIT_COMMANDS = ['drover', 'drover-master'].map((name) => {
  const unit = readFileSync(new URL(`../../../deploy/systemd/${name}.service`, import.meta.url), 'utf8')
  return /^ExecStart=(.*)/m.exec(unit)?.[1] ?? assert.fail(`${name} has no command`)
})
const [WRITTEN = '', MAPPED_ENTRY = ''] = GUIDE.blocksOf('yaml')
const withMappedEntry = (text: string): string => text.replace(/^ {2}node3: .*\n/m, MAPPED_ENTRY)
const MAPPED_PORTS = Object.fromEntries(
  [...GUIDE.text.matchAll(/-p (\d+):(\d+)/g)].map(([, outer, inner]) => [outer, Number(inner)]),
)

test('the production guide needs a file of at most 40 lines, four commands and a copy', () => {
  assert.equal(GUIDE.blocksOf('yaml').length, 2)
  assert.ok(withMappedEntry(WRITTEN).trimEnd().split('\n').length <= 40)
  const lines = GUIDE.blocksOf('sh').flatMap((text) => text.replaceAll('\\\n', '').trim().split('\n'))
  assert.deepEqual(
    lines.map(
      (line) =>
        /^drover (\w+)[^;&|]*$/.exec(line)?.[1] ?? /scp|^systemctl(?= enable --now drover$)/.exec(line)?.[0],
    ),
    ['init', 'scp', 'doctor', 'systemctl', 'status'],
  )
})

test('the production guide starts three machines, one behind mapped ports, on three brokers and three etcd members', {
  skip: missingForNetwork() ?? needs('geth', 'kafka', 'etcd').skip ?? false,
}, async (t) => {
  await using stack = new AsyncDisposableStack()
  const network = stack.use(
    await HostNetwork.open({
      node1: {},
      node2: { ownName: 'loopback' },
      node3: { mappedPorts: MAPPED_PORTS },
      ...Object.fromEntries([1, 2, 3].flatMap((n) => [`kafka${n}`, `etcd${n}`]).map((name) => [name, {}])),
    }),
  )
  const named = (prefix: string): Host[] => network.hosts.filter(({ name }) => name.startsWith(prefix))
  const machines = named('node')
  const [node1, node2, node3] = machines as [Host, Host, Host]
  const wallet = new Wallet('guide')
  const pending: Hex[] = []
  const startChain = async (): Promise<Network> => {
    const chain = await startNode(network, { wallet, pending })
    stack.defer(() => chain.stop())
    return chain
  }
  const [chain] = await Promise.all([startChain(), startKafka(named('kafka')), startEtcd(named('etcd'))])
  const node = chain.clients[0]?.node ?? assert.fail('no node')
  const env = await prepareMachines(machines, [node.ipc, node.ipc])
  nameContainer(machines, node3)
  const shell = (host: Host, command: string) => host.run(['sh', '-ec', command], { env })
  const succeed = async (host: Host, command: string): Promise<string> => {
    const { code, stdout, stderr } = await shell(host, command)
    assert.equal(code, 0, `${host.name}: ${command}\n${stdout}${stderr}`)
    return stdout
  }
  const diagnose = async (host: Host, prefix = '') => {
    const { code, stdout, stderr } = await shell(host, `${prefix} ${DOCTOR} --json`)
    assert.ok(stdout.startsWith('{'), stderr)
    const { findings } = JSON.parse(stdout) as { findings: Finding[] }
    const topicsOf = (status: string, text = /./): string[] =>
      findings.flatMap((one) => (one.status === status && text.test(one.text) ? one.topic : [])).sort()
    return { code, topicsOf, stdout }
  }

  await succeed(node1, INIT)
  const path = join(node1.dir, 'etc/drover/drover.yaml')
  const written = readFileSync(path, 'utf8')
  assert.equal(written, WRITTEN.replace('chain: mainnet', `chain: ${DEVNET_CHAIN_ID}`.padEnd(14)))
  writeFileSync(path, withMappedEntry(written))
  await succeed(node1, COPY)

  for (const report of await Promise.all(machines.map((host) => succeed(host, DOCTOR)))) {
    assert.equal(report.match(/^(ok|unknown) +node\d-\w+ +not started yet/gm)?.length, 9, report)
    assert.equal(report.match(/^ok +(broker|etcd|feed|snapshots|tls) /gm)?.length, 9, report)
  }

  const logOf = ({ dir }: Host): string => join(dir, 'drover.log')
  for (const host of machines)
    for (const command of UNIT_COMMANDS)
      host.spawn(['sh', '-c', `exec ${command}`], { env, log: logOf(host) })
  let lastStatus: string | undefined = ''
  stack.defer(() => {
    if (lastStatus === undefined) return
    for (const host of machines) t.diagnostic(readFileSync(logOf(host), 'utf8').slice(-12_000))
    t.diagnostic(lastStatus)
  })
  chain.begin()
  const gateways = machines.map(({ address }) => `http://${address}:8545`)
  for (const url of gateways)
    await waitFor(`${url} to be ready`, WAIT_MS, async () => (await fetch(`${url}/ready`)).ok || undefined)

  const payees = gateways.map((_, i) => new Wallet(`payee ${i}`).address)
  const hashes: unknown[] = []
  for (const [i, url] of gateways.entries()) {
    const raw = await wallet.sign({ to: payees[i] as Hex, value: BigInt(i + 1) })
    hashes.push(await result(url, 'eth_sendRawTransaction', [raw]))
    // The builder gets the transaction only from the node's pool, as it would from the network.
    pending.push((await node.rpc('eth_getRawTransactionByHash', hashes[i])) as Hex)
  }
  for (const url of gateways)
    for (const [i, hash] of hashes.entries()) {
      await waitFor(
        'a receipt',
        WAIT_MS,
        async () => (await result(url, 'eth_getTransactionReceipt', [hash])) ?? undefined,
      )
      assert.equal(await result(url, 'eth_getBalance', [payees[i], 'latest']), toHex(i + 1))
    }

  await waitFor('a healthy cluster', WAIT_MS, async () => {
    const { code, stdout, stderr } = await shell(node3, STATUS)
    lastStatus = stdout + stderr
    return (code === 0 && /^\W*Healthy/.test(stdout)) || undefined
  })
  await waitFor('three serving gateways, as seen from node1', WAIT_MS, async () => {
    lastStatus = await succeed(node1, `${STATUS} --json`)
    const status = JSON.parse(lastStatus) as ClusterStatus
    assert.deepEqual(status.unreachable, [])
    assert.deepEqual(
      status.gateways.map(({ service }) => service),
      ['serving', 'serving', 'serving'],
    )
    return true
  })

  await t.test('only the machine behind mapped ports listens on all addresses', async () => {
    for (const host of [node1, node2]) {
      const { stdout } = await shell(host, 'cat /proc/net/tcp /proc/net/tcp6')
      assert.match(stdout, /^ *\d+: \w+:2161 0+:0000 0A /m, 'port 8545 is listed')
      assert.doesNotMatch(stdout, /^ *\d+: 0+:\w+ 0+:0000 0A /m, host.name)
    }
    assert.match(await succeed(node2, 'drover maintain --status'), /node2/)
  })

  await t.test('the HAProxy of proxies.md serves from the gateways', needs('haproxy'), () =>
    checkHaproxy(network.host('etcd1')),
  )

  writeFileSync(join(node2.dir, 'other-secret'), 'not the secret of this cluster')
  const [running, rejected] = await Promise.all([
    diagnose(node3),
    diagnose(node2, 'DROVER_SECRET_FILE=other-secret'),
  ])
  assert.equal(running.code, 0, running.stdout)
  assert.equal(running.topicsOf('ok', /^running at .*round trip/).length, 9, running.stdout)
  assert.deepEqual(running.topicsOf('ok', /3 of 3 copies in sync/), ['feed'], running.stdout)
  assert.equal(rejected.code, 1)
  assert.equal(rejected.topicsOf('failed', /wrong secret/).length, 9, rejected.stdout)

  if (sized(false, true)) {
    await succeed(node2, 'echo "# edited" >>/etc/drover/drover.yaml')
    await network.drop(...['node3', 'kafka1', 'etcd1'].map((to) => ({ from: 'node1', to })))
    const cut = await diagnose(node1)
    assert.equal(cut.code, 0, cut.stdout)
    assert.deepEqual(
      [...cut.topicsOf('limited', /^(kafka1|etcd1):/), ...cut.topicsOf('unknown', /node3/)],
      ['broker', 'etcd', 'node3-gateway', 'node3-replica'],
      cut.stdout,
    )
    assert.deepEqual(
      cut.topicsOf('limited', /file differs/),
      ['node2-gateway', 'node2-master', 'node2-replica'],
      cut.stdout,
    )
  }
  lastStatus = undefined
})

async function checkHaproxy(host: Host): Promise<void> {
  const page = new DocsPage('reference/proxies.md')
  const [step = assert.fail('the page has no command')] = page.steps
  writeFileSync(join(host.dir, 'haproxy.cfg'), page.blocksOf('haproxy').join(''))
  await host.shell('haproxy -D -n 100 -f haproxy.cfg >/dev/null')
  await waitFor('a response through HAProxy', WAIT_MS, async () => {
    assertPrinted(await host.shell(step.command), step)
    return true
  })
}

/** Starts a geth that the hosts can reach, and a builder that includes the `pending` transactions. */
async function startNode(
  { testAddress }: HostNetwork,
  { wallet, pending }: { readonly wallet: Wallet; readonly pending: Hex[] },
): Promise<Network> {
  const blocks: Network['chain'][number][] = []
  const chain = await Network.start({
    clients: 1,
    kind: 'ordinary',
    clientArgs: ['--cache', '128', '--nat', `extip:${testAddress}`],
    blockTimeMs: 1_000,
    scenario: {
      alloc: fund(wallet),
      chain: blocks,
      async block(producer) {
        const block = await producer.produce({
          timestamp: Math.max(Math.floor(Date.now() / 1_000), (blocks.at(-1)?.timestamp ?? 0) + 1),
          txs: pending.splice(0),
          safe: blocks.at(-1)?.hash,
          finalized: blocks.at(-2)?.hash,
        })
        blocks.push(block)
        return block
      },
      reorg: () => Promise.reject(new Error('this chain has no reorgs')),
    },
  })
  await chain.block()
  await waitFor('the first block', WAIT_MS, () => chain.clients[0]?.isUpToDate || undefined)
  return chain
}

/** Makes the container's host name resolve to its private address, and `node3.internal` to its host. */
function nameContainer(machines: readonly Host[], container: Host): void {
  for (const host of machines) {
    const hosts = readFileSync(join(host.dir, 'hosts'), 'utf8').replace(/.* node3\n/, '')
    const own = host === container ? '172.17.0.2 node3\n' : ''
    writeFileSync(join(host.dir, 'etc/hosts'), `${hosts}${own}${container.address} node3.internal\n`)
  }
}
