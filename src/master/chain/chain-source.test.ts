import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { refOf } from '#ethereum/chain/block/frame.ts'
import { precompilesOf } from '#ethereum/chain/fork/reported-rules.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { fromHex, toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { parseChainConfig } from '#ethereum/chain/fork/fork-schedule.ts'
import { silent } from '#base/io/logger.ts'
import type { Generation } from '#cluster/feed/records/records.ts'
import { blockJson } from '#ethereum/rpc/encode/block-bytes.ts'
import type { RpcOutcome } from '#master/client/calls.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { requireMethods } from '#master/client/required-methods.ts'
import type { ExecutorClient, ExecutorStart } from '#master/execute/messages.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import type { ReadBack } from '#master/feed/read-back.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import { type ChainSource, identifyChain } from './chain-source.ts'
import { PRUNED } from '#master/prove/prover.ts'

const KEPT_STATES = 128
const CONFIG = { chainId: 31_337, eip158Block: 0, terminalTotalDifficulty: 0, shanghaiTime: 0 }
/** The root node of each block's trie. */
const ROOT_NODE = '0xc20102'
const PROOF = { accountProof: [ROOT_NODE], storageProof: [], codeHash: `0x${'00'.repeat(32)}` }
const NO_STATE = { error: { code: -32000, message: 'state is not available' } }

type Handlers = Record<string, (params: readonly unknown[]) => RpcOutcome>

function emptyBlock(header: Header | undefined): unknown {
  return header === undefined
    ? null
    : blockJson({ header, size: 0, transactions: [], senders: [], ommers: [] }, 'full')
}

/** Creates a fake geth whose chain ends at `head`. `other` overrides its responses. */
function runningNode({ head, finalized }: { head: number; finalized?: number }, other: Handlers = {}) {
  const chain = createChainBuilder()
  const headers: Header[] = [chain.genesis.header]
  for (let number = 1; number <= head; number++)
    headers.push(chain.next({ stateRoot: keccak256(fromHex(ROOT_NODE)) }).block.header)
  const tags: Record<string, number | undefined> = { latest: head, safe: finalized, finalized }
  const numberOf = (selector: unknown): number =>
    tags[String(selector)] ??
    headers.findIndex(({ hash, number }) => hash === selector || `0x${number.toString(16)}` === selector)
  const block = ([selector]: readonly unknown[]): RpcOutcome => ({
    result: emptyBlock(headers[numberOf(selector)]),
  })
  const isKept = (at: unknown): boolean =>
    numberOf((at as { blockHash: string }).blockHash) > head - KEPT_STATES
  const responses: Handlers = {
    eth_chainId: () => ({ result: '0x7a69' }),
    net_version: () => ({ result: '7331' }),
    web3_clientVersion: () => ({ result: 'Geth/v1.17.8' }),
    eth_getBlockByNumber: block,
    eth_getBlockByHash: block,
    eth_capabilities: () => ({
      result: { state: { oldestBlock: `0x${Math.max(0, head + 1 - KEPT_STATES).toString(16)}` } },
    }),
    admin_nodeInfo: () => ({ result: { protocols: { eth: { config: CONFIG } } } }),
    eth_config: () => noMethod(),
    debug_chainConfig: () => noMethod(),
    eth_call: () => noMethod(),
    debug_executionWitness: ([hash]) =>
      numberOf(hash) > Math.max(0, head + 1 - KEPT_STATES)
        ? {
            result: {
              state: ['0x80'],
              codes: ['0x00'],
              headers: [toHex((headers[numberOf(hash) - 1] as Header).rlp)],
            },
          }
        : NO_STATE,
    eth_getCode: () => ({ result: '0x' }),
    eth_getBalance: ([, at]) => (isKept(at) ? { result: '0x0' } : NO_STATE),
    eth_getProof: ([, , at]) => (isKept(at) ? { result: PROOF } : NO_STATE),
    ...other,
  }
  const request: ExecutionClient['request'] = async (method, params) => {
    return (responses[method] ?? noMethod)(params)
  }
  const client: ExecutionClient = {
    request,
    async call(method, params) {
      const outcome = await request(method, params)
      if ('error' in outcome) throw new Fault('master/client-error', outcome.error.message)
      return outcome.result
    },
    connected: () => true,
    run: () => assert.fail('it is connected'),
  }
  const brief = { request: async () => [] }
  const clock = createVirtualClock()
  const deps = { heavy: client, bestEffortCalls: brief, clock, log: silent }
  /** Advances the clock past the pauses between probes. */
  const settled = async <T>(work: Promise<T>): Promise<T> =>
    (await Promise.all([work, clock.advance(2_000)]))[0]
  return {
    client,
    headers,
    responses,
    clock,
    settled,
    identify: () => settled(identifyChain(client, deps, new AbortController().signal)),
  }
}

