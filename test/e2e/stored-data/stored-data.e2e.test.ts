/**
 * Opens real data directories of each earlier release, and compares every value with what that release served.
 * `store-2` has only a feed and a replica, as commit edd0e7d40 wrote them.
 */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { copyFileSync, mkdtempDisposableSync, readdirSync, readFileSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { zstdDecompressSync } from 'node:zlib'
import { Devnet } from '#test/e2e/geth/devnet.ts'
import { result, resultsOf, rpcCall } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import { ROOT } from '#tools/release/bundle.ts'
import {
  type Call,
  CONTENTS_FILE,
  type Contents,
  FEED,
  type MemberId,
  NODE_SOCKET,
  SECRET,
  SNAPSHOTS,
  StoredCluster,
} from './cluster.ts'

const RECORDINGS = join(import.meta.dirname, 'testdata')
const WAIT_MS = 60_000
/** Log lines of a process that could not read its data, or has given it up. */
const DISCARDED =
  /^.*(damaged|malformed|corrupt|cannot decode|ignoring|narrowing|dropping|mismatch|deleting).*$/gm

for (const name of readdirSync(RECORDINGS))
  test(`the data of ${name.replace('.tar.zst', '')} opens whole`, needs('geth'), async () => {
    await using ends = new AsyncDisposableStack()
    const contents = unpack(name, ends)
    const cluster = new StoredCluster(ROOT)
    ends.defer(() => cluster.stop())

    // Read without a master, so that no value can come from the node.
    const { members, served, printed } = contents
    await cluster.start(...members.filter((id) => id !== 'm1'))
    const replicas = Object.keys(served) as MemberId[]
    for (const id of replicas) await assertServes(cluster.member(id).url, served[id] ?? [])
    for (const [words, output] of printed) assert.equal(await cluster.run(...words), output)

    if (members.includes('m1')) await assertContinues(cluster, contents, ends)
    assert.deepEqual(cluster.log().match(DISCARDED), null)
    await cluster.run('feed', 'verify', FEED, SECRET)
    await cluster.stop()

    const complete: string[] = replicas.filter((id) => id !== 'r4')
    if (members.includes('m1')) {
      await cluster.run('snapshot', 'restore', SNAPSHOTS, '--datadir=restored')
      complete.push('restored', 'm1/local-store')
    }
    await Promise.all(complete.map((path) => cluster.run('check', `--datadir=${path}`)))
  })

/** Unpacks a recording into a new working directory. */
function unpack(name: string, ends: AsyncDisposableStack): Contents {
  process.chdir(ends.use(mkdtempDisposableSync(join(tmpdir(), 'drover-stored-'))).path)
  ends.defer(() => process.chdir(ROOT))

  const input = zstdDecompressSync(readFileSync(join(RECORDINGS, name)))
  execFileSync('tar', ['-x', '--no-same-owner'], { input })
  return JSON.parse(readFileSync(CONTENTS_FILE, 'utf8'))
}

async function assertServes(url: string, served: readonly (readonly [Call, unknown])[]): Promise<void> {
  assert.ok(served.length > 200, `only ${served.length} values were recorded`)
  await waitFor('the replica to be ready', WAIT_MS, async () => (await fetch(`${url}/ready`)).ok || undefined)

  const results = await resultsOf(
    url,
    served.map(([call]) => call),
    100,
  )
  for (const [i, [call, value]] of served.entries()) assert.deepEqual(results[i], value, JSON.stringify(call))
}

/** Gives the cluster its node back, and checks that all members continue with the next block. */
async function assertContinues(
  cluster: StoredCluster,
  { chain, served, key }: Contents,
  ends: AsyncDisposableStack,
): Promise<void> {
  const dir = ends.use(mkdtempDisposableSync(join(tmpdir(), 'drover-geth-'))).path
  copyFileSync('genesis.json', join(dir, 'genesis.json'))
  const net = Devnet.open(dir)
  const node = await net.addNode({ kind: 'ordinary', args: ['--http.api', 'eth,testing'] })
  ends.defer(() => node.stop())

  for (const block of chain) await net.importBlock(node, block)
  const finalized = chain.at(-1)?.hash ?? assert.fail()
  await net.setHead(node, finalized, { safe: finalized, finalized })
  symlinkSync(node.ipc, NODE_SOCKET)
  await cluster.start('m1')

  const { hash } = await net.produce({ safe: finalized, finalized })
  const gateway = `${cluster.member('g1').url}/${key}`
  for (const url of [gateway, ...Object.keys(served).map((id) => cluster.member(id as MemberId).url)])
    await waitFor(`the next block at ${url}`, WAIT_MS, async () => {
      const latest = (await result(url, 'eth_getBlockByNumber', ['latest', false])) as { hash: string }
      return latest.hash === hash || undefined
    })

  const denied = await rpcCall(gateway, 'eth_getCode', [`0x${'00'.repeat(20)}`, 'latest'])
  assert.match(denied.error?.message ?? '', /not allowed|denied/)
}
