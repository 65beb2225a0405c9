/**
 * Measures the memory that a gateway and a replica need for one long `eth_getLogs` answer while a slow client reads it. All of them are
 * real processes, and the answer passes from the replica through the gateway. The same logs, asked for block by block, must have the same
 * bytes. Flags: --mb (of the answer), --log-kb (data of a log), --mb-per-second (that the client reads).
 */
import '#test/support/wasm.ts'
import { createHash } from 'node:crypto'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { type IncomingMessage, request } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { devGenesis } from '#cli/dev/genesis.ts'
import { readGenesis } from '#cli/shared/genesis-path.ts'
import { type Cluster, startCluster, UNCACHED } from '#test/support/cluster.ts'
import { waitFor } from '#test/support/wait.ts'
import { wholeFlag } from '#tools/flags.ts'
import type { Bench, BenchRow } from './bench.ts'
import { generateFeed } from './m1/generated-feed.ts'

const MB = 1_000_000
const LOGS_PER_BLOCK = 4
const WARMING_BLOCKS = 4
const READY_MS = 120_000
const SAMPLE_MS = 10
/** A replica that has just started indexes logs. */
const SETTLE_MS = 10_000

export const bench: Bench = {
  name: 'long-answer',
  summary: 'memory of gateway and replica for one long answer to a slow client',
  flags: ['mb', 'log-kb', 'mb-per-second'],
  async run({ flags, quick, say }) {
    const logBytes = wholeFlag(flags, 'log-kb', 256) * 1_000
    const answerBytes = wholeFlag(flags, 'mb', quick ? 50 : 200) * MB
    const bytesPerMs = (wholeFlag(flags, 'mb-per-second', 40) * MB) / 1_000
    const blocks = Math.ceil(answerBytes / (2 * logBytes * LOGS_PER_BLOCK))
    say(`${blocks} blocks with ${LOGS_PER_BLOCK} logs of ${logBytes / 1_000} KB`)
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
    ...{ client: 'ws://127.0.0.1:9', genesisFile, masters: 0, replicas: 1 },
    async onFeed(log) {
      await log.append([feed.generation])
      for (let i = 0; i < blocks; i++) await log.append(feed.next())
    },
  })
  await untilServed(cluster.gateway.url, blocks)
  // A replica that has just read a feed holds garbage, whose collection would hide the memory of an answer.
  for (const { process } of cluster.replicas) {
    await process.stop()
    await process.start()
  }
  await untilServed(cluster.gateway.url, blocks)
  return cluster
}

async function untilServed(url: string, block: number): Promise<void> {
  await waitFor(`the gateway to serve block ${block}`, READY_MS, async () => {
    const { body } = await ask(url, 'eth_getBlockByNumber', ['latest', false])
    const { result } = JSON.parse(await textOf(body)) as { result?: { number: string } }
    return Number(result?.number) === block ? true : undefined
  })
}

interface Asking {
  readonly blocks: number
  readonly bytesPerMs: number
}

async function measure(cluster: Cluster, asking: Asking): Promise<BenchRow[]> {
  const { url } = cluster.gateway
  // Loads the code of long answers.
  await textOf((await getLogs(url, 1, WARMING_BLOCKS)).body)
  await sleep(SETTLE_MS)
  // Growth during the first answer that does not recur in the second is a one-time cost.
  const first = await measureOne('first answer', cluster, asking)
  const second = await measureOne('second answer', cluster, asking)
  const expected = await hashInParts(url, asking.blocks)
  if (first.hash !== expected || second.hash !== expected)
    throw new Error('a long answer differs from the short ones')
  return [...first.rows, ...second.rows]
}

async function measureOne(
  what: string,
  { gateway, replicas: [replica] }: Cluster,
  { blocks, bytesPerMs }: Asking,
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
    ...{ what, server, answer_mb: bytes / MB, seconds },
    ...memory.end(),
  }))
  return { rows, hash }
}

/** The same logs, asked for block by block. */
async function hashInParts(url: string, blocks: number): Promise<string> {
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
  return ask(url, 'eth_getLogs', [{ fromBlock: hex(from), toBlock: hex(to) }])
}

function ask(url: string, method: string, params: readonly unknown[]): Promise<{ body: IncomingMessage }> {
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

/** @returns the length of the whole answer and the hash of its logs */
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
  if (kept.toString() !== CLOSE) throw new Error(`the answer ends with ${kept.toString()}`)
  return { bytes, hash: hash.digest('hex') }
}

/**
 * The largest rise of a process's anonymous memory above its lowest value so far. So memory freed from
 * earlier work cannot hide growth. Pages of the store do not count, because the system can drop them.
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
