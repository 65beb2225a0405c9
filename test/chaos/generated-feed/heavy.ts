/**
 * Ten callers send the most expensive requests to the replicas without pause while blocks
 * arrive: long fee histories, wide log ranges, proofs of 1,024 slots and calls of 50 Mgas. Every response
 * must be correct, no replica may be evicted as dead, and no light read may fail.
 */
import '#test/support/wasm.ts'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { constants, getPriority, setPriority, tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { devGenesis } from '#cli/dev/genesis.ts'
import { readGenesis } from '#service/runtime/genesis-file.ts'
import { toHex } from '#base/lib/bytes.ts'
import { createZstd } from '#base/io/node/compress/zstd.ts'
import { openLmdb } from '#store/lmdb/key-value.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import { openStore } from '#store/open-store.ts'
import { M1 } from '#test/bench/m1/blocks.ts'
import { type GeneratedFeed, generateFeed } from '#test/bench/m1/generated-feed.ts'
import { type LoadSpec, type LoadReport, startLoad } from '#test/bench/load.ts'
import { rootAfter } from '#test/bench/m1/root-after.ts'
import { addressOf, slotKey } from '#test/bench/m1/world.ts'
import { type Cluster, startCluster, UNCACHED } from '#test/support/cluster.ts'
import { post, type JsonRpcResponse } from '#test/support/json-rpc.ts'
import { waitFor } from '#test/support/wait.ts'
import type { Context, Violations } from '#test/chaos/chaos.ts'
import { HeadWatch } from '#test/chaos/head-watch.ts'
import { failuresOf, processesOf } from '#test/chaos/processes.ts'
import { sized } from '#test/support/size.ts'

const WORLD_SLOTS = 50_000
const READY_MS = 300_000
/**
 * Blocks with mainnet-sized bodies, receipts and logs. They change little state, because each replica and
 * this process maintain the state trie.
 */
const PROFILE = { ...M1, accounts: 60, slots: 90 }
/** The block time of mainnet. */
const BLOCK_MS = 12_000
const LIGHT_EVERY_MS = 10
const LOAD_CPU = 1
const WARM_UP_SECONDS = 5
const SLOTS = 1_024
/** The state history in blocks. It is long enough to keep the queried block's state available. */
const STATE_HISTORY = 512
/** Delay before a caller retries. Each retry counts as a rejection. */
const RETRY_MS = 20
const CALLERS = 10

export async function sendHeavyRequests({ ends, log }: Context): Promise<Violations> {
  const seconds = sized(15, 60)
  const blocks = sized(96, 1_024)
  const { cluster, grow } = ends.adopt(await openRig({ blocks, replicas: 4 }, log), (rig) => rig.close())
  // Light reads run in a separate process: this one compares long responses, which would inflate their
  // latency.
  const load = ends.adopt(startLoad({ core: LOAD_CPU }), (one) => one.close())
  const kinds = heavyRequestsAt(blocks)
  const expected = await fetchExpected(cluster, kinds)
  const { url } = cluster.gateway
  const watch = ends.adopt(new HeadWatch('gateway', url, 250), (one) => one.stop())
  await load.run(lightReads(url, WARM_UP_SECONDS))
  const evictionsBefore = await evictionsOf(url)
  const counts = noCounts()
  // Comparing long responses is the callers' work, and real callers run on their own machines.
  ends.adopt(getPriority(), (priority) => setPriority(priority))
  setPriority(constants.priority.PRIORITY_LOW)
  const endMs = performance.now() + 1_000 * seconds
  const [light] = await Promise.all([
    load.run(lightReads(url, seconds)),
    ...Array.from({ length: CALLERS }, (_, i) =>
      requestLoop(url, { kinds, expected, first: i, endMs }, counts),
    ),
    grow(endMs, BLOCK_MS),
  ])
  log(`${counts.answered} heavy requests served; eth_getBalance p99 ${light.p99Ms.toFixed(1)} ms`)
  return [
    ...processesOf(cluster).flatMap(failuresOf),
    ...watch.violations,
    ...violationsIn(counts, light, (await evictionsOf(url)) - evictionsBefore),
  ]
}

interface HeavyRequest {
  readonly method: string
  readonly params: readonly unknown[]
}

/** Returns the heavy requests, all pinned to one block so that the correct responses do not change. */
function heavyRequestsAt(block: number): readonly HeavyRequest[] {
  const at = `0x${block.toString(16)}`
  const event = toHex(slotKey(0, 20))
  const slots = Array.from({ length: SLOTS }, (_, i) => toHex(slotKey(0, i)))
  // Counts down from 1,920,000, 26 gas a step: 49.9 Mgas.
  const counting = { data: '0x63001d4c005b6001900380600557602a5f5260205ff3' }
  return [
    { method: 'eth_feeHistory', params: ['0x400', at, [10, 50, 90]] },
    { method: 'eth_getLogs', params: [{ fromBlock: '0x1', toBlock: at, topics: [event] }] },
    { method: 'eth_getProof', params: [toHex(addressOf(0)), slots, at] },
    { method: 'eth_call', params: [counting, at] },
  ]
}

interface Counts {
  answered: number
  refused: number
  /** The messages of rejected requests, by method. */
  readonly rejections: Set<string>
  readonly wrong: string[]
}

const noCounts = (): Counts => ({ answered: 0, refused: 0, rejections: new Set<string>(), wrong: [] })

/** Fetches the expected responses before the load starts. All replicas must agree on them. */
async function fetchExpected(
  { replicas }: Cluster,
  kinds: readonly HeavyRequest[],
): Promise<readonly string[]> {
  const responses: string[] = []
  for (const { method, params } of kinds) {
    const texts = new Set<string>()
    for (const { url } of replicas) texts.add(await textOf(url, { method, params }))
    const [text] = texts
    if (text === undefined || texts.size > 1 || text.includes('"error"'))
      throw new Error(
        `${method}: replicas returned ${[...texts].map((one) => one.slice(0, 300)).join(' or ')}`,
      )
    responses.push(text)
  }
  return responses
}

async function textOf(url: string, { method, params }: HeavyRequest): Promise<string> {
  return (await post(url, { jsonrpc: '2.0', id: 1, method, params })).text()
}

async function requestLoop(
  url: string,
  requests: {
    readonly kinds: readonly HeavyRequest[]
    readonly expected: readonly string[]
    readonly first: number
    readonly endMs: number
  },
  counts: Counts,
): Promise<void> {
  const { kinds, expected, first, endMs } = requests
  for (let turn = first; performance.now() < endMs; turn++) {
    const which = turn % kinds.length
    const kind = kinds[which] as HeavyRequest
    const text = await textOf(url, kind)
    if (text === expected[which]) counts.answered++
    else if (isRejection(text)) {
      counts.refused++
      counts.rejections.add(`${kind.method}: ${text}`)
      await sleep(RETRY_MS)
    } else counts.wrong.push(`${kind.method}: ${text.slice(0, 300)}`)
  }
}

function isRejection(text: string): boolean {
  const { error } = JSON.parse(text) as JsonRpcResponse
  return error !== undefined && [-32002, -32005].includes(error.code)
}

function lightReads(url: string, seconds: number): LoadSpec {
  const params = [toHex(addressOf(1)), 'latest']
  const bodies = [JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'eth_getBalance', params })]
  const { hostname, port } = new URL(url)
  return {
    host: hostname,
    port: Number(port),
    connections: 1,
    bodies,
    pauseMs: LIGHT_EVERY_MS,
    until: { seconds },
  }
}

