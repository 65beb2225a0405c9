/**
 * Benchmark: the memory that a gateway and a replica need to stream one large `eth_getLogs` response to a
 * slow caller. Both are real processes, and the response passes from the replica through the gateway. It must
 * match, byte for byte, the same logs requested block by block.
 *
 * Flags: --mb (response size), --log-kb (data per log), --mb-per-second (the caller's read rate).
 */
import '#test/support/wasm.ts'
import { createHash } from 'node:crypto'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { type IncomingMessage, request } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { devGenesis } from '#dev/genesis.ts'
import { readGenesis } from '#runtime/genesis-file.ts'
import { type Cluster, startCluster, UNCACHED } from '#test/support/cluster.ts'
import { waitFor } from '#test/support/wait.ts'
import { integerFlag } from '#tools/flags.ts'
import type { Bench, BenchRow } from './bench.ts'
import { generateFeed } from './m1/generated-feed.ts'

const MB = 1_000_000
const LOGS_PER_BLOCK = 4
const WARM_UP_BLOCKS = 4
const READY_MS = 120_000
const SAMPLE_MS = 10
/** Time for a replica that has just started to finish indexing logs. */
const SETTLE_MS = 10_000

export const bench: Bench = {
  name: 'long-answer',
  summary: 'memory of a gateway and a replica while they stream one large response to a slow caller',
  flags: ['mb', 'log-kb', 'mb-per-second'],
  async run({ flags, quick, log }) {
    const logBytes = integerFlag(flags, 'log-kb', 256) * 1_000
    const responseBytes = integerFlag(flags, 'mb', quick ? 50 : 200) * MB
    const bytesPerMs = (integerFlag(flags, 'mb-per-second', 40) * MB) / 1_000
    const blocks = Math.ceil(responseBytes / (2 * logBytes * LOGS_PER_BLOCK))
    log(`${blocks} blocks with ${LOGS_PER_BLOCK} logs of ${logBytes / 1_000} KB`)
    const dir = mkdtempSync(join(tmpdir(), 'drover-long-answer-'))
    let cluster: Cluster | undefined
    try {
      cluster = await startWithLogs(join(dir, 'genesis.json'), blocks, logBytes)
      return { rows: await measure(cluster, { blocks, bytesPerMs }) }
    } finally {
      await cluster?.stop()
      rmSync(dir, { recursive: true, force: true })
    }
  },
}

async function startWithLogs(genesisFile: string, blocks: number, logBytes: number): Promise<Cluster> {
  writeFileSync(genesisFile, JSON.stringify(devGenesis(1_700_000_000)))
  const profile = { transactions: LOGS_PER_BLOCK, accounts: 10, slots: 10, logs: LOGS_PER_BLOCK, logBytes }
  const feed = generateFeed(readGenesis(genesisFile), profile, { slots: 1_000 })
  const cluster = await startCluster({
    ...UNCACHED,
    client: 'ws://127.0.0.1:9',
    genesisFile,
    isFromGenesis: true,
    masters: 0,
    replicas: 1,
    async onFeed(log) {
      await log.append([feed.generation])
      for (let i = 0; i < blocks; i++) await log.append(feed.next())
    },
  })
  await untilServed(cluster.gateway.url, blocks)
  // Restart the replicas. After reading a feed they hold garbage, whose collection would hide the memory that
  // a response uses.
  for (const { process } of cluster.replicas) {
    await process.stop()
    await process.start()
  }
  await untilServed(cluster.gateway.url, blocks)
  return cluster
}

async function untilServed(url: string, block: number): Promise<void> {
  await waitFor(`the gateway to serve block ${block}`, READY_MS, async () => {
    const { body } = await post(url, 'eth_getBlockByNumber', ['latest', false])
    const { result } = JSON.parse(await textOf(body)) as { result?: { number: string } }
    return Number(result?.number) === block ? true : undefined
  })
}

interface Download {
  readonly blocks: number
  readonly bytesPerMs: number
}

async function measure(cluster: Cluster, download: Download): Promise<BenchRow[]> {
  const { url } = cluster.gateway
  // Warm up the code path for large responses.
  await textOf((await getLogs(url, 1, WARM_UP_BLOCKS)).body)
  await sleep(SETTLE_MS)
  // Growth during the first response that does not recur in the second is a one-time cost.
  const first = await measureOne('first response', cluster, download)
  const second = await measureOne('second response', cluster, download)
  const expected = await hashBlockByBlock(url, download.blocks)
  if (first.hash !== expected || second.hash !== expected)
    throw new Error('the large response differs from the logs requested block by block')
  return [...first.rows, ...second.rows]
}

