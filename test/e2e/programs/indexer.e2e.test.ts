/**
 * Two instances of ponder, a real indexer, follow one chain, one through geth and one through
 * a gateway. They index its history, then follow reorgs of depth 1 to 5 while a replica is killed every 20
 * seconds. After each reorg their balances must match the token's, and at the end their tables must be equal.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import { messageOf } from '#base/lib/fault.ts'
import { HOLDERS, startTokenChain, TOKEN, type TokenChain } from '#test/e2e/clients/token-chain.ts'
import { freePort } from '#test/support/free-port.ts'
import { callData } from '#test/e2e/geth/wallet.ts'
import { LIBRARIES, needs } from '#test/support/prerequisites.ts'
import { sized } from '#test/support/size.ts'

/** ponder reads all but the last 30 blocks with its historical sync, which queries ranges. */
const HISTORY_BLOCKS = 40
const DEPTH_MAX = 5
const KILL_EVERY_MS = 20_000
const PROBE_EVERY_MS = 1_000
const PROBES_PER_BLOCK = 8
const START_MS_MAX = 300_000
const PROBES_MAX = 240

interface Indexer extends AsyncDisposable {
  get(path: string): Promise<string>
}

test(
  'ponder indexes the same rows through a gateway as through geth',
  needs('geth', 'libraries'),
  async (t) => {
    const log = (line: string): void => t.diagnostic(line)
    const reorgs = sized(1, 5) * DEPTH_MAX
    await using chain = await startTokenChain({ isFromGenesis: true, replicas: 2 })
    while (chain.blocks.length < HISTORY_BLOCKS) await chain.grow()
    await chain.served()
    const { url } = chain.cluster.gateway
    await using theirs = await startIndexer(chain.geth.http, chain.geth.webSocket, (line) =>
      log(`ponder at geth: ${line}`),
    )
    await using ours = await startIndexer(url, url.replace('http', 'ws'), (line) =>
      log(`ponder at the gateway: ${line}`),
    )
    const followed = () => follow(chain, [theirs, ours])
    await followed()
    log('both indexers have synced the history')
    const violations: string[] = []
    const over = new AbortController()
    const reorganise = async (): Promise<void> => {
      for (let i = 0; i < reorgs; i++) {
        await chain.grow()
        await followed()
        await chain.reorg(1 + (i % DEPTH_MAX))
        await followed()
        log(`both indexers have followed a reorg of depth ${1 + (i % DEPTH_MAX)}`)
      }
    }
    const [kills] = await Promise.all([
      killReplicas(chain, over.signal),
      reorganise()
        .catch((error) => violations.push(messageOf(error)))
        .finally(() => over.abort()),
    ])
    const wanted = await eventsOf(theirs)
    const got = await eventsOf(ours)
    const rows = 2 * HOLDERS.length * chain.blocks.length // a log and a call for each holder
    if (got.length !== rows || wanted.length !== rows)
      violations.push(`${got.length} rows at the gateway and ${wanted.length} at geth, not ${rows}`)
    for (const [i, row] of got.entries())
      if (!isDeepStrictEqual(row, wanted[i]))
        violations.push(`${JSON.stringify(row)}, not ${JSON.stringify(wanted[i])}`)
    log(`${rows} rows compared after ${reorgs} reorgs and ${kills} replica kills`)
    assert.deepEqual(violations, [])
  },
)

/**
 * Waits until the indexers have the token's balances. It keeps adding blocks, because ponder only catches up
 * on a new head.
 */
async function follow(chain: TokenChain, indexers: readonly Indexer[]): Promise<void> {
  for (let probe = 1; ; probe++) {
    await sleep(PROBE_EVERY_MS)
    const wanted = await holdersOf(chain)
    const found = await Promise.all(indexers.map(({ get }) => get('/holders').catch(messageOf)))
    if (found.every((holders) => holders === wanted)) return
    if (probe === PROBES_MAX) throw new Error(`the indexers have ${found.join(' and ')}, not ${wanted}`)
    if (probe % PROBES_PER_BLOCK === 0) await chain.grow()
  }
}

/** Kills the replicas in turn, and returns the number of kills. */
async function killReplicas(
  { cluster: { replicas }, served }: TokenChain,
  signal: AbortSignal,
): Promise<number> {
  let kills = 0
  while (!signal.aborted) {
    const { process, url } = replicas[kills++ % replicas.length] as (typeof replicas)[number]
    const due = Promise.race([sleep(KILL_EVERY_MS), once(signal, 'abort')])
    await process.kill('SIGKILL')
    await process.start(START_MS_MAX)
    await Promise.all([served(url), due])
  }
  return kills
}

/**
 * Returns the token balances in the format of the indexer's table. Each mint has a different amount, so no
 * two branches have the same balances.
 */
async function holdersOf({ geth }: TokenChain): Promise<string> {
  const rows = HOLDERS.map(async (id) => {
    const balance = await geth.rpc(
      'eth_call',
      { to: TOKEN, data: callData('Token', 'balanceOf', [id]) },
      'latest',
    )
    return { id, balance: String(BigInt(balance as string)) }
  })
  return JSON.stringify(await Promise.all(rows))
}

async function eventsOf(indexer: Indexer): Promise<unknown[]> {
  return (JSON.parse(await indexer.get('/events')) as { json: string }[]).map(({ json }) => JSON.parse(json))
}

async function startIndexer(http: string, webSocket: string, log: (line: string) => void): Promise<Indexer> {
  const dir = mkdtempSync(join(tmpdir(), 'drover-ponder-'))
  cpSync(join(import.meta.dirname, '..', 'clients', 'ponder'), dir, { recursive: true })
  symlinkSync(join(LIBRARIES, 'node_modules'), join(dir, 'node_modules'))
  writeFileSync(join(dir, 'package.json'), '{"type":"module"}')
  const port = String(await freePort())
  const words = [
    'node_modules/.bin/ponder',
    'start',
    '--schema',
    'chaos',
    '--hostname',
    '127.0.0.1',
    '--port',
    port,
  ]
  const env = { ...process.env, RPC_URL: http, WS_URL: webSocket, TOKEN, PONDER_TELEMETRY_DISABLED: 'true' }
  const child = spawn(process.execPath, words, { cwd: dir, env })
  const ended = once(child, 'exit')
  process.once('exit', () => child.kill('SIGKILL'))
  for (const input of [child.stdout, child.stderr])
    createInterface({ input }).on('line', (line) => {
      if (!line.includes('INFO')) log(line)
    })
  return {
    get: async (path) => (await fetch(`http://127.0.0.1:${port}${path}`)).text(),
    async [Symbol.asyncDispose]() {
      child.kill('SIGKILL')
      await ended
      rmSync(dir, { recursive: true, force: true })
    },
  }
}
