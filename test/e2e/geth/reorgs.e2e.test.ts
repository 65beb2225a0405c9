/**
 * Every way of following logs, heads or state outlasts every kind of reorg: a deep one, and one of blocks that only the
 * node ever had. The blocks that this test builds are the reference.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Connection } from '#clients/connection.ts'
import { startCluster } from '#test/support/cluster.ts'
import { result, rpcCall } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { type BuiltBlock, Devnet, type Hex } from './devnet.ts'
import { Wallet } from './wallet.ts'

const WAIT_MS = 60_000
/** Emits two logs. */
const EMITTER = '0x1000000000000000000000000000000000000001'
const FILTER = { address: EMITTER }

interface Log {
  readonly blockHash: Hex
  readonly logIndex: Hex
  readonly removed: boolean
}
interface Page {
  readonly logs: readonly Log[]
  readonly changes: readonly { readonly hash: Hex }[]
  readonly cursor: string
  readonly more: boolean
}

const nameOf = ({ blockHash, logIndex, removed }: Log): string =>
  `${blockHash} ${Number(logIndex)} ${removed}`
const logsOf = (blocks: readonly BuiltBlock[], removed: boolean): string[] =>
  blocks.flatMap(({ hash }) => [0, 1].map((index) => `${hash} ${index} ${removed}`))

