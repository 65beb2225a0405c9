/**
 * Promise P10 from end to end. A release that lacks a fork is attached to a real geth, syncs its state, and follows
 * it through that fork and through reorgs across it. This release then replaces it, one process at a time. Blocks,
 * differential requests and subscriptions continue throughout. Every response must equal an archive node's, no request
 * may fail, and no replica may copy any state a second time. The earlier release is a copy of the sources without the fork.
 */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import test, { type TestContext } from 'node:test'
import { createAttachedRunner } from '#test/differential/attached/run.ts'
import { accountsAtHead, waitUntilInSync } from '#test/differential/chain.ts'
import { readFacts } from '#test/differential/facts.ts'
import { runDifferential } from '#test/differential/run.ts'
import { makeReleaseBefore } from '#test/e2e/cluster/later-release.ts'
import { type AttachedRig, startAttachedRig } from '#test/e2e/geth/attached/rig.ts'
import { compareChains, compareStates } from '#test/e2e/geth/compare.ts'
import { toHex, type DevnetFork } from '#test/e2e/geth/devnet.ts'
import type { Json } from '#test/e2e/geth/node.ts'
import { Wallet } from '#test/e2e/geth/wallet.ts'
import { type Cluster, startCluster } from '#test/support/cluster.ts'
import type { DroverProcess } from '#test/support/drover-process.ts'
import { needs } from '#test/support/prerequisites.ts'
import { FULL_SIZE_ONLY, sized } from '#test/support/size.ts'
import { type Subscriber, subscribe } from '#test/support/subscriber.ts'
import { untilLinked } from '#test/support/wait-for-links.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { ROOT } from '#tools/release/bundle.ts'
import { repeatDuring, routed, routedCall, untilCallsRun } from './route-probe.ts'

const WAIT_MS = 120_000
const FORK_TIME = Math.floor(Date.now() / 1_000)
/** Requests without rules: valid ones while the chain moves, and ones of every kind while it stands still. */
const REQUESTS = sized({ moving: 200, still: 150 }, { moving: 10_000, still: 2_000 })
const REQUESTS_PER_REORG = sized(200, 1_000)
const FINALITY_LAG = 24
const ACCOUNTS = sized(100, 2_000)

for (const fork of ['osaka', 'amsterdam'] as const)
  test(`a release without ${fork} follows geth through it, and one with it takes the calls back`, {
    ...needs('geth'),
    ...(fork === 'osaka' && FULL_SIZE_ONLY),
    timeout: scaled(sized(400_000, 1_800_000)),
  }, async (t) => {
    await using stack = new AsyncDisposableStack()
    Wallet.gasScale = fork === 'amsterdam' ? 5n : 1n
    const rig = await startAttachedRig({
      accounts: ACCOUNTS,
      slots: 3 * ACCOUNTS,
      seed: fork,
      history: FINALITY_LAG + 1,
      finalityLag: FINALITY_LAG,
      payments: sized(1, 4),
      genesis: { fork, config: { [`${fork}Time`]: FORK_TIME } },
      client: { kind: 'ordinary', args: ['--http.api', 'eth,net,web3,debug,trace,txpool'] },
    })
    stack.defer(rig.stop)
    const cluster = await startEarlierRelease(rig, fork)
    stack.defer(cluster.stop)
    try {
      await crossFork(t, rig, cluster)
    } catch (error) {
      for (const { args, log } of processesOf(cluster))
        console.log(`--- ${args.slice(0, 3).join(' ')}\n${log.slice(-3_000)}`)
      throw error
    }
  })

/** r1 syncs the state from geth. r2 copies it from r1 and checks every root, and m1 proves blocks on a copy too. */
async function startEarlierRelease(rig: AttachedRig, fork: DevnetFork): Promise<Cluster> {
  const { dir } = rig.network.net
  const fromFirst = ['--state-from', `unix:${join(dir, 'r1.sock')}`]
  return startCluster({
    dir,
    client: `ipc:${rig.socket}`,
    genesisFile: rig.genesisFile,
    release: await makeReleaseBefore(fork, join(dir, 'release')),
    gatewayOptions: ['--forward-methods', 'txpool_*'],
    masters: 2, // calls without rules need a master at all times
    masterOptions: (id) => (id === 'm1' ? fromFirst : []),
    replicaOptions: (i) => [
      '--sync-duty-cycle',
      '100',
      ...(i === 0 ? ['--state=sync'] : [...fromFirst, '--trie']),
    ],
  })
}

