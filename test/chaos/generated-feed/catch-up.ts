/**
 * Catch-up under memory pressure. Replicas with an empty store catch up with a feed of blocks
 * from the M1 benchmark workload, in memory cgroups of decreasing size. No process may be OOM-killed, every
 * replica must become ready, and none may take several times as long as without a limit.
 */
import '#test/support/wasm.ts'
import { rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { devGenesis } from '#cli/dev/genesis.ts'
import { readGenesis } from '#service/runtime/genesis-file.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import { M1 } from '#test/bench/m1/blocks.ts'
import { type GeneratedFeed, generateFeed } from '#test/bench/m1/generated-feed.ts'
import { type Cluster, startCluster } from '#test/support/cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { rpcCall } from '#test/support/json-rpc.ts'
import { scaled } from '#test/support/wait.ts'
import { openMemoryCgroup } from '#test/chaos/memory-cgroup.ts'
import type { Context, Violations } from '#test/chaos/chaos.ts'
import { anonymousBytes, failuresOf } from '#test/chaos/processes.ts'
import { sized } from '#test/support/size.ts'

const MB = 1_000_000
/** The run without a limit comes first, as the baseline for the others. */
const LIMITS_MB = [undefined, 1_024, 512]
/** Allowed slowdown under a limit, where file pages are read again and garbage collection runs more often. */
const SLOWDOWN_MAX = 4
const TIMEOUT_MS = scaled(240_000)
const APPENDED_BLOCKS = 32
const POLL_MS = 250

export async function catchUpInLittleMemory({ dir, ends, log: progress }: Context): Promise<Violations> {
  const blocks = sized(500, 3_000)
  const violations: string[] = []
  const genesisFile = join(dir, 'genesis.json')
  writeFileSync(genesisFile, JSON.stringify(devGenesis(1_700_000_000)))
  const feed = generateFeed(readGenesis(genesisFile), M1)
  const cluster = await startCluster({
    client: 'ws://127.0.0.1:9',
    genesisFile,
    isFromGenesis: true,
    masters: 0,
    replicas: LIMITS_MB.length,
    onFeed: (log) => log.append([feed.generation]),
  })
  ends.defer(cluster.stop)
  for (const { process } of cluster.replicas) await process.stop()
  const log = await cluster.openFeed()
  await fill(log, feed, blocks)
  await log.close()
  progress(`published ${blocks} blocks to the feed`)
  let baselineMs = 0
  for (const [i, limitMB] of LIMITS_MB.entries()) {
    const name = limitMB === undefined ? 'unlimited' : `${limitMB}MB`
    const it = await runCatchUp(cluster.replicas[i] as Cluster['replicas'][number], limitMB, blocks)
    for (const wrong of it.wrong) violations.push(`${name}: ${wrong}`)
    if (limitMB === undefined) baselineMs = it.tookMs
    if (it.tookMs > SLOWDOWN_MAX * baselineMs)
      violations.push(`${name}: ready after ${it.tookMs} ms, compared with ${baselineMs} ms without a limit`)
    progress(`${name}: ready after ${it.tookMs} ms, peak anonymous memory ${it.anonymousMB} MB`)
  }
  return violations
}

async function fill(log: RecordLog, { next }: GeneratedFeed, blocks: number): Promise<void> {
  let gathered: Uint8Array[] = []
  for (let block = 1; block <= blocks; block++) {
    gathered.push(...next())
    if (block % APPENDED_BLOCKS > 0 && block < blocks) continue
    await log.append(gathered)
    gathered = []
  }
}

interface CatchUpResult {
  readonly tookMs: number
  readonly anonymousMB: number
  readonly wrong: readonly string[]
}

/** Starts a replica with an empty store, and stops it when it is ready. */
async function runCatchUp(
  { process: { args }, url }: Cluster['replicas'][number],
  limitMB: number | undefined,
  blocks: number,
): Promise<CatchUpResult> {
  const process = new DroverProcess(...args)
  rmSync(args[args.indexOf('--datadir') + 1] as string, { recursive: true, force: true })
  const group = limitMB === undefined ? undefined : openMemoryCgroup(`catch-up-${limitMB}`, limitMB * MB)
  if (group !== undefined) process.inCgroup(group.procs)
  const wrong: string[] = []
  const startedMs = performance.now()
  let anonymousMB = 0
  try {
    await process.start()
    while (process.isRunning && !(await serves(url, blocks))) {
      anonymousMB = Math.max(anonymousMB, Math.round(anonymousBytes(process.pid) / MB))
      if (performance.now() - startedMs > TIMEOUT_MS) {
        wrong.push(
          `the replica did not serve block ${blocks} within ${TIMEOUT_MS} ms:\n${process.log.slice(-1_500)}`,
        )
        break
      }
      await sleep(POLL_MS)
    }
    const tookMs = Math.round(performance.now() - startedMs)
    wrong.push(...failuresOf(process))
    if (group !== undefined && group.kills() > 0) wrong.push(`the kernel killed ${group.kills()} processes`)
    return { tookMs, anonymousMB, wrong }
  } finally {
    await process.stop()
    group?.remove()
  }
}

async function serves(url: string, block: number): Promise<boolean> {
  const { ok } = await fetch(`${url}/ready`).catch(() => ({ ok: false }))
  return ok && Number((await rpcCall(url, 'eth_blockNumber', [])).result) === block
}