/** Fetches the input of the preferred prover. */
const fetch = (chain: ChainSource, hash: BlockHash) => chain.provers()[0].fetch(hash)

async function newFeed(client: ReturnType<typeof runningNode>): Promise<Generation> {
  return (await client.identify()).newFeed()
}

/** Returns the chain after its master has created a feed. */
async function opened(client: ReturnType<typeof runningNode>) {
  const chain = await client.identify()
  const body = await newFeed(client)
  const readBack = {
    canonical: () => [body.base],
    heads: () => ({ head: body.base }),
    base: () => body,
    rulesRecords: () => ({ own: undefined, others: [] }),
    generation: () => ({ body }),
  }
  await chain.open(
    readBack as unknown as ReadBack,
    { request: async () => body.base } as unknown as ExecutorClient,
  )
  return chain
}

const noMethod = (): RpcOutcome => ({ error: { code: -32601, message: 'the method does not exist' } })

test("newFeed starts at the node's finalized block and includes its ancestor hashes", async () => {
  const client = runningNode({ head: 400, finalized: 310 })
  const { base, baseStateRoot, startBlock, networkId } = await newFeed(client)
  const header = client.headers[310]
  assert(header && startBlock)
  assert.deepEqual(base, refOf(header))
  assert.equal(networkId, 7_331n)
  assert.equal(baseStateRoot, toHex(header.stateRoot))
  assert.deepEqual(startBlock.finalized, base)
  assert.deepEqual(JSON.parse(startBlock.chainConfig), CONFIG)
  const below = client.headers.slice(310 - 256, 310).map(({ hash }) => hash.slice(2))
  assert.equal(toHex(startBlock.hashesBelow), `0x${below.join('')}`)
})

test('newFeed starts 64 blocks below the head if nothing is finalized or the finalized state is pruned', async () => {
  assert.equal((await newFeed(runningNode({ head: 200 }))).base.number, 136)
  assert.equal((await newFeed(runningNode({ head: 300, finalized: 180 }))).base.number, 236)
  const young = await newFeed(runningNode({ head: 20 }))
  assert.equal(young.base.number, 0)
  assert.equal(young.startBlock?.hashesBelow.length, 0)
})

test('newFeed starts no earlier than the current fork if the rules come from eth_config alone', async () => {
  const current = { chainId: '0x7a69', precompiles: precompilesOf({ fork: 'shanghai' }) }
  const client: ReturnType<typeof runningNode> = runningNode(
    { head: 200 },
    {
      admin_nodeInfo: noMethod,
      eth_config: () => ({
        result: { current: { ...current, activationTime: client.headers[190]?.timestamp } },
      }),
    },
  )
  assert.equal((await newFeed(client)).base.number, 190)
})

test('newFeed leaves a margin if the node retains few states', async () => {
  const eth_capabilities = () => ({ result: { state: { oldestBlock: '0x12c' } } }) // 300
  assert.equal(
    (await newFeed(runningNode({ head: 330, finalized: 290 }, { eth_capabilities }))).base.number,
    304,
  )
})