async function crossFork(t: TestContext, rig: AttachedRig, cluster: Cluster): Promise<void> {
  const { network } = rig
  const { url } = cluster.gateway
  const replicas = cluster.replicas.map(({ process }) => process)
  const urls = { geth: rig.client.node.http, replica: url, gateway: url }
  const tip = () => network.chain.length
  const sinceFork = () => network.chain.filter(({ timestamp }) => timestamp >= FORK_TIME).length
  const untilBlock = (number: number) =>
    waitFor(`block ${number}`, WAIT_MS, () => tip() >= number || undefined)
  const standStill = async (): Promise<void> => {
    await network.quiet()
    await rig.waitForSync()
    await waitUntilInSync(urls, {})
  }

  /** Pauses the chain until the new branch is served. Otherwise the cluster's reorg could end at a later block. */
  const reorg = async (depth: number): Promise<void> => {
    await network.quiet()
    await network.reorg(depth)
    await waitFor('the new branch', WAIT_MS, async () => {
      const { hash } = await routed(url, 'eth_blockNumber', [])
      return hash === network.chain.at(-1)?.hash || undefined
    })
    network.begin()
  }

  await untilCallsRun(url, { by: 'replica', number: tip() })
  const firstSubscribed = tip() + 1
  let subscriber = await subscribe(url, 'cursors')
  t.after(() => subscriber.close())
  network.begin()
  for (const replica of replicas) await replica.waitForLog(/state sync complete/)
  await replicas[1]?.waitForLog(/state trie complete/)
  await cluster.master.waitForLog(/state sync complete/)
  const copied = await countCopiedKeys(cluster)
  assert.ok(
    copied.every((keys) => keys > 4 * ACCOUNTS),
    `copied keys: ${copied}`,
  )

  const runner = await createAttachedRunner({ rig, url }, console.log)
  let seed = 0
  const compare = async (requests: number, atOnce = 4): Promise<number> => {
    const { different, moved, forwarded } = await runner.run({ requests, atOnce, seed: seed++ })
    assert.equal(different, 0)
    // A request about the head cannot be judged while the archive is ahead, so another one replaces it.
    const more = moved > 0 ? await compare(moved, atOnce) : 0
    return [...forwarded.values()].reduce((sum, count) => sum + count, more)
  }
  /** While a process is replaced, no request may fail, but the node may serve any of them. */
  let isUpgrading = false
  let holder = 0
  /** The node serves exactly the calls at blocks without rules, and no read. */
  const checkRoutes = async (): Promise<void> => {
    const { by, hash, number } = await routedCall(url)
    const hasForked = (network.blocks.get(hash)?.timestamp ?? 0) >= FORK_TIME
    if (!isUpgrading) assert.equal(by, hasForked ? 'node' : 'replica', `a call at block ${number}`)
    for (const [method, ...params] of [
      ['eth_getBalance', rig.world.holder(holder++ % ACCOUNTS), 'latest'],
      ['eth_getBlockByNumber', 'latest', true],
      ['eth_getBlockReceipts', 'latest'],
      ['eth_getLogs', { fromBlock: 'latest' }],
    ] as const) {
      const read = await routed(url, method, params)
      if (!isUpgrading) assert.equal(read.by, 'replica', `${method} at block ${read.number}`)
    }
  }
  const underTraffic = (work: () => Promise<unknown>) =>
    repeatDuring(checkRoutes, () => repeatDuring(() => compare(4, 1), work))
  const enterFork = async (): Promise<void> => {
    network.net.earliestTime = FORK_TIME
    await waitFor('the fork', WAIT_MS, () => sinceFork() >= 2 || undefined)
    await network.quiet() // the fork must not become final
    await untilCallsRun(url, { by: 'node', condition: 'fork/no-rules', number: tip() })
  }

  await underTraffic(async () => {
    await untilBlock(tip() + sized(1, 20))
    await enterFork()
    // One reorg undoes the fork, and another replaces its first block.
    network.net.earliestTime = 0
    await reorg(sinceFork() + 1)
    await untilCallsRun(url, { by: 'replica', condition: null, number: tip() })
    await enterFork()
    await reorg(sinceFork() + 1)
    await untilCallsRun(url, { by: 'node', number: tip() })
  })

  let forwarded = 0
  await repeatDuring(checkRoutes, async () => {
    for (let done = 0; done < REQUESTS.moving; done += REQUESTS_PER_REORG)
      forwarded += (await Promise.all([compare(REQUESTS_PER_REORG), reorg(1 + (seed % 4))]))[0]
  })
  t.diagnostic(
    `without rules, the node served ${forwarded} of ${REQUESTS.moving} requests over ${sinceFork()} blocks`,
  )
  await standStill()
  await compareAllMethods(rig, url, REQUESTS.still)
  assert.deepEqual(await countCopiedKeys(cluster), copied)

  network.begin()
  isUpgrading = true
  await underTraffic(async () => {
    for (const process of [...replicas, ...cluster.masters, ...sized([], [cluster.feed])]) {
      await upgrade(process)
      await untilLinked(url, WAIT_MS)
      // The feed has blocks without rules until a master knows the fork.
      if (replicas.includes(process))
        await untilCallsRun(url, { by: 'node', condition: 'fork/no-rules', number: tip() })
    }
    await untilCallsRun(url, { by: 'replica', condition: null, number: tip() })
  })
  await upgrade(cluster.gateway.process)
  await untilLinked(url, WAIT_MS)
  subscriber = await subscribe(url, subscriber)
  await untilCallsRun(url, { by: 'replica', condition: null, number: tip() })
  await repeatDuring(
    async () => assert.equal((await routedCall(url)).by, 'replica'),
    () => compare(sized(100, 1_000)),
  )

  await standStill()
  await compareNotifications(rig, subscriber, firstSubscribed)
  for (const replica of cluster.replicas) {
    await waitUntilInSync({ ...urls, replica: replica.url }, {})
    await compareStates(network.builder, replica.url, tip(), tip())
  }
  await compareChains(network.builder, url, firstSubscribed, tip())
  assert.deepEqual(await countCopiedKeys(cluster), [0, 0])
  for (const { log } of [...replicas, cluster.master])
    assert.equal(log.match(/state sync complete/g)?.length, 1)
  for (const { log } of processesOf(cluster)) assert.doesNotMatch(log, /fork\/stopped|trie\/mismatch/)
}

