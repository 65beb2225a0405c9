/**
 * A cluster that follows one script on one profile. Two cores cannot produce such blocks in real time, so each block
 * is fed when all processes are idle: geth imports it, and then announces it to the cluster.
 */
import assert from 'node:assert/strict'
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import type { WebSocket } from 'ws'
import { Deployment, type Member, metricOf, pidOf } from '#test/bench/workload/deployment.ts'
import { arrivalMs, subscribe } from '#test/bench/workload/heads.ts'
import { startCpuMeter, startThreadMeter, untilIdle } from '#test/bench/workload/meter.ts'
import { type ChainsBed, openBranch, type RecordedBlock } from './bed.ts'
import type { Profile, Script } from './profiles.ts'
import { NODE_FLAGS, type StandIn, startStandIn } from './stand-in.ts'
import { Timestamps } from './timestamps.ts'

/** The master starts the threads that it would have on such a machine, as if each had its own core. */
const MASTER_CORES = 8

export const ROLES = ['master', 'replica', 'gateway', 'feed'] as const
export type Role = (typeof ROLES)[number]

export interface Plan {
  readonly bed: ChainsBed
  /** A directory that does not exist yet. */
  readonly runDir: string
  readonly profileDir: string | undefined
  readonly log: (line: string) => void
}

/** What one block has cost. Times are CPU times, and a role's includes its idle work while geth imports. */
export interface Sample {
  readonly transactions: number
  readonly gas: number
  /** geth's `engine_newPayload`, which executes the block and computes its roots. */
  readonly importMs: number
  /** geth's work after that: it commits the block, and serves the master and its own subscribers. */
  readonly announceMs: number
  readonly rolesMs: Readonly<Record<Role, number>>
  /** The master's thread that has used the most for this block. */
  readonly busiest: { readonly name: string; readonly ms: number }
}

interface Parts {
  readonly deployment: Deployment
  readonly members: Readonly<Record<Role, Member>>
  readonly standIn: StandIn
  readonly timestamps: Timestamps
  readonly heads: WebSocket
}

export class Rig<Name extends string> {
  readonly deployment: Deployment
  readonly members: Readonly<Record<Role, Member>>
  readonly #script: Script<Name>
  readonly #parts: Parts

  private constructor(script: Script<Name>, parts: Parts) {
    this.deployment = parts.deployment
    this.members = parts.members
    this.#script = script
    this.#parts = parts
  }

  /** Starts geth, a feed host, a master, a replica with the full state, and a gateway. `stack` stops them. */
  static async start<Name extends string>(
    { profile, script }: { readonly profile: Profile; readonly script: Script<Name> },
    { bed, runDir, profileDir, log }: Plan,
    stack: AsyncDisposableStack,
  ): Promise<Rig<Name>> {
    const branch = await openBranch(bed, script, log)
    const rawHeaders = branch.nextBlocks.map(({ rawHeader }) => rawHeader)
    const timestamps = new Timestamps(rawHeaders, { firstMs: Date.now(), blockMs: profile.blockMs })

    log(`${profile.name}: filling the stores`)
    mkdirSync(runDir)
    const options = { bed: branch, runDir, profileDir, nodeFlags: NODE_FLAGS }
    const deployment = await Deployment.start(profile.path, options, stack)
    const standIn = await startStandIn(deployment, timestamps)
    stack.defer(standIn.stop)
    deployment.client = standIn.url
    deployment.masterVariables = { DROVER_TEST_CORES: String(MASTER_CORES) }

    const master = await deployment.addMaster()
    const servers = await deployment.addServers('r1', { cache: true, apart: true })
    await deployment.untilOnPath()
    const heads = await subscribe(servers.gateway.url.replace('http', 'ws'), stack)
    await untilIdle(deployment.pids)

    const members = { master, ...servers, feed: deployment.feedHost }
    return new Rig(script, { deployment, members, standIn, timestamps, heads })
  }

  /**
   * Feeds the blocks of the script's next phase.
   *
   * @param untilDone waits for what else the block causes
   * @throws unless the master has proven each on the profile's path
   */
  async follow(name: Name, untilDone?: () => Promise<void>): Promise<Sample[]> {
    const samples: Sample[] = []
    while (samples.length < this.#script[name].blocks) samples.push(await this.#followBlock(untilDone))

    await this.#checkSources(this.deployment.blocks.length - samples.length)
    return samples
  }

  /** Returns the bytes of all frames that the master has published. */
  frameBytes(): Promise<number> {
    return metricOf(this.members.master, 'drover_master_published_frame_bytes_total')
  }

  async #checkSources(firstIndex: number): Promise<void> {
    const { deployment, standIn } = this.#parts
    await deployment.checkFeed(deployment.blocks)
    await deployment.checkMasters()

    // A master subscribes to notifications when it first needs one, so it lacks that of the first block.
    for (const { hash, number } of deployment.blocks.slice(Math.max(1, firstIndex)))
      assert.ok(
        !standIn.outcomesServed.has(hash),
        `the master has not used the notification of block ${number}`,
      )
  }

  async #followBlock(untilDone: (() => Promise<void>) | undefined): Promise<Sample> {
    const { deployment, members, standIn, timestamps, heads } = this.#parts
    const { pids } = deployment
    const geth = [deployment.node.pid as number]
    const meters = ROLES.map((role) => [role, startCpuMeter([pidOf(members[role])])] as const)
    const busiest = startThreadMeter(pidOf(members.master))

    const gethMs = startCpuMeter(geth)
    const block = (await deployment.importNext()) as RecordedBlock
    await untilIdle(geth)
    const importMs = gethMs()

    const served = arrivalMs(heads, timestamps.hashOf(block.hash))
    await Promise.all([served, deployment.announce().then(() => standIn.notify(block))])
    await untilDone?.()
    await untilIdle(pids)

    return {
      transactions: (block.payload['transactions'] as unknown[]).length,
      gas: Number(block.payload['gasUsed']),
      importMs,
      announceMs: gethMs() - importMs,
      rolesMs: Object.fromEntries(meters.map(([role, usedMs]) => [role, usedMs()])) as Sample['rolesMs'],
      busiest: busiest(),
    }
  }
}

/** Returns a plan whose directories are subdirectories of those of another. */
export function within(plan: Plan, name: string): Plan {
  return {
    ...plan,
    runDir: join(plan.runDir, name),
    profileDir: plan.profileDir && join(plan.profileDir, name),
  }
}