test('newFeed fails with a retryable error if the chain changes while its hashes are read', async () => {
  const client = runningNode({ head: 100 })
  const { newFeed: begin } = await client.identify()
  client.headers[20] = createChainBuilder({ number: 20 }).genesis.header
  await assert.rejects(begin(), { code: 'master/client-error', message: /block 20 is not the parent/ })
})

test('identify names the remedy if the node serves no state', async () => {
  const nothing = { debug_executionWitness: noMethod, eth_getProof: noMethod }
  await assert.rejects(runningNode({ head: 5 }, nothing).identify(), {
    code: 'master/no-state',
    message: /--client ipc:PATH.*--http\.api eth,net,web3,debug/,
  })
})

test('a feed is created for a node without a config, and for a chain without a rule set', async () => {
  const arbitrum = () => ({ result: { protocols: { eth: { config: { ...CONFIG, arbitrum: {} } } } } })
  for (const [admin_nodeInfo, reason] of [
    [noMethod, /does not report its chain config/],
    [arbitrum, /Arbitrum/],
  ] as const) {
    const { startBlock } = await (await runningNode({ head: 5 }, { admin_nodeInfo }).identify()).newFeed()
    assert.match(parseChainConfig(JSON.parse(startBlock?.chainConfig ?? '')).noRules ?? '', reason)
  }
})

test('identify falls back to proofs without witnesses, if they lead to the latest state root', async () => {
  const proof = (node: string) => () => ({ result: { accountProof: [node] } })
  const byNode = (node: string): Handlers => ({ debug_executionWitness: noMethod, eth_getProof: proof(node) })
  assert.equal((await runningNode({ head: 5 }).identify()).provers()[0].source, 'witness')
  assert.equal((await runningNode({ head: 5 }, byNode(ROOT_NODE)).identify()).provers()[0].source, 'proofs')
  await assert.rejects(runningNode({ head: 5 }, byNode('0x81ff')).identify(), {
    code: 'master/no-state',
    message: /do not lead to the state root/,
  })
})

for (const failure of ['too large', 'too slow', 'rejected'])
  test(`fetch falls back to proofs if the witness is ${failure}`, async () => {
    let now = 'too large'
    const noWitness = (): RpcOutcome => {
      if (now === 'too slow') throw new Fault('master/client-timeout', 'no answer')
      return now === 'rejected' ? noMethod() : { error: { code: -32003, message: 'response too large' } }
    }
    const client = runningNode({ head: 5 }, { debug_executionWitness: noWitness })
    const chain = await opened(client)
    assert.equal(chain.provers()[0].source, 'witness')
    now = failure
    const hash = client.headers[5]?.hash ?? assert.fail()
    assert.partialDeepStrictEqual(await fetch(chain, hash), { kind: 'unavailable' })
    const fetched = await chain.provers()[1]?.fetch(hash)
    assert(fetched && 'block' in fetched)
    assert.equal(fetched.source, 'proofs')
    assert.deepEqual(fetched.witness?.state, [fromHex(ROOT_NODE)])
  })

test('newFeed on a dev node starts deeper, not below its fork point, and finalizes nothing', async () => {
  const others: Handlers = {
    admin_nodeInfo: noMethod,
    eth_config: noMethod,
    eth_call: () => ({ result: '0xff' }),
  }
  const forkedAt = (forkBlockNumber: number) => () => ({
    result: { instanceId: '0x1', forkedNetwork: { forkBlockNumber } },
  })
  const begin = async (forkBlockNumber: number): Promise<Generation> => {
    const hardhat_metadata = forkedAt(forkBlockNumber)
    const chain = await runningNode({ head: 400, finalized: 400 }, { ...others, hardhat_metadata }).identify()
    assert.equal(chain.provers()[0].source, 'trace')
    return chain.newFeed()
  }
  const { base, startBlock } = await begin(0)
  assert.deepEqual([base.number, startBlock?.finalized, startBlock?.hashesBelow.length], [144, undefined, 32])
  assert.equal(JSON.parse(startBlock?.chainConfig ?? '').osakaTime, 0)
  assert.equal((await begin(380)).base.number, 380)
})