async function evictionsOf(url: string): Promise<number> {
  const text = await (await fetch(`${url}/metrics`)).text()
  return Number(/^drover_gateway_link_evictions_total (\d+)$/m.exec(text)?.[1] ?? 0)
}

function violationsIn(
  { answered, refused, rejections, wrong }: Counts,
  light: LoadReport,
  evictions: number,
): string[] {
  const violations = [...wrong]
  if (answered === 0) violations.push('no heavy request succeeded')
  if (refused > 0) violations.push(`${refused} heavy requests were rejected: ${[...rejections].join(', ')}`)
  if (light.failures > 0)
    violations.push(`${light.failures} light reads failed, the first: ${light.firstFailure}`)
  if (evictions > 0) violations.push(`a replica was evicted as dead ${evictions} times`)
  return violations
}

interface Rig {
  readonly cluster: Cluster
  /** Keeps publishing blocks until `endMs`. */
  grow(endMs: number, blockMs: number): Promise<void>
  close(): Promise<void>
}

/** Starts a feed of M1 blocks with valid state roots, and replicas that have caught up with it. */
async function openRig(
  { blocks, replicas }: { readonly blocks: number; readonly replicas: number },
  progress: (line: string) => void,
): Promise<Rig> {
  const dir = mkdtempSync(join(tmpdir(), 'drover-heavy-'))
  const genesisFile = join(dir, 'genesis.json')
  writeFileSync(genesisFile, JSON.stringify(devGenesis(1_700_000_000)))
  const kv = openLmdb({ path: join(dir, 'roots'), mode: 'writer', durable: false })
  const feed = feedOver(kv, readGenesis(genesisFile))
  const close = async (): Promise<void> => {
    await kv.close()
    rmSync(dir, { recursive: true, force: true })
  }
  try {
    const cluster = await startCluster({
      ...UNCACHED,
      client: 'ws://127.0.0.1:9',
      genesisFile,
      isFromGenesis: true,
      masters: 0,
      replicas,
      horizon: STATE_HISTORY,
      // The result must not depend on a slow machine, so calls may run as long as a gateway waits for them.
      replicaOptions: ['--trie', '--rpc-evm-timeout', '30s'],
      onFeed: (log) => log.append([feed.generation]),
    })
    const log = await cluster.openFeed()
    for (let i = 0; i < blocks; i++) await log.append(feed.next())
    await log.close()
    progress(`published ${blocks} blocks to the feed`)
    for (const { url } of [...cluster.replicas, cluster.gateway])
      await waitFor(
        `${url} to serve the last block`,
        READY_MS,
        async () =>
          (await textOf(url, { method: 'eth_blockNumber', params: [] })).includes(
            `"0x${blocks.toString(16)}"`,
          ) || undefined,
      )
    progress('all replicas have caught up')
    return {
      cluster,
      grow: (endMs, blockMs) => growUntil(cluster, feed, { endMs, blockMs }),
      async close() {
        await cluster.stop()
        await close()
      },
    }
  } catch (error) {
    await close()
    throw error
  }
}

function feedOver(kv: ReturnType<typeof openLmdb>, genesis: ReturnType<typeof readGenesis>): GeneratedFeed {
  const compress = createZstd()
  const store = openStore(kv, { compress, trie: true })
  const { config, header } = genesis
  store.initialise(
    { cluster: 'bench', chainId: config.chainId, genesisHash: header.hash, generation: 1, feed: 'roots' },
    genesis,
  )
  return generateFeed(genesis, PROFILE, {
    rootOf: rootAfter(kv, compress),
    onFrame: (frame) => void store.commit((writer) => writer.apply(frame)),
    slots: WORLD_SLOTS,
  })
}

async function growUntil(
  cluster: Cluster,
  feed: GeneratedFeed,
  { endMs, blockMs }: { readonly endMs: number; readonly blockMs: number },
): Promise<void> {
  const log: RecordLog = await cluster.openFeed()
  while (performance.now() < endMs) {
    await log.append(feed.next())
    await sleep(Math.min(blockMs, Math.max(0, endMs - performance.now())))
  }
  await log.close()
}