test('filters, subscriptions and cursors outlast reorgs', {
  ...needs('geth'),
  timeout: scaled(400_000),
}, async (t) => {
  await using stack = new AsyncDisposableStack()
  const wallet = new Wallet('reorgs')
  const alloc = {
    [wallet.address]: { balance: '0xde0b6b3a7640000' },
    [EMITTER]: { balance: '0x0', code: '0x5f5fa05f5fa0' },
  }
  const net = stack.adopt(await Devnet.start({ alloc }), (it) => it.stop())
  const [node = assert.fail()] = net.nodes
  let head = await net.produce()
  const cluster = stack.adopt(
    await startCluster({
      client: node.webSocket,
      genesisFile: net.genesisFile,
      replicas: 1,
      gatewayOptions: ['--follow-node', 'auto'],
    }),
    (it) => it.stop(),
  )
  const { url, process: gateway } = cluster.gateway
  const served = (at = url) =>
    waitFor(`block ${head.number} at ${at}`, WAIT_MS, async () => {
      const block = (await result(at, 'eth_getHeaderByNumber', ['latest'])) as { hash: Hex }
      return block.hash === head.hash || undefined
    })
  let payments = 0
  /** Builds a block on the head, with logs that no other branch has. */
  const build = async (): Promise<BuiltBlock> => {
    const payment = { to: EMITTER, value: BigInt(++payments), gas: 100_000n, nonce: head.number - 1 } as const
    return net.build(node, { txs: [await wallet.sign(payment)] })
  }
  /** Adds blocks, and makes each of them the head. The first may have been built earlier. */
  const grow = async (count: number, first?: BuiltBlock): Promise<BuiltBlock[]> => {
    const blocks: BuiltBlock[] = []
    while (blocks.length < count) {
      head = (blocks.length === 0 && first) || (await build())
      await net.importBlock(node, head)
      await net.setHead(node, head.hash)
      blocks.push(head)
    }
    return blocks
  }
  const subscribe = (kind: string, options: object) => {
    const connection = stack.adopt(new Connection(url.replace('http', 'ws')), (it) => it.close())
    const stream = { events: [] as unknown[], cursor: '' }
    connection.subscribe([kind, options], {
      onEvent: (event, cursor = '') => void (stream.events.push(event), (stream.cursor = cursor)),
      onError: (error) => void stream.events.push(error.message),
    })
    return stream
  }
  const until = (what: string, check: () => void) => waitFor(what, WAIT_MS, async () => (check(), true))
  /** Reads in pages that end inside blocks. */
  const paged = async (cursor: string): Promise<string[]> => {
    const page = (await result(url, 'drover_getLogs', [FILTER, cursor, '0x1f'])) as Page
    return [...page.logs.map(nameOf), ...(page.more ? await paged(page.cursor) : [])]
  }
  const poll = async (id: unknown) => (await result(url, 'eth_getFilterChanges', [id])) as Log[]
  const balanceIn = (events: unknown[]): unknown =>
    (events as { accounts: Record<string, { balance: Hex }> }[]).findLast(
      ({ accounts }) => accounts?.[EMITTER],
    )?.accounts[EMITTER]?.balance

  /**
   * Takes a position of each kind at the end of a branch, removes that branch, and reads on from each position.
   *
   * @param reorg replaces the branch by one that begins with `sibling`, and returns that
   */
  const check = async (
    name: string,
    depth: number,
    reorg: (sibling: BuiltBlock) => Promise<BuiltBlock[]>,
    before?: () => Promise<unknown>,
  ) => {
    await grow(1)
    await served()
    const sibling = await build() // geth refuses to go back far to build it later
    const { cursor } = (await result(url, 'drover_getLogs', [FILTER])) as Page
    const state = (await result(url, 'drover_getStateChanges', [FILTER])) as Page
    const logs = subscribe('logs', { ...FILTER, cursor })
    const heads = subscribe('newHeads', { cursor })
    const changes = subscribe('stateChanges', { ...FILTER, cursor: state.cursor, waiting: true })
    await before?.()
    const old: BuiltBlock[] = []
    // Without the feed, a master polls its node, and takes a jump of many blocks for a sync.
    for (; old.length < depth; await served()) old.push(...(await grow(5)))
    await until('the old branch', () => assert.equal(logs.events.length, 2 * depth))
    const isWaiting = () =>
      (changes.events as { waiting?: boolean }[]).findLast((one) => 'waiting' in one)?.waiting
    await until('the report of a wait', () => assert.equal(isWaiting(), before !== undefined))
    const from = logs.cursor
    const logFilter = await result(url, 'eth_newFilter', [FILTER])
    const blockFilter = await result(url, 'eth_newBlockFilter')
    const added = await reorg(sibling)
    await served()
    const expected = [...logsOf(old, true), ...logsOf(added, false)]
    const balance = await node.rpc('eth_getBalance', EMITTER, 'latest')
    const readers: Record<string, () => Promise<unknown>> = {
      'a log filter': async () => assert.deepEqual((await poll(logFilter)).map(nameOf), expected),
      'a block filter': async () => assert.equal((await poll(blockFilter)).at(-1), head.hash),
      'pages of logs': async () => assert.deepEqual(await paged(from), expected),
      'a running log subscription': () =>
        until('logs', () => assert.deepEqual((logs.events.slice(2 * depth) as Log[]).map(nameOf), expected)),
      'a resumed log subscription': () => {
        const { events } = subscribe('logs', { ...FILTER, cursor: from })
        return until('logs', () => assert.deepEqual((events as Log[]).map(nameOf), expected))
      },
      'a subscription to heads': () =>
        until('heads', () => assert.equal((heads.events.at(-1) as { hash: Hex }).hash, head.hash)),
      'a subscription to state changes': async () => {
        await until('state', () =>
          assert.deepEqual([balanceIn(changes.events), isWaiting()], [balance, false]),
        )
        assert.deepEqual(
          changes.events.filter((event) => typeof event === 'string'),
          [],
        )
      },
    }
    // These two wait for the replicas.
    const waits = (reader: string): boolean => !cluster.feed.isRunning && /pages|state/.test(reader)
    for (const [reader, read] of Object.entries(readers).filter(([reader]) => !waits(reader)))
      await t.test(`${reader}, after ${name}`, async () => void (await read()))
    return { old, from }
  }

  const { old } = await check('a reorg of 70 blocks', 70, (sibling) => grow(2, sibling))
  await t.test('the replica serves the blocks of that branch itself, and no state of another', async () => {
    const { hash } = old.at(-1) as BuiltBlock
    const at = cluster.replicas[0]?.url as string
    for (const [method, ...params] of [
      ['eth_getLogs', { blockHash: hash }],
      ['eth_getBlockByHash', hash, true],
      ['eth_getBlockReceipts', hash],
    ] as const)
      assert.deepEqual(await result(at, method, params), await node.rpc(method, ...params), method)
    assert.match((await rpcCall(at, 'eth_getBalance', [EMITTER, hash])).error?.message ?? '', /not available/)
  })

  const { from, old: removed } = await check(
    'a reorg of 20 blocks that only the node had, and a restart of the gateway',
    20,
    async (sibling) => {
      // The master would publish the blocks that it has queued.
      for (const process of [gateway, cluster.master]) await process.kill('SIGKILL')
      const added = await grow(21, sibling)
      await cluster.feed.start()
      await cluster.master.start()
      await served(cluster.replicas[0]?.url)
      await gateway.start()
      return added
    },
    () => cluster.feed.kill('SIGKILL'),
  )
  await t.test('that cursor outlasts finality for as long as the node has its blocks', async () => {
    await net.setHead(node, head.hash, { safe: head.hash, finalized: head.hash })
    await waitFor('finality', WAIT_MS, async () => {
      const block = (await result(url, 'eth_getHeaderByNumber', ['finalized'])) as { hash: Hex }
      return block.hash === head.hash || undefined
    })
    const logs = await paged(from).catch(() => undefined)
    // Once a minute, geth deletes the side blocks below the finalized one.
    const headers = await Promise.all(removed.map(({ hash }) => node.rpc('eth_getHeaderByHash', hash)))
    if (headers.includes(null)) t.diagnostic('geth has deleted the blocks')
    else assert.deepEqual(logs?.slice(0, 2 * removed.length), logsOf(removed, true))
  })
  await t.test('a cursor in a block that nobody has gets the remedy', async () => {
    const unknown = from.replaceAll(/0x\w{64}/g, `0x${'1'.repeat(64)}`)
    const { error } = await rpcCall(url, 'drover_getLogs', [FILTER, unknown])
    assert.match(
      `${error?.code} ${error?.message}`,
      /^-32000 .*discard the logs above the last block that you knew/,
    )
  })

  await check(
    'a reorg of 70 blocks while the head follows the node',
    70,
    (sibling) => grow(2, sibling),
    () => cluster.feed.kill('SIGKILL'),
  )
})