test('accept rejects a feed of another chain or branch, or one that starts at genesis', async () => {
  const client = runningNode({ head: 200 })
  const chain = await client.identify()
  const feed = await newFeed(client)
  await chain.accept(feed)
  await chain.accept({ ...feed, base: { ...feed.base, number: 1_000 } }) // the node has not reached that block yet
  const foreign: Partial<Generation>[] = [
    { chainId: 1n },
    { genesisHash: feed.base.hash },
    { base: { ...feed.base, hash: feed.genesisHash } },
  ]
  for (const other of foreign)
    await assert.rejects(chain.accept({ ...feed, ...other }), { code: 'master/foreign-generation' })
  const { startBlock: _, ...fromGenesis } = feed
  await assert.rejects(chain.accept(fromGenesis), { message: /--genesis FILE/ })
})

test('fetch returns a block with its witness, or a gap if its state is pruned', async () => {
  const client = runningNode({ head: 300 })
  const chain = await opened(client)
  const hash = (number: number) => client.headers[number]?.hash ?? assert.fail()
  const fetched = await fetch(chain, hash(174))
  assert(fetched && 'block' in fetched)
  assert.equal(fetched.block.header.number, 174)
  assert.deepEqual(fetched.witness, {
    state: [Uint8Array.of(0x80)],
    codes: [Uint8Array.of(0)],
    headers: [client.headers[173]?.rlp],
  })
  assert.equal(await fetch(chain, hash(173)), PRUNED)
  assert.equal(await fetch(chain, `0x${'ab'.repeat(32)}` as BlockHash), undefined)
})

test('fetch by proofs treats a node error as a gap only if the state is pruned', async () => {
  const client = runningNode({ head: 300 }, { debug_executionWitness: noMethod })
  const chain = await opened(client)
  const hash = (number: number) => client.headers[number]?.hash ?? assert.fail()
  client.responses['eth_getProof'] = () => NO_STATE
  await assert.rejects(fetch(chain, hash(174)), { code: 'master/client-error' })
  assert.equal(await fetch(chain, hash(173)), PRUNED)
})

/** Overrides for a node that has all state, but proofs only at its head. */
const PROOFS_AT_HEAD: Handlers = {
  eth_capabilities: () => ({
    result: { state: { oldestBlock: '0x0' }, stateproofs: { oldestBlock: '0x64' } },
  }),
  eth_getBalance: () => ({ result: '0x0' }),
}

test('newFeed starts at the finalized block if only witnesses reach it', async () => {
  assert.equal((await newFeed(runningNode({ head: 100, finalized: 30 }, PROOFS_AT_HEAD))).base.number, 30)
})

test('newFeed waits for a node that is syncing', async () => {
  const client = runningNode({ head: 0 }, { eth_syncing: () => ({ result: { highestBlock: '0x1000' } }) })
  client.responses['debug_executionWitness'] = () => NO_STATE
  const chain = await client.identify()
  const probed = chain.profile.now()
  await assert.rejects(chain.newFeed(), {
    code: 'master/client-error',
    message: /syncing, at block 0 of 4096/,
  })
  assert.equal(chain.profile.now(), probed, 'a syncing node is not probed again')
  client.responses['eth_syncing'] = () => ({ result: false })
  assert.equal((await chain.newFeed()).base.number, 0)
})