async function measureOne(
  what: string,
  { gateway, replicas: [replica] }: Cluster,
  { blocks, bytesPerMs }: Download,
): Promise<{ readonly rows: BenchRow[]; readonly hash: string }> {
  const watched = [
    { server: 'gateway', memory: watchMemory(gateway.process.pid) },
    { server: 'replica', memory: watchMemory(replica?.process.pid) },
  ]
  const startMs = performance.now()
  const { body } = await getLogs(gateway.url, 1, blocks)
  const { bytes, hash } = await readSlowly(body, bytesPerMs)
  const seconds = (performance.now() - startMs) / 1_000
  const rows = watched.map(({ server, memory }) => ({
    what,
    server,
    response_mb: bytes / MB,
    seconds,
    ...memory.end(),
  }))
  return { rows, hash }
}

/** Requests the same logs block by block, and returns their hash. */
async function hashBlockByBlock(url: string, blocks: number): Promise<string> {
  const hash = createHash('sha256')
  for (let number = 1; number <= blocks; number++) {
    const { body } = await getLogs(url, number, number)
    const logs = (await textOf(body)).slice(OPEN.length, -CLOSE.length)
    hash.update(number === 1 ? logs : `,${logs}`)
  }
  return hash.digest('hex')
}

function getLogs(url: string, from: number, to: number): Promise<{ body: IncomingMessage }> {
  const hex = (number: number): string => `0x${number.toString(16)}`
  return post(url, 'eth_getLogs', [{ fromBlock: hex(from), toBlock: hex(to) }])
}

function post(url: string, method: string, params: readonly unknown[]): Promise<{ body: IncomingMessage }> {
  const { promise, resolve, reject } = Promise.withResolvers<{ body: IncomingMessage }>()
  const headers = { 'content-type': 'application/json' }
  request(url, { method: 'POST', headers }, (body) => resolve({ body }))
    .on('error', reject)
    .end(JSON.stringify({ jsonrpc: '2.0', id: 1, method, params }))
  return promise
}

async function textOf(body: IncomingMessage): Promise<string> {
  const chunks: Buffer[] = []
  for await (const chunk of body) chunks.push(chunk as Buffer)
  return Buffer.concat(chunks).toString('latin1')
}

const OPEN = '{"jsonrpc":"2.0","id":1,"result":['
const CLOSE = ']}'

/** Reads a response at a limited rate. Returns its total length and the hash of its logs. */
async function readSlowly(
  body: IncomingMessage,
  bytesPerMs: number,
): Promise<{ bytes: number; hash: string }> {
  const hash = createHash('sha256')
  const startMs = performance.now()
  let bytes = 0
  let kept = Buffer.alloc(0)
  for await (const chunk of body) {
    const all = Buffer.concat([kept, chunk as Buffer])
    hash.update(all.subarray(bytes === 0 ? OPEN.length : 0, -CLOSE.length))
    kept = all.subarray(-CLOSE.length)
    bytes += (chunk as Buffer).length
    const aheadMs = bytes / bytesPerMs - (performance.now() - startMs)
    if (aheadMs > 1) await sleep(aheadMs)
  }
  if (kept.toString() !== CLOSE)
    throw new Error(`the response is incomplete: it ends with ${kept.toString()}`)
  return { bytes, hash: hash.digest('hex') }
}

/**
 * Tracks the largest rise of a process's anonymous memory above its lowest value so far, so that memory freed
 * from earlier work cannot hide growth. The store's pages do not count, because the kernel can reclaim them.
 */
function watchMemory(pid: number | undefined) {
  const read = (): number =>
    Number(/^RssAnon:\s+(\d+)/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1]) * 1_024
  let lowest = read()
  let rise = 0
  const timer = setInterval(() => {
    const now = read()
    lowest = Math.min(lowest, now)
    rise = Math.max(rise, now - lowest)
  }, SAMPLE_MS)
  return {
    end(): { idle_mb: number; held_mb: number } {
      clearInterval(timer)
      return { idle_mb: lowest / MB, held_mb: rise / MB }
    },
  }
}
