/** Runs each cluster file of docs/production/two-machines.md on loopback addresses, and kills each machine in turn. */
import assert from 'node:assert/strict'
import { randomBytes, randomInt } from 'node:crypto'
import { mkdtempDisposableSync, readFileSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { parse, stringify } from 'yaml'
import { Devnet } from '#test/e2e/geth/devnet.ts'
import { Wallet } from '#test/e2e/geth/wallet.ts'
import { childrenOf, DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'

const WAIT_MS = 60_000
// The runner turns this off, and a variable overrides the file.
delete process.env['DROVER_FOLLOW_NODE']
const page = readFileSync(join(import.meta.dirname, '../../../docs/production/two-machines.md'), 'utf8')

for (const title of ['With a tiebreaker', 'With session consistency'])
  test(`${title}, two machines survive the loss of either`, {
    ...needs('geth'),
    timeout: scaled(300_000),
  }, async (t) => {
    await using stack = new AsyncDisposableStack()
    const { path: dir } = stack.use(mkdtempDisposableSync(join(tmpdir(), 'drover-two-')))
    const wallet = new Wallet('two machines')
    const alloc = { [wallet.address]: { balance: '0xde0b6b3a7640000' } }
    const net = stack.adopt(await Devnet.start({ alloc, nodes: 2 }), (it) => it.stop())
    await net.produce()

    const [, recipe = ''] = new RegExp(`## ${title}\\s+\`\`\`yaml([^\`]+)`).exec(page) ?? assert.fail(title)
    const file = parse(recipe.replaceAll('10.0.0', `127.${randomInt(1, 255)}.${randomInt(255)}`))
    for (const [i, node] of net.nodes.entries())
      file.machines[`node${i + 1}`].master = { client: node.webSocket }
    const path = join(dir, 'drover.yaml')
    const rest = {
      cluster: 'two',
      chain: 1337,
      datadir: dir,
      minFreeDisk: 0,
      master: { genesis: net.genesisFile, localProving: 'off' },
      replica: { rpcThreads: 1, drainDelay: '100ms' },
      gateway: { ...file.gateway, drainDelay: '100ms' },
    }
    writeFileSync(join(dir, file.feed.trimSecretFile), randomBytes(32).toString('hex'), { mode: 0o600 })
    writeFileSync(path, stringify({ ...file, ...rest }))
    const machines = Object.keys(file.machines).map((name) => ({
      name,
      url: `http://${file.machines[name].address}:8545`,
      run: new DroverProcess('run', '--config', path, '--machine', name, '--log-format', 'text'),
    }))
    const kill = async (run: DroverProcess): Promise<void> => {
      const children = run.isRunning ? childrenOf(run.pid) : []
      const killed = run.kill('SIGKILL')
      for (const { pid } of children) process.kill(pid, 'SIGKILL')
      await killed
    }
    stack.defer(async () => void (await Promise.all(machines.map(({ run }) => kill(run)))))
    let hasPassed = false
    stack.defer(
      () => void (hasPassed || t.diagnostic(machines.map(({ run }) => run.log.slice(-6_000)).join('\n\n'))),
    )

    /** Makes a payment through a gateway, and reads its outcome in a new block. */
    const pay = async (url: string): Promise<void> => {
      await waitFor(`${url} to be ready`, WAIT_MS, async () => {
        assert.equal(
          Number(await result(url, 'eth_getTransactionCount', [wallet.address, 'pending'])),
          wallet.nonce,
        )
        return (await fetch(`${url}/ready`)).ok || undefined
      })
      const raw = await wallet.sign({ to: wallet.address })
      const hash = await result(url, 'eth_sendRawTransaction', [raw])
      const { number } = await net.produce({ txs: [raw] })
      await waitFor(
        `block ${number} at ${url}`,
        WAIT_MS,
        async () => Number(await result(url, 'eth_blockNumber')) === number || undefined,
      )
      for (const [method, ...params] of [
        ['eth_getTransactionReceipt', hash],
        ['eth_getBalance', wallet.address, 'latest'],
        ['eth_gasPrice'],
      ] as const)
        assert.deepEqual(
          await result(url, method, params),
          await net.nodes[0]?.rpc(method, ...params),
          method,
        )
    }
    /** Waits until every gateway has a lease, and the replicas have proven the head. */
    const untilHealthy = async (): Promise<void> => {
      await pay(machines[0]?.url as string)
      await waitFor('a healthy cluster', WAIT_MS, async () => {
        const { output } = await DroverProcess.run('status', '--config', path, '--machine', 'node1')
        assert.match(output, new RegExp(`^Healthy.*(All 3|Both) gateways are serving`, 's'))
        return true
      })
    }

    await Promise.all(machines.map(({ run }) => run.start()))
    const [first = assert.fail(), second = assert.fail()] = machines
    await untilHealthy()
    await kill(first.run)
    await pay(second.url)
    await first.run.start()
    await untilHealthy()
    await kill(second.run)
    await pay(first.url)
    hasPassed = true
  })
