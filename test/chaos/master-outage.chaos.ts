/**
 * Chaos scenario: one of two masters fails in each way that leaves its connections open. Its execution client
 * hangs, its process hangs, its network is cut, or its execution client lags 20 blocks behind.
 *
 * Users of the gateway must not notice: the other master serves forwarded reads, `pending` is never below
 * `latest`, and every accepted transaction is included in a block.
 */
import { existsSync } from 'node:fs'
import { createServer, connect, type Server, type Socket } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { messageOf } from '#lib/fault.ts'
import type { BuiltBlock, Hex } from '#test/e2e/geth/devnet.ts'
import { Network } from '#test/e2e/geth/network.ts'
import type { Scenario } from '#test/e2e/geth/scenario.ts'
import { fund, Wallet } from '#test/e2e/geth/wallet.ts'
import { type Cluster, startCluster } from '#test/support/cluster.ts'
import { rpcCall } from '#test/support/json-rpc.ts'
import { GETH } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { numberFlag, integerFlag } from '#tools/flags.ts'
import type { ChaosScenario, ChaosOptions } from './chaos.ts'

const BLOCK_TIME_MS = 1_000
const BEHIND_BLOCKS = 20
const WALLETS = 50
const READ_EVERY_MS = 20
const READY_MS = 90_000

export const scenario: ChaosScenario = {
  name: 'master-outage',
  summary:
    'one of two masters hangs, is partitioned or lags, under forwarded reads and transactions (--seconds N per fault, --transactions N)',
  flags: ['seconds', 'transactions'],
  checkFlags: parseFlags,
  missing: () => (existsSync(GETH) ? undefined : 'geth: npm run setup:peers'),
  async run({ quick, flags, log }) {
    const { seconds, transactions } = parseFlags({ quick, flags })
    const rig = await openRig()
    const violations: string[] = []
    const counts: Record<string, number | string> = { seconds }
    const sent: Hex[] = []
    try {
      const users = new Users(rig.cluster.gateway.url, rig.wallets, sent)
      await users.during(seconds, 0)
      counts['calm_p99_ms'] = users.percentile99()
      for (const fault of faultsOf(rig)) {
        log(fault.name)
        await fault.begin()
        await users.during(seconds, Math.ceil(transactions / FAULTS))
        await fault.end()
        counts[`${fault.name}_p99_ms`] = users.percentile99()
        violations.push(...users.takeViolations().map((wrong) => `${fault.name}: ${wrong}`))
        await rig.waitUntilHealthy()
      }
      const lost = await findLost(rig.cluster.gateway.url, sent)
      violations.push(...lost.map((hash) => `transaction ${hash} was accepted but never included`))
      Object.assign(counts, { sent: sent.length, lost: lost.length, reads: users.reads })
      const verdict = `${sent.length} transactions accepted, ${lost.length} lost; ${users.reads} forwarded reads`
      return { verdict, violations, counts }
    } finally {
      await rig.close()
    }
  },
}

interface Rig {
  readonly network: Network
  readonly cluster: Cluster
  readonly wallets: readonly Wallet[]
  /** The connections from the gateway to each master. */
  readonly cables: readonly Cable[]
  /** Resolves when both masters serve the head. */
  waitUntilHealthy(): Promise<void>
  close(): Promise<void>
}

async function openRig(): Promise<Rig> {
  const wallets = Array.from({ length: WALLETS }, (_, i) => new Wallet(`user ${i}`))
  const scenario = poolScenario(wallets)
  const args = ['--maxpeers', '12'] // geth dials a third of them
  const network = await Network.start({ clients: 2, blockTimeMs: BLOCK_TIME_MS, scenario, args })
  const cables: Cable[] = []
  let cluster: Cluster | undefined
  const close = async (): Promise<void> => {
    await cluster?.stop()
    for (const cable of cables) cable.close()
    await network.stop()
  }
  try {
    await connectAll(network)
    network.begin()
    cluster = await startCluster({
      client: network.clients.map(({ node }) => node.webSocket),
      genesisFile: network.net.genesisFile,
      isFromGenesis: true,
      masters: 2,
      replicas: 2,
      masterAddress(link) {
        const cable = new Cable(link.slice('unix:'.length))
        cables.push(cable)
        return cable.address
      },
    })
    const { operators, gateway } = cluster
    const whole = (): Promise<void> =>
      waitFor('both masters to serve the head', READY_MS, async () => {
        const masters = await Promise.all(operators.map((url) => fetch(`${url}/ready`)))
        const { status } = await fetch(`${gateway.url}/ready`)
        return status === 200 && masters.every(({ ok }) => ok) ? true : undefined
      }).then(() => {})
    await whole()
    return { network, cluster, wallets, cables, waitUntilHealthy: whole, close }
  } catch (error) {
    await close()
    throw error
  }
}

/** Builds blocks from the transactions that reach the builder through its peers, as on a real network. */
function poolScenario(wallets: readonly Wallet[]): Scenario {
  const chain: BuiltBlock[] = []
  return {
    alloc: fund(...wallets),
    chain,
    async block(net) {
      const block = await net.produce({ txs: 'pool' })
      chain.push(block)
      return block
    },
    reorg: () => Promise.reject(new Error('this chain does not support reorgs')),
  }
}

async function connectAll({ net }: Network): Promise<void> {
  const [builder, ...clients] = net.nodes
  for (const client of clients) {
    const { enode } = (await client.rpc('admin_nodeInfo')) as { enode: string }
    await builder?.rpc('admin_addPeer', enode.replace(/@[^:]+:/, '@127.0.0.1:'))
  }
  await waitFor('peers', READY_MS, async () =>
    Number(await builder?.rpc('net_peerCount')) === clients.length ? true : undefined,
  )
}

