/** A cluster of separate processes beside one node, whose replicas a test adds and removes. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { GethNode } from '#test/e2e/geth/node.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { freePort } from '#test/support/free-port.ts'
import { result, resultsOf } from '#test/support/json-rpc.ts'
import { sized } from '#test/support/size.ts'
import { waitFor } from '#test/support/wait.ts'
import { type ChainOptions, HistoryChain, type Read } from './chain.ts'

export const WAIT_MS = sized(60_000, 900_000)

export interface HistoryReplica {
  readonly url: string
  readonly dir: string
  readonly process: DroverProcess
}

/** Builds a chain, and prepares a cluster for its last node. Both are deleted when the test ends. */
export async function openHistory(
  t: { after(close: () => Promise<void>): void },
  options: ChainOptions & { blocks: number },
) {
  const dir = mkdtempSync(join(tmpdir(), 'drover-history-'))
  const chain = await HistoryChain.start(dir, options)
  const cluster = new HistoryCluster(dir)
  t.after(async () => {
    await cluster.stop()
    await chain.net.stop()
    rmSync(dir, { recursive: true, force: true })
  })

  await chain.grow(options.blocks - chain.head)
  return { chain, cluster, node: chain.net.nodes.at(-1) as GethNode }
}

/** Returns the options with which a replica copies the state from a geth. */
export async function syncFrom(node: GethNode): Promise<string[]> {
  const { enode } = (await node.rpc('admin_nodeInfo')) as { enode: string }
  return ['--state', 'sync', '--state-sync-enode', enode.replace(/@.*:(\d+).*/, '@127.0.0.1:$1')]
}

export class HistoryCluster {
  readonly dir: string
  readonly replicas = new Map<string, HistoryReplica>()
  /** The feed host, the master and the gateway. */
  readonly others: DroverProcess[] = []
  url = ''
  /** The directory of the release that new processes run. Default: this one. */
  release: string | undefined

  constructor(dir: string) {
    this.dir = dir
  }

  get feed(): string {
    return this.#socket('feed')
  }

  /** Starts the feed, a master and a gateway. */
  async start(client: string, more: { feed?: readonly string[] } = {}): Promise<void> {
    const port = String(await freePort())
    this.url = `http://127.0.0.1:${port}`
    const follow = ['--port', '0', '--client', client, '--local-proving', 'off']
    const serve = ['--listen', this.#socket('g1'), '--join', this.feed, '--port', port, '--cache-size', '0']

    this.others.push(
      this.#process(['feed', 'serve', ...this.#own('feed'), ...(more.feed ?? [])]),
      this.#process(['master', ...this.#member('m1'), ...follow]),
      this.#process(['gateway', '--id', 'g1', ...serve]),
    )
    await Promise.all(this.others.map((process) => process.start(WAIT_MS)))
  }

  /** Starts a replica, on its earlier directory if it has one. */
  async addReplica(id: string, ...more: string[]): Promise<HistoryReplica> {
    const port = String(await freePort())
    const dutyCycle = more.includes('--sync-duty-cycle') ? [] : ['--sync-duty-cycle', '100']
    const own = ['--port', port, '--rpc-threads', '1', ...dutyCycle, ...more]
    const process = this.#process(['replica', ...this.#member(id), ...own])
    const replica = { url: `http://127.0.0.1:${port}`, dir: join(this.dir, id), process }

    this.replicas.set(id, replica)
    await process.start(WAIT_MS)
    return replica
  }

  /** Stops a replica, and deletes its directory. */
  async removeReplica(id: string): Promise<void> {
    const replica = this.replicas.get(id) as HistoryReplica
    await replica.process.stop()
    this.replicas.delete(id)
    rmSync(replica.dir, { recursive: true })
  }

  /** Runs a command that must succeed, and returns its output. */
  async run(...args: string[]): Promise<string> {
    const { code, output } = await (this.release
      ? DroverProcess.runFrom(this.release, ...args)
      : DroverProcess.run(...args))
    assert.equal(code, 0, output)
    return output
  }

  async status(): Promise<string> {
    return (await DroverProcess.run('status', '--gateway', this.url, '--members')).output
  }

  /** Waits until a replica, or the gateway, serves the state of this block. */
  untilStateFrom(number: number, url = this.url, waitMs = WAIT_MS): Promise<void> {
    return this.until(`the state of block ${number}`, async () => (await stateFrom(url)) <= number, waitMs)
  }

  /** Waits until a replica has the full state and its history, as Helm does before it replaces the next one. */
  untilComplete({ url }: HistoryReplica): Promise<void> {
    return this.until(`${url} to be complete`, async () => (await fetch(`${url}/ready?state=full`)).ok)
  }

  /** Waits for a condition, and shows the logs if it does not come true. */
  async until(what: string, isTrue: () => Promise<boolean> | boolean, waitMs = WAIT_MS): Promise<void> {
    await waitFor(what, waitMs, async () => (await isTrue()) || undefined).catch((error) => this.fail(error))
  }

  /** Fails with an error, the cluster's status and the ends of its logs. */
  async fail(error: Error): Promise<never> {
    const all = [...this.others, ...this.replicas.values().map(({ process }) => process)]
    assert.fail(
      [error, error.cause, await this.status(), ...all.map(({ log }) => log.slice(-3_000))].join('\n---\n'),
    )
  }

  async stop(): Promise<void> {
    await Promise.all(this.replicas.values().map(({ process }) => process.stop()))
    await Promise.all(this.others.map((process) => process.stop()))
  }

  #process(args: readonly string[]): DroverProcess {
    const process = new DroverProcess(...args)
    return this.release ? process.from(this.release) : process
  }

  #socket(name: string): string {
    return `unix:${join(this.dir, `${name}.sock`)}`
  }

  #own(id: string): string[] {
    return ['--datadir', join(this.dir, id), '--listen', this.#socket(id)]
  }

  #member(id: string): string[] {
    return ['--id', id, ...this.#own(id), '--feed', this.feed, '--join', this.feed]
  }
}

export async function stateFrom(url: string): Promise<number> {
  return Number(((await result(url, 'drover_status')) as { stateFrom: string }).stateFrom)
}

/** Sends reads, and checks each result against the one that a node gave. */
export async function assertResults(
  url: string,
  reads: readonly Read[],
  expected: readonly unknown[],
): Promise<void> {
  const results = await resultsOf(url, reads, 50)
  for (const [i, read] of reads.entries()) assert.deepEqual(results[i], expected[i], JSON.stringify(read))
}
