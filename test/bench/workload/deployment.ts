/** A geth on a copy of the test bed, with a Drover cluster attached to it. Members are added one by one. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { globSync, mkdirSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Source } from '#ethereum/chain/block/frame.ts'
import { SYNC_PROGRESS_METRIC } from '#test/e2e/geth/attached/pool.ts'
import { type BuiltBlock, type Devnet, DEVNET_CHAIN_ID } from '#test/e2e/geth/devnet.ts'
import type { GethNode } from '#test/e2e/geth/node.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { listDevnet } from '#test/support/known-chain.ts'
import { localSecretVariables } from '#test/support/local-secret.ts'
import { freePort } from '#test/support/free-port.ts'
import { result } from '#test/support/json-rpc.ts'
import { untilLinked } from '#test/support/wait-for-links.ts'
import { type Chain, startNode } from './bed.ts'
import { checkFrames } from './compare.ts'
import { FrameReader } from './frame-reader.ts'
import { environmentFor, INCOMPATIBLE, runsBothRoles, stateSyncFlag } from './other-checkout.ts'

/** How a master proves a block: the source of its frames, whether it has the chain's rules, and a store of its own. */
const PATHS = {
  witness: { source: 'witness', hasRules: true, hasStore: false },
  local: { source: 'execute', hasRules: true, hasStore: true },
  walk: { source: 'walk', hasRules: false, hasStore: false },
  listed: { source: 'outcome', hasRules: false, hasStore: true },
} satisfies Record<string, { source: Source; hasRules: boolean; hasStore: boolean }>
export type Path = keyof typeof PATHS

export const FULL_SPEED = ['--sync-duty-cycle', '100', '--min-free-disk', '0']
export const NO_CACHE = ['--cache-size', '0']
const TEXT_LOG = ['--log-format', 'text']
/** One epoch. On mainnet, the finalized block is at least two behind. */
const FINALITY_LAG_BLOCKS = 32
const WAIT_MS = 600_000
/** Polling more often would slow the work that is being waited for. */
const POLL_MS = 250

export interface Member {
  readonly id: string
  readonly process: DroverProcess
  readonly url: string
}

/** A replica, and a gateway in front of it, which may be one process. By default, neither caches results. */
export interface Servers {
  readonly replica: Member
  readonly gateway: Member
}

export interface DeploymentOptions {
  readonly bed: Chain
  readonly runDir: string
  /** The directory of another checkout to run the members from. */
  readonly project?: string | undefined
  readonly nodeFlags?: readonly string[]
  /** Each member writes a CPU profile of each thread to a subdirectory of this one when it stops. */
  readonly profileDir?: string | undefined
}

export class Deployment {
  readonly path: Path
  readonly node: GethNode
  readonly nodeWebSocket: string
  /** The blocks that have been imported on top of the bed. */
  readonly blocks: BuiltBlock[] = []
  readonly masters: Member[] = []
  /** The `--client` of new masters. */
  client: string
  /** Additions to the environment of new masters. */
  masterVariables: NodeJS.ProcessEnv = {}
  readonly #bed: Chain
  readonly #net: Devnet
  readonly #members: Member[] = []
  #project: string | undefined
  #profileDir: string | undefined

  private constructor(path: Path, bed: Chain, geth: { net: Devnet; node: GethNode; webSocket: string }) {
    this.path = path
    this.#bed = bed
    this.#net = geth.net
    this.node = geth.node
    this.client = `ipc:${geth.node.ipc}`
    this.nodeWebSocket = geth.webSocket
  }