/**
 * A proxy between two processes that simulates a network cable. While unplugged it forwards nothing, and
 * neither end sees the connection close.
 */
class Cable {
  readonly address: string
  readonly #server: Server
  readonly #sockets = new Set<Socket>()
  #isPlugged = true

  constructor(path: string) {
    this.address = `unix:${path}.cable`
    this.#server = createServer((near) => {
      const far = connect(path)
      for (const [from, to] of [
        [near, far],
        [far, near],
      ] as const) {
        this.#sockets.add(from)
        from.on('data', (bytes) => to.write(bytes))
        from.on('error', () => {}) // a `close` event follows
        from.on('close', () => {
          this.#sockets.delete(from)
          to.destroy()
        })
        if (!this.#isPlugged) from.pause()
      }
    })
    this.#server.listen(`${path}.cable`)
  }
  unplug(): void {
    this.#isPlugged = false
    for (const socket of this.#sockets) socket.pause()
  }
  plug(): void {
    this.#isPlugged = true
    for (const socket of this.#sockets) socket.resume()
  }
  close(): void {
    this.#server.close()
    for (const socket of this.#sockets) socket.destroy()
  }
}

interface Fault {
  readonly name: string
  begin(): Promise<void> | void
  end(): Promise<void> | void
}
const FAULTS = 4

/** Returns the faults. They alternate between the masters, so the leader is hit too. */
function faultsOf({ network, cluster, cables }: Rig): readonly Fault[] {
  const [, m2] = cluster.masters
  const [c1, c2] = network.clients
  const [, cable] = cables
  return [
    { name: 'client hung', begin: () => c1?.node.pause(), end: () => c1?.node.resume() },
    { name: 'master paused', begin: () => m2?.signal('SIGSTOP'), end: () => m2?.signal('SIGCONT') },
    { name: 'unplugged', begin: () => cable?.unplug(), end: () => cable?.plug() },
    {
      name: 'client behind',
      async begin() {
        c2?.hold()
        const from = network.chain.length
        await waitFor(`${BEHIND_BLOCKS} blocks`, READY_MS, () =>
          network.chain.length >= from + BEHIND_BLOCKS ? true : undefined,
        )
      },
      end: () => c2?.release(),
    },
  ]
}

class Users {
  reads = 0
  readonly #url: string
  readonly #wallets: readonly Wallet[]
  readonly #sent: Hex[]
  #times: number[] = []
  #violations: string[] = []

  /** @param sent receives the hash of each accepted transaction */
  constructor(url: string, wallets: readonly Wallet[], sent: Hex[]) {
    this.#url = url
    this.#wallets = wallets
    this.#sent = sent
  }

  async during(seconds: number, transactions: number): Promise<void> {
    this.#times = []
    const endMs = performance.now() + 1_000 * seconds
    await Promise.all([this.#read(endMs), this.#send(transactions, (1_000 * seconds) / transactions)])
  }
  /** Returns the p99 latency of the most recent period, in whole milliseconds. */
  percentile99(): number {
    const sorted = this.#times.toSorted((a, b) => a - b)
    return Math.round(sorted[Math.ceil(0.99 * sorted.length) - 1] ?? 0)
  }
  takeViolations(): readonly string[] {
    return this.#violations.splice(0)
  }

  async #read(endMs: number): Promise<void> {
    for (let i = 0; performance.now() < endMs; i++) {
      const latest = Number(await this.#ask('eth_blockNumber', []))
      const startMs = performance.now()
      if (i % 2 === 0) {
        const pending = (await this.#ask('eth_getBlockByNumber', ['pending', false])) as
          | { number: Hex }
          | undefined
        if (pending !== undefined && Number(pending.number) < latest)
          this.#violations.push(`pending is ${Number(pending.number)}, latest was ${latest}`)
      } else await this.#ask('eth_getTransactionByHash', [`0x${i.toString(16).padStart(64, '0')}`])
      this.#times.push(performance.now() - startMs)
      this.reads++
      await sleep(READ_EVERY_MS)
    }
  }

  async #send(count: number, everyMs: number): Promise<void> {
    for (let i = 0; i < count; i++) {
      const wallet = this.#wallets[i % this.#wallets.length] as Wallet
      const raw = await wallet.sign({ to: wallet.address, value: 1n })
      const hash = await this.#ask('eth_sendRawTransaction', [raw])
      if (typeof hash === 'string') this.#sent.push(hash as Hex)
      await sleep(everyMs / 2)
    }
  }

  async #ask(method: string, params: readonly unknown[]): Promise<unknown> {
    try {
      const { result, error } = await rpcCall(this.#url, method, params)
      if (error !== undefined) this.#violations.push(`${method}: ${error.code} ${error.message}`)
      return result
    } catch (error) {
      this.#violations.push(`${method}: ${messageOf(error)}`)
      return undefined
    }
  }
}

/** Returns the transactions that still have no receipt after all have had time to be included. */
async function findLost(url: string, sent: readonly Hex[]): Promise<readonly Hex[]> {
  let missing = [...sent]
  const endMs = performance.now() + scaled(READY_MS)
  while (missing.length > 0 && performance.now() < endMs) {
    const still: Hex[] = []
    for (const hash of missing)
      if (!(await rpcCall(url, 'eth_getTransactionReceipt', [hash])).result) still.push(hash)
    missing = still
    await sleep(BLOCK_TIME_MS)
  }
  return missing
}

function parseFlags({ quick, flags }: Pick<ChaosOptions, 'quick' | 'flags'>) {
  return {
    seconds: numberFlag(flags, 'seconds', quick ? 6 : 30),
    transactions: integerFlag(flags, 'transactions', quick ? 200 : 1_000),
  } as const
}