test('a feed that was created before the node synced is recognised', async () => {
  const client = runningNode({ head: 5 })
  const chain = await opened(client)
  const hash = client.headers[1]?.hash ?? assert.fail()
  assert.equal(await chain.wasCreatedTooEarly(), false)
  client.responses['eth_getBlockByNumber'] = () => ({ result: { number: '0x16e3600', hash } })
  assert.equal(await chain.wasCreatedTooEarly(), true)
})

test('fetch names the remedy for an oversized witness without proofs, and then reports a gap', async () => {
  const client = runningNode({ head: 100 }, PROOFS_AT_HEAD)
  const chain = await opened(client)
  const hash = client.headers[99]?.hash ?? assert.fail()
  client.responses['debug_executionWitness'] = () => ({
    error: { code: -32003, message: 'response too large' },
  })
  await assert.rejects(fetch(chain, hash), {
    message: /block 99 \(response too large\).*no proofs.*eth_getProof/,
  })
  await client.clock.advance(15_000)
  assert.equal(await fetch(chain, hash), PRUNED)
})

test('fetch reports no gap if the node has stopped serving witnesses altogether', async () => {
  const client = runningNode({ head: 100 }, PROOFS_AT_HEAD)
  const chain = await opened(client)
  const hash = client.headers[99]?.hash ?? assert.fail()
  client.responses['debug_executionWitness'] = noMethod
  await assert.rejects(fetch(chain, hash), { code: 'master/client-error' })
  await client.clock.advance(15_000)
  await assert.rejects(client.settled(fetch(chain, hash)), { code: 'master/client-error' })
  await assert.rejects(fetch(chain, hash), { code: 'master/no-state' })
})

const noResponse = (): RpcOutcome => {
  throw new Fault('master/client-timeout', 'no response')
}
const TIMEOUTS = [
  noResponse,
  (): RpcOutcome => ({ error: { code: -32002, message: 'request timed out' } }),
  (): RpcOutcome => ({ error: { code: -32016, message: 'canceled' } }),
]

/** Opens the chain of a node whose witnesses of blocks 98 and 99 fail with `witness.fail`. */
async function withFailingWitness(fail: () => RpcOutcome, other = PROOFS_AT_HEAD) {
  const client = runningNode({ head: 100 }, other)
  const chain = await opened(client)
  const [first, second] = client.headers.slice(98) as [Header, Header]
  const witness = { fail }
  const respond = client.responses['debug_executionWitness'] ?? assert.fail()
  client.responses['debug_executionWitness'] = (params) =>
    params[0] === first.hash || params[0] === second.hash ? witness.fail() : respond(params)

  /** Fetches a block that is in a gap, and returns whether the feed may skip it. */
  const maySkip = async (header: Header): Promise<boolean> => {
    const failure = await fetch(chain, header.hash)
    assert(failure && 'kind' in failure && failure.kind === 'pruned')
    return !(await chain.retention?.mayHaveState(header, [failure]))
  }
  await assert.rejects(fetch(chain, first.hash), { code: 'master/client-error' })
  await client.clock.advance(15_000)
  return { client, chain, first, second, witness, maySkip }
}

test('a witness that times out is no evidence that the state is gone, until the node says so', async () => {
  for (const timeout of TIMEOUTS) {
    const { client, first, second, maySkip } = await withFailingWitness(timeout)
    assert.deepEqual([await maySkip(first), await maySkip(second)], [false, false])

    client.responses['eth_capabilities'] = () => ({ result: { state: { oldestBlock: '0x62' } } })
    assert.equal(await maySkip(first), true)
  }
})

test('timeouts do not shorten the time for which a refusal must last', async () => {
  const { client, chain, first, second, witness, maySkip } = await withFailingWitness(noResponse)
  await maySkip(first)

  witness.fail = () => NO_STATE
  for (const { hash } of [first, second])
    await assert.rejects(fetch(chain, hash), { code: 'master/client-error' })
  await client.clock.advance(15_000)
  assert.equal(await maySkip(first), true)
})

