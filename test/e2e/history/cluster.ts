/** A cluster of separate processes beside one node, whose replicas a test adds and removes. */
import assert from 'node:assert/strict'
import { rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { DroverProcess } from '#test/support/drover-process.ts'
import { freePort } from '#test/support/free-port.ts'
import { result, resultsOf } from '#test/support/json-rpc.ts'
import { sized } from '#test/support/size.ts'
import { waitFor } from '#test/support/wait.ts'
import type { Read } from './chain.ts'

export const WAIT_MS = sized(60_000, 600_000)

export interface HistoryReplica {
  readonly id: string
  readonly url: string
  readonly dir: string
  readonly process: DroverProcess
}

export class HistoryCluster {
  readonly dir: string
  readonly replicas = new Map<string, HistoryReplica>()
  url = ''
  readonly #others: DroverProcess[] = []

  constructor(dir: string) {
    this.dir = dir
  }

  get feed(): string {
    return this.#socket('feed')
  }

  /** Starts the feed, a master and a gateway. */
  async start(
    client: string,
    more: { master?: readonly string[]; feed?: readonly string[] } = {},
  ): Promise<void> {
    const port = String(await freePort())
    this.url = `http://127.0.0.1:${port}`
    const follow = ['--port', '0', '--client', client, '--local-proving', 'off', ...(more.master ?? [])]
    const gateway = ['--port', port, '--cache-size', '0']

    this.#others.push(
      new DroverProcess('feed', 'serve', ...this.#own('feed'), ...(more.feed ?? [])),
      new DroverProcess(
        'master',
        '--id',
        'm1',
        ...this.#own('m1'),
        '--feed',
        this.feed,
        '--join',
        this.feed,
        ...follow,
      ),
      new DroverProcess('gateway', '--id', 'g1', '--listen', this.#socket('g1'), '--join', this.feed, ...gateway),
    )
    await Promise.all(this.#others.map((process) => process.start(WAIT_MS)))
  }

  /** Starts a replica, on its earlier directory if it has one. */
  async addReplica(id: string, ...more: string[]): Promise<HistoryReplica> {
    const port = String(await freePort())
    const member = ['--id', id, ...this.#own(id), '--feed', this.feed, '--join', this.feed, '--port', port]
    const process = new DroverProcess(
      'replica',
      ...member,
      '--rpc-threads',
      '1',
      ...(more.includes('--sync-duty-cycle') ? [] : ['--sync-duty-cycle', '100']),
      ...more,
    )
    const replica = { id, url: `http://127.0.0.1:${port}`, dir: join(this.dir, id), process }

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
    const { code, output } = await DroverProcess.run(...args)
    assert.equal(code, 0, output)
    return output
  }

  async status(): Promise<string> {
    return (await DroverProcess.run('status', '--gateway', this.url, '--members')).output
  }

  /** Waits until a replica, or the gateway, serves the state of this block. */
  async untilStateFrom(number: number, url = this.url): Promise<void> {
    await waitFor(`the state of block ${number}`, WAIT_MS, async () =>
      (await stateFrom(url).catch(() => Infinity)) <= number ? true : undefined,
    ).catch((error) => assert.fail(`${error}\n${this.logs()}`))
  }

  logs(): string {
    const all = [...this.#others, ...[...this.replicas.values()].map(({ process }) => process)]
    return all.map(({ log }) => log.slice(-4_000)).join('\n---\n')
  }

  async stop(): Promise<void> {
    if (process.env['DUMP']) writeFileSync(process.env['DUMP'], [...this.#others, ...[...this.replicas.values()].map((r) => r.process)].map((p) => p.log).join('\n-----\n')) // DUMP
    await Promise.all([...this.replicas.values()].map(({ process }) => process.stop()))
    await Promise.all(this.#others.map((process) => process.stop()))
  }

  #socket(name: string): string {
    return `unix:${join(this.dir, `${name}.sock`)}`
  }

  #own(id: string): string[] {
    return ['--datadir', join(this.dir, id), '--listen', this.#socket(id)]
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