function processesOf({ masters, replicas, gateway, feed }: Cluster): DroverProcess[] {
  return [...masters, ...replicas.map(({ process }) => process), gateway.process, feed]
}

async function upgrade(process: DroverProcess): Promise<void> {
  await process.stop()
  await process.from(ROOT).start()
}

/** Compares valid and invalid requests for all methods with the node's own responses. */
async function compareAllMethods(
  { network, client, twin }: AttachedRig,
  url: string,
  requests: number,
): Promise<void> {
  const addresses = await accountsAtHead(network.builder)
  const facts = await readFacts(twin, network.chain.length, { addresses, sides: [] })
  const { different } = await runDifferential(
    {
      requests,
      seed: 1,
      urls: { geth: client.node.http, replica: url, gateway: url },
      facts: { ...facts, forwards: 'default' },
      attached: { archive: twin },
    },
    console.log,
  )
  assert.equal(different, 0)
}

/** Returns how many keys each replica has synced, and how many it has fetched on demand, since it started. */
async function countCopiedKeys({ replicas }: Cluster): Promise<number[]> {
  const counters = /(?<=^drover_replica_state_(sync_leaves|keys_fetched)_total )\d+/gm
  const texts = await Promise.all(replicas.map(async ({ url }) => (await fetch(`${url}/metrics`)).text()))
  return texts.map((text) => (text.match(counters) ?? []).reduce((sum, count) => sum + Number(count), 0))
}

/** Checks that the subscriber got each head and its receipts once, and is left with exactly the chain's logs. */
async function compareNotifications(
  { network, client }: AttachedRig,
  { events }: Subscriber,
  from: number,
): Promise<void> {
  const { builder } = network
  const chain = network.chain.slice(from - 1)
  const heads = events.newHeads as Json[]
  const logs = events.logs as Json[]
  const receipts = events.transactionReceipts as Json[][]
  const allLogs = await builder.rpc('eth_getLogs', { fromBlock: toHex(from) })
  const lastHash = chain.at(-1)?.hash
  await waitFor('the last notifications', WAIT_MS, () => {
    assert.deepEqual([heads.at(-1)?.['hash'], receipts.at(-1)?.[0]?.['blockHash']], [lastHash, lastHash])
    const remaining = new Map<string, Json>()
    for (const log of logs) {
      const key = `${log['blockHash']} ${log['logIndex']}`
      assert.equal(remaining.has(key), log['removed'], key)
      if (!remaining.delete(key)) remaining.set(key, log)
    }
    assert.deepEqual([...remaining.values()], allLogs)
    return true
  })
  assert.equal(new Set(heads.map(({ hash }) => hash)).size, heads.length)
  for (const { hash } of chain) {
    if (!client.headAtMs.has(hash)) continue // like geth, a reorg announces only the block at which it ends
    // The fields of later forks are null, as far as the sender knows them.
    const head = Object.entries(heads.find((one) => one['hash'] === hash) ?? {}).filter(
      ([, value]) => value !== null,
    )
    assert.deepEqual(Object.fromEntries(head), await builder.rpc('eth_getHeaderByHash', hash))
    assert.deepEqual(
      receipts.filter(([first]) => first?.['blockHash'] === hash),
      [await builder.rpc('eth_getBlockReceipts', hash)],
    )
  }
}