test('a probe that times out is no evidence that the state is gone', async () => {
  for (const method of ['eth_getProof', 'eth_getBalance']) {
    const { client, first, maySkip } = await withFailingWitness(() => NO_STATE)
    client.responses[method] = noResponse
    assert.equal(await maySkip(first), false, method)
  }
})

const httpError = (status: number) => (): RpcOutcome => {
  throw new Fault('master/client-lost', `HTTP status ${status}`, { status })
}
const rateLimited = (): RpcOutcome => ({ error: { code: -32005, message: 'Too many requests' } })

test('a rate limit or a broken backend at any single call changes neither the profile nor the feed', async () => {
  const start = async (failAt: number, fail: () => RpcOutcome) => {
    const node = runningNode({ head: 6, finalized: 4 })
    let calls = 0
    for (const [method, respond] of Object.entries(node.responses))
      node.responses[method] = (params) => (++calls === failAt ? fail() : respond(params))
    const chain = await node.identify()
    const { base, startBlock, networkId } = await node.settled(chain.newFeed())
    return { calls, outcome: [chain.profile.now(), base, startBlock, networkId] }
  }
  const { calls, outcome } = await start(0, rateLimited)
  for (let at = 1; at <= calls; at++)
    for (const fail of [rateLimited, httpError(502)])
      assert.deepEqual((await start(at, fail)).outcome, outcome, `call ${at}`)
})

test('a master starts behind a proxy that blocks its optional methods with an HTTP status', async () => {
  for (const status of [403, 503]) {
    const blocked = ['eth_config', 'eth_call', 'net_version', 'debug_executionWitness']
    const node = runningNode({ head: 5 }, Object.fromEntries(blocked.map((one) => [one, httpError(status)])))
    assert.equal((await opened(node)).provers()[0].source, 'proofs')
    node.responses['eth_chainId'] = httpError(status)
    await assert.rejects(node.identify(), { code: 'master/client-lost' })
  }
})

test('fetch reports no gap and keeps the profile, however long the node limits the rate', async () => {
  const client = runningNode({ head: 100 }, PROOFS_AT_HEAD)
  const chain = await opened(client)
  const hash = client.headers[99]?.hash ?? assert.fail()
  const profile = chain.profile.now()
  const witness = client.responses['debug_executionWitness'] ?? assert.fail()
  client.responses['debug_executionWitness'] = (params) =>
    params[0] === hash ? rateLimited() : witness(params)
  const isBusy = (work: Promise<unknown>) =>
    Promise.all([assert.rejects(work, { code: 'master/client-busy' }), client.clock.advance(16_000)])
  await isBusy(fetch(chain, hash))
  await isBusy(fetch(chain, hash))
  client.responses['eth_getProof'] = rateLimited
  await isBusy(chain.profile.refresh())
  assert.equal(chain.profile.now(), profile)
})

test('fetch changes between witnesses and proofs when the node does', async () => {
  const client = runningNode({ head: 100 })
  const chain = await opened(client)
  const hash = client.headers[99]?.hash ?? assert.fail()
  const sources = []
  for (const witness of [noMethod, client.responses['debug_executionWitness'] ?? assert.fail()]) {
    client.responses['debug_executionWitness'] = witness
    await chain.profile.refresh()
    const fetched = await fetch(chain, hash)
    sources.push([chain.provers()[0].source, fetched && 'block' in fetched && fetched.source])
  }
  assert.deepEqual(sources, [
    ['proofs', 'proofs'],
    ['witness', undefined],
  ])
})

test('fetch reports a gap once an archive node without old tries keeps rejecting a witness', async () => {
  const eth_capabilities = () => ({
    result: { state: { oldestBlock: '0x0' }, stateproofs: { oldestBlock: '0xad' } }, // 173
  })
  const client = runningNode(
    { head: 300, finalized: 100 },
    { eth_capabilities, eth_getBalance: () => ({ result: '0x0' }) },
  )
  const chain = await opened(client)
  const hash = client.headers[173]?.hash ?? assert.fail()
  await assert.rejects(fetch(chain, hash), { code: 'master/client-error' })
  await client.clock.advance(15_000)
  assert.equal(await fetch(chain, hash), PRUNED)
  assert.equal((await newFeed(client)).base.number, 236)
})

