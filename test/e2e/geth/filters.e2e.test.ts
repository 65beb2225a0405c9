/**
 * Compares polled filters on a cluster with those on its geth. They must return the same changes, even if a
 * gateway or a replica is killed between two polls, or a different gateway is polled.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type Cluster, startCluster } from '#test/support/cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { untilLinked } from '#test/support/wait-for-links.ts'
import { needs } from '#test/support/prerequisites.ts'
import { ConnectionError } from '#test/support/post-text.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { type BuiltBlock, Devnet, type Hex } from './devnet.ts'
import { freePort } from '#test/support/free-port.ts'
import { Wallet } from './wallet.ts'

const WAIT_MS = 60_000
/** Emits a log for each 32-byte word of its input. */
const EMITTER = '0x1000000000000000000000000000000000000001'
const EMITTER_CODE = '0x5f5b36811060095700' + '5b8035805f5260205fa1602001600156'
const METHODS = {
  blocks: ['eth_newBlockFilter'],
  logs: ['eth_newFilter', { address: EMITTER }],
  transactions: ['eth_newPendingTransactionFilter'],
  whole: ['eth_newPendingTransactionFilter', true],
} as const
type Kind = keyof typeof METHODS

/**
 * Installs the same filters on the cluster and on its geth, which is the second node. The first node builds
 * the blocks.
 */
class FilterFixture {
  readonly net: Devnet
  readonly wallet: Wallet
  readonly cluster: Cluster
  readonly #ids = new Map<string, unknown>()
  #word = 0

  constructor(net: Devnet, wallet: Wallet, cluster: Cluster) {
    this.net = net
    this.wallet = wallet
    this.cluster = cluster
  }
  get geth(): string {
    return (this.net.nodes[1] as (typeof this.net.nodes)[0]).http
  }

  async begin(): Promise<void> {
    for (const url of [this.geth, this.cluster.gateway.url])
      for (const [kind, [method, ...params]] of Object.entries(METHODS))
        this.#ids.set(`${url === this.geth} ${kind}`, await result(url, method, params))
  }
  async read(kind: Kind, url = this.cluster.gateway.url): Promise<unknown[]> {
    const id = this.#ids.get(`${url === this.geth} ${kind}`)
    return waitFor(`changes of ${kind}`, WAIT_MS, async () =>
      result(url, 'eth_getFilterChanges', [id]).catch((error: unknown) => {
        if (String(error).includes('try again') || error instanceof ConnectionError) return undefined
        throw error
      }),
    ) as Promise<unknown[]>
  }
  /** Polls until the transaction appears. geth and the cluster each announce it shortly after it is sent. */
  async readUpTo(hash: Hex, kind: Kind, url?: string): Promise<unknown[]> {
    const changes: unknown[] = []
    return waitFor(`${hash} among the changes of ${kind}`, WAIT_MS, async () => {
      changes.push(...(await this.read(kind, url)))
      return JSON.stringify(changes).includes(hash) ? changes : undefined
    })
  }
  async emit(): Promise<Hex> {
    const data = `0x${(++this.#word).toString(16).padStart(64, '0')}` as Hex
    return this.wallet.sign({ to: EMITTER, data })
  }
  /** Adds a block with a log, and waits until every given gateway serves it. */
  async grow(...urls: readonly string[]): Promise<BuiltBlock> {
    const block = await this.net.produce({ txs: [await this.emit()] })
    await this.served(block.hash, ...urls)
    return block
  }
  async served(hash: Hex, ...urls: readonly string[]): Promise<void> {
    for (const url of [this.cluster.gateway.url, ...urls])
      await waitFor(`${url} to serve ${hash}`, WAIT_MS, async () => {
        const head = (await result(url, 'eth_getBlockByNumber', ['latest', false]).catch(() => undefined)) as
          | { hash: Hex }
          | undefined
        return head?.hash === hash || undefined
      })
  }
  async samePendingUpTo(hash: Hex): Promise<void> {
    for (const kind of ['transactions', 'whole'] as const)
      assert.deepEqual(await this.readUpTo(hash, kind), await this.readUpTo(hash, kind, this.geth), kind)
  }
  async sameAsGeth(...kinds: readonly Kind[]): Promise<void> {
    for (const kind of kinds) assert.deepEqual(await this.read(kind), await this.read(kind, this.geth), kind)
  }
}

