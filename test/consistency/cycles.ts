/**
 * Generates a history of transactions for the consistency checker, on a cluster that is attached to geth and whose
 * feed is paused around most blocks.
 *
 * In each cycle, a sender submits a transaction, and then resends it or a rival with the same nonce until it has the
 * receipt. Meanwhile, observers try to learn of geth's newest block through the gateway. Each of them follows a call
 * that may reveal that block with one that would deny it.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { keccak256 } from 'viem'
import { createPrng, type Prng } from '#base/lib/prng.ts'
import { type BuiltBlock, Devnet, type Hex, toHex } from '#test/e2e/geth/devnet.ts'
import type { GethNode } from '#test/e2e/geth/node.ts'
import { fund, Wallet } from '#test/e2e/geth/wallet.ts'
import { type Cluster, startCluster } from '#test/support/cluster.ts'
import { type JsonRpcResponse, result } from '#test/support/json-rpc.ts'
import { untilLinked } from '#test/support/wait-for-links.ts'
import { waitFor } from '#test/support/wait.ts'
import { type Entry, HistoryChecker, type Observation, type Verdict } from './checker.ts'
import type { Transaction } from './nonce-checker.ts'
import { type ClientTransport, overHttp, overWebSocket } from './transports.ts'

const BLOCKS_BEFORE_FEED = 3
const FEED_DELAY_MS = [100, 500] as const
const PAUSE_MS = [50, 250] as const
const WEB_SOCKET_EVERY = 4
const WAIT_MS = 120_000
const RETRIED: readonly (number | undefined)[] = [-32005, -32002]

export interface AttachedGeth {
  readonly net: Devnet
  readonly geth: GethNode
  readonly cluster: Cluster
  /** Funded wallets that have sent nothing. */
  readonly wallets: Wallet[]
  /** Builds a block from geth's pool. */
  mine(): Promise<BuiltBlock>
  untilServed(): Promise<void>
}

/** Starts a geth with a few blocks, and attaches a cluster to it. */
export async function openAttachedGeth(
  walletCount: number,
  ends: AsyncDisposableStack,
): Promise<AttachedGeth> {
  const wallets = Array.from({ length: walletCount }, (_, i) => new Wallet(`cycles ${i}`))
  const net = ends.adopt(await Devnet.start({ alloc: fund(...wallets) }), (it) => it.stop())
  const geth = net.nodes[0] as GethNode
  const mine = () => net.produce({ txs: 'pool' })
  for (let i = 0; i < BLOCKS_BEFORE_FEED; i++) await mine()
  const cluster = ends.adopt(
    await startCluster({
      client: geth.webSocket,
      genesisFile: net.genesisFile,
      replicas: 1,
      replicaOptions: ['--rpc-threads', '1'],
    }),
    (it) => it.stop(),
  )
  const untilServed = async (): Promise<void> => {
    const number = await geth.rpc('eth_blockNumber')
    const isServed = async () =>
      (await result(cluster.gateway.url, 'eth_blockNumber')) === number || undefined
    await waitFor(`block ${Number(number)} to be served`, WAIT_MS, isServed)
  }
  await mine()
  await untilServed()
  await untilLinked(cluster.gateway.url)
  return { net, geth, cluster, wallets, mine, untilServed }
}

export interface CycleOptions {
  readonly cycles: number
  readonly senders: number
  /** The gateways, which must belong to one group. */
  readonly urls: readonly string[]
  readonly record?: ((entry: Entry) => void) | undefined
}

type Query = readonly [
  method: string,
  params: readonly unknown[],
  read: (response: JsonRpcResponse) => Observation | undefined,
]
type Ask = (...queries: readonly Query[]) => Promise<readonly Observation[]>

/** Runs the cycles, and returns the verdict on their history. */
export async function runCycles(rig: AttachedGeth, options: CycleOptions): Promise<Verdict> {
  const { urls } = options
  const checker = new HistoryChecker()
  const take = (entry: Entry): void => {
    options.record?.(entry)
    checker.take(entry)
  }
  const transports: ClientTransport[] = []
  const open = (): Ask => {
    const client = transports.length
    const sockets = urls.map((url) => url.replace(/^http/, 'ws'))
    const transport =
      (client + 1) % WEB_SOCKET_EVERY === 0
        ? overWebSocket(sockets, client, { subscribing() {}, notified() {} })
        : overHttp(urls, client)
    transports.push(transport)
    return (...queries) => ask(queries, { client, transport, take })
  }
  const run = { left: options.cycles, isOver: false, newest: await rig.mine() }
  const senders = rig.wallets.splice(0, options.senders).map(async (wallet, i) => {
    const ask = open()
    const prng = createPrng(`sender ${i}`)
    while (!run.isOver && run.left-- > 0) await runCycle(wallet, { ask, prng, run })
  })
  const observers = Array.from({ length: revealingQueries(run.newest).length }, async (_, i) => {
    const ask = open()
    const prng = createPrng(`observer ${i}`)
    while (!run.isOver) {
      await ask(revealingQueries(run.newest)[i] as Query)
      await ask(NUMBER)
      await sleep(prng.between(...PAUSE_MS))
    }
  })
  const mining = (async () => {
    for (const prng = createPrng('feed'); !run.isOver;) {
      rig.cluster.feed.signal('SIGSTOP')
      try {
        const block = (run.newest = await rig.mine())
        for (const hash of hashesIn(block)) take({ kind: 'included', hash, block: block.hash })
        await sleep(prng.between(...FEED_DELAY_MS))
      } finally {
        rig.cluster.feed.signal('SIGCONT')
      }
      // Sometimes the next block comes before this one is served.
      if (prng.chance(0.7)) await rig.untilServed()
      await sleep(prng.between(...PAUSE_MS))
    }
  })()
  try {
    await Promise.race([Promise.all(senders), mining, ...observers])
  } finally {
    run.isOver = true
    await Promise.allSettled([mining, ...senders, ...observers])
    for (const transport of transports) transport.close()
  }
  return checker.verdict()
}

