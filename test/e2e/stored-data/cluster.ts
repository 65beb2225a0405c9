/**
 * The cluster whose data directories a release records, and which every later release must open. Between them its
 * members have every kind of stored data. All paths are relative to the working directory, so that the data can be
 * opened anywhere.
 */
import assert from 'node:assert/strict'
import { environmentFor } from '#test/bench/workload/other-checkout.ts'
import { type BuiltBlock, DEVNET_CHAIN_ID } from '#test/e2e/geth/devnet.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { freePort } from '#test/support/free-port.ts'

export const SECRET = '--secret-file=secret'
export const FEED = '--feed=unix:feed.sock'
export const CONTROL = ['--control=unix:c1.sock', '--control-cache-dir=g1', SECRET]
export const SNAPSHOTS = '--snapshots=snapshots'
/** The link to the node's IPC socket. */
export const NODE_SOCKET = 'node.ipc'
/** The file in a recording that says what its data directories hold. */
export const CONTENTS_FILE = 'contents.json'

const member = (role: string, id: string): string[] => [
  role,
  `--id=${id}`,
  `--datadir=${id}`,
  `--listen=unix:${id}.sock`,
]
const replica = (id: string): string[] => [
  ...member('replica', id),
  FEED,
  `--chain=${DEVNET_CHAIN_ID}`,
  '--masters=unix:m1.sock',
  '--rpc-threads=1',
  '--compute-threads=0',
  '--sync-duty-cycle=100',
]

/** The command line of each member, which ends with the option of its HTTP port. */
const MEMBERS = {
  feed: ['feed', 'serve', '--datadir=feed', '--listen=unix:feed.sock', '--metrics-port'],
  c1: [
    ...['control', 'serve', '--control-id=1', '--control-datadir=c1'],
    ...['--control-initial-cluster=1=unix:c1.sock', '--control-token-file=token', '--control-port'],
  ],
  m1: [
    ...member('master', 'm1'),
    ...[FEED, `--client=ipc:${NODE_SOCKET}`, '--state-from=unix:r1.sock', '--sync-duty-cycle=100', '--port'],
  ],
  // The state from the node, a trie and backfilled blocks.
  r1: [...replica('r1'), '--state=sync', '--trie', '--block-history=all', '--port'],
  // The state from a peer.
  r2: [...replica('r2'), '--state-from=unix:r1.sock', '--port'],
  // The state from a snapshot.
  r3: [...replica('r3'), SNAPSHOTS, '--port'],
  // Keys that were fetched on demand.
  r4: [...replica('r4'), '--state=on-demand', '--port'],
  g1: [
    ...['gateway', '--id=g1', '--listen=unix:g1.sock', '--replicas=unix:r1.sock', '--masters=unix:m1.sock'],
    ...[...CONTROL.slice(0, -1), '--keys=control', '--port'],
  ],
} satisfies Record<string, readonly string[]>

export type MemberId = keyof typeof MEMBERS
export type Call = readonly [method: string, params: readonly unknown[]]

/** What the release served from its data before it was stopped. */
export interface Contents {
  readonly members: readonly MemberId[]
  /** The node's chain, from block 1 on. */
  readonly chain: readonly BuiltBlock[]
  /** The results by the member that served them. */
  readonly served: Partial<Record<MemberId, readonly (readonly [Call, unknown])[]>>
  /** The output of commands, by their arguments. */
  readonly printed: readonly (readonly [readonly string[], string])[]
  /** An API key that may not call `eth_getCode`. */
  readonly key?: string
}

/** Runs the members from one build of Drover, in the working directory. */
export class StoredCluster {
  readonly #build: string
  readonly #running = new Map<MemberId, { readonly process: DroverProcess; readonly url: string }>()

  constructor(build: string) {
    this.#build = build
  }

  async start(...ids: readonly MemberId[]): Promise<void> {
    const starting = ids.map(async (id) => {
      const port = await freePort()
      const process = new DroverProcess(...MEMBERS[id], String(port), SECRET, '--log-format=text')
      this.#running.set(id, { process, url: `http://127.0.0.1:${port}` })
      await process.from(this.#build, environmentFor(this.#build)).start()
    })
    await Promise.all(starting)
  }

  member(id: MemberId): { readonly process: DroverProcess; readonly url: string } {
    return this.#running.get(id) ?? assert.fail(`${id} has not been started`)
  }

  /** Runs a command, and returns its output. @throws if it fails */
  async run(...words: readonly string[]): Promise<string> {
    const { code, output } = await DroverProcess.runFrom(this.#build, ...words)
    assert.equal(code, 0, `drover ${words.join(' ')}:\n${output}`)
    return output
  }

  /** Returns the logs of all members. */
  log(): string {
    return [...this.#running.values()].map(({ process }) => process.log).join('')
  }

  /** Stops the members in the reverse order of their start. */
  async stop(): Promise<void> {
    for (const { process } of [...this.#running.values()].reverse()) await process.stop()
  }
}