  /** Starts the node and the feed host in a new subdirectory of `runDir`. `stack` stops everything. */
  static async start(
    path: Path,
    { bed, runDir, project, nodeFlags = [], profileDir }: DeploymentOptions,
    stack: AsyncDisposableStack,
  ): Promise<Deployment> {
    const dir = join(runDir, path)
    mkdirSync(dir)
    const port = await freePort()
    const geth = await startNode(bed, dir, ['--ws', '--ws.port', String(port), ...nodeFlags])
    const deployment = new Deployment(path, bed, { ...geth, webSocket: `ws://127.0.0.1:${port}` })
    deployment.#project = project
    deployment.#profileDir = profileDir
    stack.defer(() => deployment.stop())
    const hosting = ['--datadir', join(dir, 'feed'), '--listen', deployment.#link('feed')]
    await deployment.#start('feed', ['feed', 'serve', ...hosting, '--metrics-port'])
    return deployment
  }

  get feedHost(): Member {
    return this.#members[0] as Member
  }

  /** Returns the data directory of a member. */
  dirOf({ id }: Pick<Member, 'id'>): string {
    return join(this.#net.dir, id)
  }

  /** The node and all running members. */
  get pids(): number[] {
    const running = this.#members.filter(({ process }) => process.isRunning)
    return [this.node.pid as number, ...running.map(pidOf)]
  }

  /** Adds a master. To prove locally, it fills its store from the replica `r1`. */
  async addMaster(...flags: readonly string[]): Promise<Member> {
    const id = `m${this.masters.length + 1}`
    const { hasRules, hasStore } = PATHS[this.path]
    const proving = hasStore ? ['--state-from', this.#link('r1'), ...FULL_SPEED] : ['--local-proving', 'off']
    if (!hasRules) {
      await listDevnet({ http: this.node.http, genesisFile: join(this.#bed.dir, 'genesis.json') })
    }
    const master = await this.#start(id, [
      'master',
      ...this.#memberFlags(id),
      '--client',
      this.client,
      ...proving,
      ...(hasRules ? [] : ['--chain', this.writeConfigWithoutRules()]),
      ...flags,
      '--port',
    ])
    this.masters.push(master)
    return master
  }

  /**
   * Adds a replica and its gateway, and waits until they serve the head from the full state.
   *
   * @param options.history whether the replica also backfills the bed's blocks
   * @param options.cache whether they keep their default caches
   * @param options.group whether the gateway forms a group, with a control store of its own
   * @param options.apart whether each has a process of its own, so that the replica can be measured alone
   * @param options.project the directory of another checkout to run them from
   */
  async addServers(
    id: string,
    options: {
      readonly history?: boolean
      readonly cache?: boolean
      readonly group?: boolean
      readonly apart?: boolean
      readonly project?: string
    } = {},
  ): Promise<Servers> {
    const { history = false, cache = false, project = this.#project } = options
    const masters = ['--masters', this.#link('m1'), ...(cache ? [] : NO_CACHE)]
    const sync = [stateSyncFlag(project), ...FULL_SPEED, ...(history ? ['--block-history', 'all'] : [])]
    const control = options.group ? await this.#addControlStore() : []
    const roles = {
      replica: ['replica', ...this.#memberFlags(id), ...masters, ...sync, '--port'],
      gateway: ['gateway', '--replicas', this.#link(id), ...masters, ...control, '--port'],
    }
    const { replica, gateway } =
      options.apart || !runsBothRoles(project)
        ? await this.#startApart(id, roles, project)
        : await this.#startTogether(id, roles, project)

    await until(replica, 'sync the state', async () => (await metricOf(replica, SYNC_PROGRESS_METRIC)) === 1)
    if (history) await until(replica, 'backfill', () => replica.process.log.includes('backfill complete'))
    await this.untilServed({ replica, gateway })
    return { replica, gateway }
  }

  /** Adds a replica that has no source for the full state. */
  addEmptyReplica(id: string): Promise<Member> {
    return this.#start(id, [
      'replica',
      ...this.#memberFlags(id),
      '--masters',
      this.#link('m1'),
      ...FULL_SPEED,
      '--port',
    ])
  }

  /** Adds a replica that copies nothing, and fetches the keys that it lacks from `peer`. */
  addOnDemandReplica(id: string, peer: Member): Promise<Member> {
    const sources = ['--masters', this.#link('m1'), '--state-from', this.#link(peer.id)]
    const flags = ['--state', 'on-demand', ...sources, ...FULL_SPEED, ...NO_CACHE]
    return this.#start(id, ['replica', ...this.#memberFlags(id), ...flags, '--port'])
  }

  /** Adds a gateway without a cache, in front of replicas that are already running. */
  async addGateway(id: string, replicas: readonly Member[]): Promise<Member> {
    const links = replicas.map((replica) => this.#link(replica.id)).join()
    const flags = ['--replicas', links, '--masters', this.#link('m1'), ...NO_CACHE]
    return this.#start(id, ['gateway', ...flags, '--port'])
  }

  /** Waits until every master follows this deployment's path. */
  async untilOnPath(): Promise<void> {
    if (PATHS[this.path].hasStore)
      for (const master of this.masters)
        await until(
          master,
          'prove locally',
          async () => (await metricOf(master, 'drover_master_local_proving')) === 1,
        )
  }

  /** @throws unless every master has handled all imported blocks on this path, even one that published none */
  async checkMasters(): Promise<void> {
    const { hasStore } = PATHS[this.path]
    const expected = hasStore ? this.blocks.length : 0
    for (const master of this.masters) {
      const count = await metricOf(master, 'drover_master_blocks_proven_locally_total')
      assert.ok(
        hasStore ? count >= expected : count === 0,
        `${master.id} proved ${count} blocks locally, not ${expected}`,
      )
    }
  }

  async untilServed({ gateway }: Servers): Promise<void> {
    const head = await this.node.rpc('eth_blockNumber')
    await until(
      gateway,
      `serve block ${Number(head)}`,
      async () => (await result(gateway.url, 'eth_blockNumber')) === head,
    )
    await untilLinked(gateway.url)
  }

  /** Has the node execute the bed's next block. It is not announced before `announce`. */
  async importNext(): Promise<BuiltBlock> {
    const block =
      this.#bed.nextBlocks[this.blocks.length] ?? assert.fail('the bed has too few blocks for so many rounds')
    await this.#net.importBlock(this.node, block)
    this.blocks.push(block)
    return block
  }

  /** Makes the newest imported block the node's head. */
  async announce(): Promise<void> {
    const finalized = this.blocks.at(-1 - FINALITY_LAG_BLOCKS)?.hash
    await this.#net.setHead(this.node, (this.blocks.at(-1) as BuiltBlock).hash, {
      safe: finalized,
      finalized,
    })
  }

  /** Imports and announces the bed's next `count` blocks, one by one, and returns them. */
  async advance(count: number): Promise<BuiltBlock[]> {
    const blocks: BuiltBlock[] = []
    while (blocks.length < count) {
      blocks.push(await this.importNext())
      await this.announce()
    }
    return blocks
  }

  /** Makes an empty block the node's head, after which the bed's next blocks no longer fit. */
  async produceEmpty(): Promise<void> {
    await this.#net.produce()
  }

  /** @throws unless all frames on the feed have the level `root`, and those of `blocks` are from this path */
  async checkFeed(blocks: readonly BuiltBlock[]): Promise<void> {
    await using feed = await FrameReader.open(this.#link('feed'))
    checkFrames(
      await feed.read(),
      blocks.map(({ number }) => number),
      PATHS[this.path].source,
    )
  }

  /** Reads the members' stores into memory. A kernel may evict idle pages even while memory is free. */
  readStores(): void {
    const files = globSync(join(this.#net.dir, '**', 'data.mdb'))
    assert.ok(files.length > 0, `there is no store in ${this.#net.dir}`)

    // The files are sparse, so read only as many bytes as are allocated.
    for (const file of files)
      execFileSync('head', ['-c', String(512 * statSync(file).blocks), file], { stdio: 'ignore' })
  }

  /** Writes the config of a chain for which no release has rules, and returns its path. */
  writeConfigWithoutRules(): string {
    const path = join(this.#net.dir, 'chain.json')
    writeFileSync(path, JSON.stringify({ chainId: DEVNET_CHAIN_ID, parlia: {} }))
    return path
  }

  /** Stops all processes, and writes the members' logs beside their data directories. */
  async stop(): Promise<void> {
    for (const { id, process } of this.#members.toReversed()) {
      await process.stop()
      writeFileSync(join(this.#net.dir, `${id}.log`), process.log)
    }
    await this.node.stop()
  }

  /** Starts a control store of one member, and returns the flags of its clients. */
  async #addControlStore(): Promise<string[]> {
    const address = `127.0.0.1:${await freePort()}`
    const { dir } = this.#net
    const member = [
      '--control-id=1',
      `--control-initial-cluster=1=${address}`,
      '--control-datadir',
      join(dir, 'control'),
    ]
    await this.#start('control', ['control', 'serve', ...member, '--control-port'])
    return ['--control', address, '--control-cache-dir', dir]
  }

  async #startTogether(
    id: string,
    roles: Record<keyof Servers, string[]>,
    project?: string,
  ): Promise<Servers> {
    const port = await freePort()
    const args = [...roles.gateway, String(port), ...TEXT_LOG, '--', ...roles.replica]
    const replica = await this.#start(id, args, project)
    return { replica, gateway: { ...replica, url: `http://127.0.0.1:${port}` } }
  }

  async #startApart(id: string, roles: Record<keyof Servers, string[]>, project?: string): Promise<Servers> {
    const [replica, gateway] = await Promise.all([
      this.#start(id, roles.replica, project),
      this.#start(`${id}-gateway`, roles.gateway, project),
    ])
    return { replica, gateway }
  }

  /** @param args the command line, which ends with the flag that takes the HTTP port */
  async #start(id: string, args: readonly string[], project = this.#project): Promise<Member> {
    const port = await freePort()
    const process = new DroverProcess(...args, String(port), ...TEXT_LOG).killOn(INCOMPATIBLE)
    if (args[0] === 'master') process.withEnv(this.masterVariables)
    if (this.#profileDir !== undefined)
      process.withEnv({ NODE_OPTIONS: `--cpu-prof --cpu-prof-dir="${join(this.#profileDir, id)}"` })

    const member = {
      id,
      url: `http://127.0.0.1:${port}`,
      process:
        project === undefined
          ? process
          : process.from(project, environmentFor(project)).withEnv(localSecretVariables(this.#net.dir)),
    }
    this.#members.push(member)
    await process.start(WAIT_MS)
    return member
  }

  #memberFlags(id: string): string[] {
    return [
      '--id',
      id,
      '--datadir',
      join(this.#net.dir, id),
      '--listen',
      this.#link(id),
      '--feed',
      this.#link('feed'),
    ]
  }

  #link(id: string): string {
    return `unix:${join(this.#net.dir, `${id}.sock`)}`
  }
}

export function pidOf({ process }: Member): number {
  return process.pid as number
}

/** Returns the processes that serve a request, beginning with the one that receives it. */
export function pidsOf({ gateway, replica }: Servers): [number, ...number[]] {
  return gateway.process === replica.process ? [pidOf(gateway)] : [pidOf(gateway), pidOf(replica)]
}

/**
 * Returns the value of a series, such as `name{label="value"}`.
 *
 * @throws if the member does not export it
 */
export async function metricOf({ id, url }: Member, series: string): Promise<number> {
  const text = await (await fetch(`${url}/metrics`)).text()
  const line = text.split('\n').find((line) => line.startsWith(`${series} `))
  return Number(line?.slice(series.length) ?? assert.fail(`${id} has no metric ${series}`))
}

/** Polls `isDone`, which may throw meanwhile. Fails with the member's log if the member exits or takes too long. */
export async function until(
  member: Member,
  what: string,
  isDone: () => Promise<boolean> | boolean,
): Promise<void> {
  let cause: unknown
  for (const endMs = performance.now() + WAIT_MS; member.process.isRunning && performance.now() < endMs;) {
    try {
      if (await isDone()) return
    } catch (error) {
      cause = error
    }
    await sleep(POLL_MS)
  }
  throw new Error(`${member.id} did not ${what}:\n${member.process.log.slice(-3_000)}`, { cause })
}