test('the rules pick up a fork that an upgraded node schedules, even an unsupported one', async () => {
  let config: object = CONFIG
  const client = runningNode(
    { head: 10 },
    { admin_nodeInfo: () => ({ result: { protocols: { eth: { config } } } }) },
  )
  const chain = await opened(client)
  const reportedConfig = async (): Promise<unknown> => JSON.parse((await chain.rules().refresh()).text)
  assert.deepEqual(await reportedConfig(), CONFIG)
  const upgraded = { ...CONFIG, cancunTime: 1_900_000_000 }
  config = upgraded
  assert.deepEqual(await reportedConfig(), upgraded)
  config = { ...upgraded, unknownForkTime: 2_000_000_000 }
  assert.deepEqual(await reportedConfig(), { ...config, trustedForks: ['unknownForkTime 2000000000'] })
  assert.deepEqual(chain.rules().now().config.unknownForks, [{ key: 'unknownForkTime', at: 2_000_000_000 }])
  assert.deepEqual(JSON.parse((await chain.newFeed()).startBlock?.chainConfig ?? ''), CONFIG)
  config = { ...upgraded, unknownForkBlock: 9 }
  assert.match((await chain.newFeed()).startBlock?.chainConfig ?? '', /"unknownForkBlock":9/)
})

test("the executor opens at the end of the cluster's chain, and reopens where other masters have advanced it", async () => {
  const client = runningNode({ head: 200 })
  const chain = await client.identify()
  const generation = await newFeed(client)
  const starts: ExecutorStart[] = []
  const executor = {
    async request(_kind: string, start: ExecutorStart) {
      starts.push(start)
      return start.chain.at(-1)
    },
  } as unknown as ExecutorClient
  const canonical: BlockRef[] = [generation.base]
  const feed = {
    canonical: () => canonical,
    base: () => generation,
    rulesRecords: () => ({ own: undefined, others: [] }),
    generation: () => ({ body: generation }),
  } as unknown as ReadBack
  assert.deepEqual(await chain.open(feed, executor), generation.base)
  assert.deepEqual(starts[0]?.chain, [generation.base])
  canonical.push(...client.headers.slice(137, 190).map(refOf))
  assert.equal((await chain.open(feed, executor, 180)).number, 180)
})

test('requireMethods rejects a node that is up without a basic method, and waits for one that is starting', async () => {
  const check = (other: Handlers) => {
    const { client, clock, settled } = runningNode(
      { head: 3 },
      { eth_blockNumber: () => ({ result: '0x3' }), eth_getBalance: () => ({ result: '0x0' }), ...other },
    )
    return settled(requireMethods(client, clock))
  }
  const refusals = [{ result: null }, { error: { code: -32603, message: 'Internal error' } }]
  for (const method of ['eth_chainId', 'eth_getBlockByNumber'])
    for (const outcome of refusals) {
      const refuse = (): RpcOutcome => outcome
      const missing = { code: 'master/missing-method', message: new RegExp(`pass ${method}$`) }
      await assert.rejects(check({ [method]: refuse }), missing)
      await assert.rejects(check({ [method]: refuse, eth_blockNumber: refuse }), missing)
      await check({ [method]: refuse, eth_syncing: () => ({ result: { highestBlock: '0x100' } }) })
      const rest = { eth_getBlockByNumber: refuse, eth_getBalance: refuse }
      await check({ [method]: refuse, ...rest, eth_blockNumber: refuse })
      await check({ [method]: refuse, ...rest, eth_blockNumber: () => ({ result: '0x0' }) })
    }
})