test('filters return the same changes as geth’s, and lose nothing when a gateway or a replica is killed', {
  ...needs('geth'),
  timeout: scaled(400_000),
}, async (t) => {
  const wallet = new Wallet('filters')
  const sender = new Wallet('pending')
  const rich = { balance: '0xde0b6b3a7640000' }
  const emitter = { balance: '0x0', code: EMITTER_CODE }
  const alloc = { [wallet.address]: rich, [sender.address]: rich, [EMITTER]: emitter }
  const net = await Devnet.start({ alloc, nodes: 2 })
  const [builder, node] = net.nodes
  assert.ok(builder && node)
  let cluster: Cluster | undefined
  const other = { port: await freePort(), process: undefined as DroverProcess | undefined }
  try {
    await net.produce()
    cluster = await startCluster({ client: node.webSocket, genesisFile: net.genesisFile, replicas: 2 })
    const { gateway, replicas, dir } = cluster
    const fixture = new FilterFixture(net, wallet, cluster)
    /** Sends a transaction that stays pending. */
    const send = async (): Promise<Hex> =>
      (await result(gateway.url, 'eth_sendRawTransaction', [await sender.sign({ to: EMITTER })])) as Hex
    await fixture.grow()
    await untilLinked(gateway.url)
    await fixture.begin()

    await t.test('polls return nothing, then new blocks and logs, then nothing again', async () => {
      await fixture.sameAsGeth('blocks', 'logs')
      for (let i = 0; i < 3; i++) await fixture.grow()
      await fixture.sameAsGeth('blocks', 'logs')
      await fixture.sameAsGeth('blocks', 'logs')
    })

    await t.test('a reorg between two polls returns the removed logs and the new ones', async () => {
      const { parentHash } = await fixture.grow()
      const sibling = await net.build(builder, { parent: parentHash })
      wallet.nonce-- // its last transaction was reorged out
      for (const each of net.nodes) {
        await net.importBlock(each, sibling)
        await net.setHead(each, sibling.hash)
      }
      await fixture.served(sibling.hash)
      await fixture.sameAsGeth('blocks', 'logs')
    })

    await t.test('pending transaction filters return hashes and full transactions', async () => {
      // The transaction of the removed block comes before this one.
      await fixture.samePendingUpTo(await send())
      await send()
      await fixture.samePendingUpTo(await send())
      await fixture.sameAsGeth('transactions', 'whole')
    })

    await t.test('a filter survives the kill of the gateway between two polls', async () => {
      await fixture.grow()
      const hash = await send()
      await gateway.process.kill('SIGKILL')
      await gateway.process.start()
      await fixture.grow()
      await fixture.sameAsGeth('blocks', 'logs')
      await fixture.readUpTo(hash, 'transactions')
    })

    await t.test('a filter survives the kill of a replica and then of the gateway', async () => {
      await fixture.grow()
      await replicas[0]?.process.kill('SIGKILL')
      await fixture.grow()
      await gateway.process.kill('SIGKILL')
      await gateway.process.start()
      await replicas[0]?.process.start()
      await fixture.grow()
      await fixture.sameAsGeth('blocks', 'logs')
    })

    await t.test('a filter can be polled at two gateways alternately', async () => {
      const links = ['r1', 'r2'].map((id) => `unix:${dir}/${id}.sock`).join(',')
      other.process = new DroverProcess('gateway', '--port', String(other.port), '--replicas', links)
      await other.process.start()
      const urls = [`http://127.0.0.1:${other.port}`, gateway.url]
      for (let i = 0; i < 4; i++) {
        await fixture.grow(...urls)
        const url = urls[i % 2] as string
        assert.deepEqual(await fixture.read('logs', url), await fixture.read('logs', fixture.geth))
        assert.deepEqual(await fixture.read('blocks', url), await fixture.read('blocks', fixture.geth))
      }
      const sent = [] as Hex[]
      const reported = [] as unknown[]
      await fixture.readUpTo(await send(), 'transactions')
      for (let i = 0; i < 10; i++) {
        sent.push(await send())
        reported.push(...(await fixture.read('transactions', urls[i % 2])))
      }
      sent.push(await send())
      reported.push(...(await fixture.readUpTo(sent.at(-1) as Hex, 'transactions')))
      assert.deepEqual([...reported, ...(await fixture.read('transactions', urls[0]))], sent)
    })
  } catch (error) {
    const log = cluster?.gateway.process.log.slice(-3_000)
    throw new Error(`the gateway's log:\n${log}`, { cause: error })
  } finally {
    await other.process?.stop()
    await cluster?.stop()
    await net.stop()
  }
})
