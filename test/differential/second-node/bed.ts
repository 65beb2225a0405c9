/**
 * The chain and the nodes of the second-node mode. An archive builds the chain, which then stands still. The good node
 * has all of it, and the second node is put into one state after the other.
 */
import type { GatewayStatus } from '#gateway/status/status.ts'
import { waitUntilInSync } from '#test/differential/chain.ts'
import { type BuiltBlock, Devnet, type Hex } from '#test/e2e/geth/devnet.ts'
import type { GethNode } from '#test/e2e/geth/node.ts'
import { contract, fund, Wallet } from '#test/e2e/geth/wallet.ts'
import { type Cluster, startCluster } from '#test/support/cluster.ts'
import { waitFor } from '#test/support/wait.ts'

export const HEAD = 230
/** The blocks that are asked for. The nodes have pruned the state of the first two, and the last two are on the feed. */
export const BUSY = { old: 12, pruned: 60, beforeFeed: HEAD - 30, recent: HEAD - 5, head: HEAD } as const
const SAFE_BEHIND = 4
const FINALIZED_BEHIND = 9
const TOKEN: Hex = '0x00000000000000000000000000000000000070c3'
const ALL_APIS = ['--http.api', 'eth,net,web3,debug,trace,txpool']
const WAIT_MS = 120_000

/** The second node's head in each state. */
export const STATES = {
  'short of history': HEAD,
  'at block 0': 0,
  '200 behind': HEAD - 200,
  'two behind': HEAD - 2,
  'on a sibling': HEAD,
} as const
export type State = keyof typeof STATES

/** Senders that differ in what the head block has done to them. */
export type Senders = Record<'untouched' | 'used' | 'funded' | 'drained', Wallet>

export interface Bed {
  readonly net: Devnet
  readonly archive: GethNode
  readonly good: GethNode
  readonly second: GethNode
  /** The blocks from number 1 on. */
  readonly chain: BuiltBlock[]
  /** It has the same parent as the head. */
  readonly sibling: BuiltBlock
  /** Sets of senders that no test has used. */
  readonly senders: Senders[]
  /** Funded wallets that have sent nothing. */
  readonly payers: readonly Wallet[]
}

/** Starts the nodes, and builds the chain. Only the archive has its head so far. The second node is short of history. */
export async function startBed(counts: { readonly senders: number; readonly payers: number }): Promise<Bed> {
  const user = new Wallet('user')
  const senders = Array.from({ length: counts.senders }, (_, i): Senders => {
    const wallet = (kind: string) => new Wallet(`${kind} ${i}`)
    return { untouched: wallet('a'), used: wallet('b'), funded: wallet('c'), drained: wallet('d') }
  })
  const payers = Array.from({ length: counts.payers }, (_, i) => new Wallet(`payer ${i}`))
  const rich = senders.flatMap(({ untouched, used, drained }) => [untouched, used, drained])
  const token = { [TOKEN]: { balance: '0x0', nonce: '0x1', code: contract('Token').runtime } }
  const net = await Devnet.start({ alloc: { ...fund(user, ...rich, ...payers), ...token } })
  try {
    const archive = net.nodes[0] as GethNode
    const good = await net.addNode({ kind: 'ordinary', args: ALL_APIS })
    const second = await net.addNode({
      kind: 'ordinary',
      args: [...ALL_APIS, '--history.transactions', '16'],
    })
    const mint = () => user.call('Token', TOKEN, 'mint', [user.address, 1n])
    const chain: BuiltBlock[] = []
    const add = async (txs: readonly Hex[]) =>
      chain.push(await net.produce({ txs, ...finalityAt(chain, chain.length + 1) }))
    while (chain.length < HEAD - 1) await add(isBusy(chain.length + 1) ? [await mint()] : [])
    const sibling = await net.build(archive, {
      txs: [await user.call('Token', TOKEN, 'mint', [TOKEN, 2n], { nonce: user.nonce })],
    })
    const txs = [await mint()]
    for (const { used, funded, drained } of senders) {
      txs.push(
        await used.sign({ to: user.address }),
        await user.sign({ to: funded.address, value: 10n ** 18n }),
      )
      txs.push(await drained.sign({ to: user.address, value: 10n ** 24n - 10n ** 16n }))
    }
    chain.push(await net.produce({ txs, ...finalityAt(chain, HEAD), to: [archive] }))
    return { net, archive, good, second, chain, sibling, senders, payers }
  } catch (error) {
    await net.stop()
    throw error
  }
}

/** A master needs blocks with transactions to tell pruned receipts from a short index. */
function isBusy(number: number): boolean {
  return number % 4 === 0 || Object.values<number>(BUSY).includes(number)
}

/** Returns the safe and finalized blocks that go with the block of this number. */
export function finalityAt(chain: readonly BuiltBlock[], number: number) {
  return {
    safe: chain[number - SAFE_BEHIND - 1]?.hash,
    finalized: chain[number - FINALIZED_BEHIND - 1]?.hash,
  }
}

/** Attaches a cluster with one replica, and a master for each node. The first master is preferred wherever names decide. */
export function attach({ net }: Bed, nodes: readonly GethNode[]): Promise<Cluster> {
  return startCluster({
    client: nodes.map(({ ipc }) => `ipc:${ipc}`),
    genesisFile: net.genesisFile,
    masters: nodes.length,
    replicas: 1,
    gatewayOptions: ['--cache-size', '0'],
  })
}

/** Gives the nodes the head. The good node's master publishes it, and as the leader keeps a sibling from replacing it. */
export async function deliverHead(
  { net, good, second, chain }: Bed,
  clusters: readonly Cluster[],
): Promise<void> {
  const head = chain.at(-1) as BuiltBlock
  for (const node of [good, second]) {
    for (const { gateway } of clusters)
      await waitUntilInSync({ geth: good.http, replica: gateway.url, gateway: gateway.url }, {})
    await net.importBlock(node, head)
    await net.setHead(node, head.hash, finalityAt(chain, HEAD))
  }
}

/** Puts the second node into a state. The states must come in their order. */
export async function moveSecond({ net, second, chain, sibling }: Bed, state: State): Promise<void> {
  if (state === 'short of history') return
  if (second.settings.args.length > ALL_APIS.length) {
    second.settings = { ...second.settings, args: ALL_APIS }
    await second.reset()
  }
  const blocks = state === 'on a sibling' ? [...chain.slice(0, -1), sibling] : chain.slice(0, STATES[state])
  for (const block of blocks.slice(Number(await second.rpc('eth_blockNumber')))) {
    await net.importBlock(second, block)
    // geth keeps the state of only so many blocks above its head.
    if (block.number % 64 === 0 || block === blocks.at(-1))
      await net.setHead(second, block.hash, finalityAt(chain, block.number))
  }
}

/** Starts the good node again. geth forgets its safe block when it stops. */
export async function restartGood({ net, good, chain }: Bed): Promise<void> {
  await good.start()
  await net.setHead(good, (chain.at(-1) as BuiltBlock).hash, finalityAt(chain, chain.length))
}

/** Waits until a gateway sees the node of a master at this block, or sees that it is down. */
export async function untilNode(url: string, index: number, wanted: number | 'down'): Promise<void> {
  await waitFor(`the node of m${index + 1} to be ${wanted}`, WAIT_MS, async () => {
    const { masters } = (await (await fetch(new URL('/status', url))).json()) as GatewayStatus
    const master = masters.find(({ id }) => id === `m${index + 1}`)
    const found = master?.client === 'connected' ? master.profile && master.head : 'down'
    if (found !== wanted) throw new Error(JSON.stringify(master))
    return true
  })
}
