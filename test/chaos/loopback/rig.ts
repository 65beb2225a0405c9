/**
 * The loopback rig: geth and a cluster on this machine, for faults that need no network (test/chaos/README.md#loopback).
 *
 * Under every fault, callers read at the gateway under the history checker, no replica's head may move backwards, and no
 * process or thread may fail. Afterwards the replicas must equal the node and a new replica, and the feed must have each block once.
 */
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { toHex } from '#base/lib/bytes.ts'
import type { Context, FaultTable, Rig, Violations } from '#test/chaos/chaos.ts'
import { HeadWatch } from '#test/chaos/head-watch.ts'
import { failuresOf, processesOf } from '#test/chaos/processes.ts'
import { Clients } from '#test/consistency/clients.ts'
import {
  HOLDERS,
  startTokenChain,
  type TokenChain,
  type TokenChainOptions,
} from '#test/e2e/clients/token-chain.ts'
import {
  assertEachBlockOnce,
  assertReplicasMatchClient,
  assertStoresMatchFreshReplica,
} from '#test/e2e/cluster/assertions.ts'
import { Wallet } from '#test/e2e/geth/wallet.ts'
import { mountSmallDisk, type SmallDisk } from '#test/support/small-disk.ts'

const FIRST_BLOCKS = 12
const READ_EVERY_MS = 250
const SMALL_DISK_MB = 64

/** Consecutive faults with the same object share a cluster. */
export interface Setup extends Partial<TokenChainOptions> {
  /** The directories of the cluster that get a small file system each, such as `feed`, `m1` or `r1`. */
  readonly smallDisks?: readonly string[]
  /** Writes files into the cluster's directory, and returns variables for its processes. */
  env?(dir: string): Readonly<Record<string, string>>
}

export interface LoopbackFault {
  readonly setup: Setup
  /** The pause between blocks. Without it, the chain grows only if the fault adds blocks. */
  readonly blockMs?: number
  /** The size of an extra transaction in each block, which makes the stores grow. */
  readonly calldataBytes?: number
  inject(scene: Scene): Promise<Violations>
}

export interface Scene extends Context {
  readonly chain: TokenChain
  /** Returns one of `smallDisks`. It is emptied after the fault. */
  disk(name: string): SmallDisk
}

/** Returns the rows of a table on this rig. */
export function onLoopback(
  rows: Readonly<Record<string, LoopbackFault>>,
): Pick<FaultTable, 'faults' | 'start'> {
  const rowOf = (name: string) => rows[name] ?? assert.fail(name)
  const start = async (first: string, context: Context): Promise<Rig> => {
    const { setup } = rowOf(first)
    const sender = new Wallet('sender')
    const scene = await startScene({ ...setup, funded: [sender] }, context)
    const { cluster, genesisFile } = scene.chain
    return {
      accepts: (name) => rowOf(name).setup === setup,
      inject: (name) => runTrial(rowOf(name), scene, sender),
      async finish() {
        await assertEachBlockOnce(cluster)
        await assertStoresMatchFreshReplica(cluster, genesisFile)
      },
    }
  }
  return { faults: Object.keys(rows), start }
}

async function startScene({ smallDisks = [], env, ...options }: Setup, context: Context): Promise<Scene> {
  const { ends } = context
  // The path of a Unix socket must be short, which that of the logs need not be.
  const dir = ends.use(mkdtempDisposableSync(join(tmpdir(), 'drover-loopback-'))).path
  const mount = (name: string) =>
    ends.adopt(mountSmallDisk(join(dir, name), SMALL_DISK_MB), (disk) => disk.unmount())
  const disks = new Map(smallDisks.map((name) => [name, mount(name)]))
  for (const [name, value] of Object.entries(env?.(dir) ?? {})) {
    ends.adopt(
      process.env[name],
      (old) => void (old === undefined ? delete process.env[name] : (process.env[name] = old)),
    )
    process.env[name] = value
  }
  const chain = ends.use(await startTokenChain({ isFromGenesis: true, replicas: 1, ...options, dir }))
  ends.defer(() => {
    for (const [i, { args, log }] of processesOf(chain.cluster).entries())
      writeFileSync(join(context.dir, `${i}-${args[0]}.log`), log)
  })
  while (chain.blocks.length < FIRST_BLOCKS) await chain.grow()
  await chain.served()
  return { ...context, chain, disk: (name) => disks.get(name) ?? assert.fail(`${name} has no small disk`) }
}

async function runTrial(fault: LoopbackFault, scene: Scene, sender: Wallet): Promise<string[]> {
  const { cluster, geth, grow, served } = scene.chain
  const account = new Wallet('minter').address
  const urls = [cluster.gateway.url]
  const callers = new Clients({ urls, reference: geth.http, account, clients: 2, pauseMs: READ_EVERY_MS })
  const watches = cluster.replicas.map(({ url }, i) => new HeadWatch(`r${i + 1}`, url, READ_EVERY_MS))
  let isOver = false
  const produce = async ({ blockMs, calldataBytes }: LoopbackFault): Promise<void> => {
    for (; blockMs !== undefined && !isOver; await sleep(blockMs)) {
      const data = toHex(randomBytes(calldataBytes ?? 0))
      await grow(calldataBytes ? [await sender.sign({ to: HOLDERS[0], data, gas: 5_000_000n })] : [])
    }
  }
  const recover = async (): Promise<void> => {
    for (const name of fault.setup.smallDisks ?? []) scene.disk(name).empty()
    await grow()
    await served()
    await assertReplicasMatchClient(cluster, geth, [account, sender.address])
  }
  const outcomes: PromiseSettledResult<Violations>[] = [
    ...(await Promise.allSettled([fault.inject(scene).finally(() => (isOver = true)), produce(fault)])),
    ...(await Promise.allSettled([recover()])),
  ]
  const [history] = await Promise.all([callers.stop(), ...watches.map((watch) => watch.stop())])
  return [
    ...processesOf(cluster).flatMap(failuresOf),
    ...outcomes.flatMap((one) => (one.status === 'fulfilled' ? (one.value ?? []) : String(one.reason))),
    ...[history, ...watches].flatMap(({ violations }) => violations),
    ...(history.counts.answers === 0 ? [`no read succeeded: ${callers.failure}`] : []),
  ]
}