async function runCycle(
  wallet: Wallet,
  { ask, prng, run }: { readonly ask: Ask; readonly prng: Prng; readonly run: { readonly isOver: boolean } },
): Promise<void> {
  const { address: sender } = wallet
  const nonce = wallet.nonce++
  const sign = async (value: bigint): Promise<readonly [Hex, Transaction]> => {
    const raw = await wallet.sign({ to: sender, nonce, value })
    return [raw, { hash: keccak256(raw), sender, nonce }]
  }
  // The rival pays the same, so no pool accepts it as a replacement.
  const own = await sign(1n)
  const rival = await sign(2n)
  const send = ([raw, transaction]: typeof own): Query => [
    'eth_sendRawTransaction',
    [raw],
    ({ error }) => ({ of: 'send', transaction, error: error?.message ?? null }),
  ]
  const receipt: Query = [
    'eth_getTransactionReceipt',
    [own[1].hash],
    ({ result }) => {
      const found = (result ?? null) as { blockNumber: string; blockHash: string } | null
      const includedIn = found && { number: Number(found.blockNumber), hash: found.blockHash }
      return { of: 'receipt', transaction: own[1], includedIn }
    },
  ]
  const [latest, pending] = (['latest', 'pending'] as const).map(
    (tag): Query => [
      'eth_getTransactionCount',
      [sender, tag],
      ({ result }) => ({ of: `${tag}Nonce`, sender, nonce: Number(result) }),
    ],
  ) as [Query, Query]

  let first: Observation | undefined
  let attempts = 0
  for (; first === undefined && !run.isOver; attempts++) [first] = await ask(send(own))
  const isDuplicate = (error: string): boolean => attempts > 1 && /^(already known|nonce too low)/.test(error)
  if (first?.of === 'send' && first.error !== null && !isDuplicate(first.error))
    throw new Error(`a transaction was rejected: ${first.error}`)
  for (let isIncluded = false; !isIncluded && !run.isOver;) {
    await sleep(prng.between(...PAUSE_MS))
    const again = send(prng.pick([own, rival]))
    const reads = prng.pick([[receipt], [latest, receipt], [latest, pending, receipt]])
    const isBatch = prng.chance(0.3)
    if (!isBatch) await ask(again)
    const observations = await (isBatch ? ask(again, ...reads) : ask(...reads))
    isIncluded = observations.some((one) => one.of === 'receipt' && one.includedIn !== null)
  }
}

const NUMBER: Query = ['eth_blockNumber', [], ({ result }) => ({ of: 'number', number: Number(result) })]

/** Lists the reads that a node would answer from its newest block. */
function revealingQueries(newest: BuiltBlock): readonly Query[] {
  const { number, hash } = newest
  const [transaction] = hashesIn(newest)
  const ifFound =
    (by: 'hash' | 'range'): Query[2] =>
    ({ result }) =>
      result == null ? undefined : { of: 'revealed', by, number }
  return [
    [
      'eth_getBlockByNumber',
      ['pending', false],
      ({ result }) =>
        result == null
          ? undefined
          : { of: 'revealed', by: 'pending', number: Number((result as { number: string }).number) - 1 },
    ],
    ['eth_getBlockByHash', [hash, false], ifFound('hash')],
    ['eth_getBlockReceipts', [hash], ifFound('hash')],
    ['eth_getLogs', [{ blockHash: hash }], ifFound('hash')],
    ['debug_traceTransaction', [transaction ?? hash], ifFound('hash')],
    ['eth_getLogs', [{ fromBlock: '0x1', toBlock: toHex(number) }], ifFound('range')],
    [
      'eth_feeHistory',
      ['0x1', toHex(number + 9), []],
      ({ error }) => error && { of: 'error', message: error.message },
    ],
  ]
}

function hashesIn({ payload }: BuiltBlock): Hex[] {
  return (payload['transactions'] as Hex[]).map((raw) => keccak256(raw))
}

/** Sends one request and records it. Returns no observations if a call has to be retried. */
async function ask(
  queries: readonly Query[],
  { client, transport, take }: { client: number; transport: ClientTransport; take: (entry: Entry) => void },
): Promise<readonly Observation[]> {
  const calls = queries.map(([method, params], id) => ({ jsonrpc: '2.0', id, method, params }))
  take({ kind: 'sent', client })
  const response = await transport.send(JSON.stringify(calls.length === 1 ? calls[0] : calls))
  const responses = [response ?? []].flat() as JsonRpcResponse[]
  if (responses.length !== calls.length || responses.some(({ error }) => RETRIED.includes(error?.code))) {
    const reason = responses.find(({ error }) => RETRIED.includes(error?.code))?.error?.message
    take({ kind: 'failed', client, reason: reason ?? 'no response' })
    await sleep(PAUSE_MS[0])
    return []
  }
  const observations = queries.flatMap(([, , read], i) => read(responses[i] as JsonRpcResponse) ?? [])
  take({ kind: 'answered', client, observations })
  return observations
}
