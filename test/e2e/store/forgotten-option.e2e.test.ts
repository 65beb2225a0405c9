/** A replica that starts without an option keeps what that option had kept. Only an explicit value deletes it. */
import assert from 'node:assert/strict'
import { mkdtempDisposableSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { Devnet, toHex } from '#test/e2e/geth/devnet.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { freePort } from '#test/support/free-port.ts'
import { result, rpcCall } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'

const WAIT_MS = 60_000
/** More than the 128 blocks that every replica keeps. */
const BLOCKS = 140
const BLOCK_SECONDS = 43_200
/** More than pruning lets pass before it runs. */
const BLOCKS_TO_PRUNE = 6

test('a replica keeps its blocks and its trie until an option says otherwise', needs('geth'), async () => {
  await using ends = new AsyncDisposableStack()
  const genesisTime = Math.floor(Date.now() / 1_000) - (BLOCKS + 1) * BLOCK_SECONDS
  const net = await Devnet.start({ alloc: {}, nodes: 0, fields: { timestamp: toHex(genesisTime) } })
  ends.defer(() => net.stop())
  const node = await net.addNode({ kind: 'ordinary', args: ['--http.api', 'eth,testing'] })
  const produce = async (timestamp?: number): Promise<string> => {
    const { hash } = await net.produce(timestamp === undefined ? {} : { timestamp })
    await net.setHead(node, hash, { safe: hash, finalized: hash })
    return hash
  }
  for (let number = 1; number <= BLOCKS; number++) await produce(genesisTime + number * BLOCK_SECONDS)

  const dir = ends.use(mkdtempDisposableSync(join(tmpdir(), 'drover-forgotten-'))).path
  const socket = (id: string): string => `unix:${join(dir, `${id}.sock`)}`
  const own = (id: string) => [`--datadir=${join(dir, id)}`, `--listen=${socket(id)}`]
  const port = await freePort()
  const url = `http://127.0.0.1:${port}`
  const feed = new DroverProcess('feed', 'serve', ...own('feed'))
  const master = new DroverProcess(
    'master',
    ...own('m1'),
    ...[`--feed=${socket('feed')}`, `--client=${node.ipc}`, '--port=0', '--local-proving=off'],
  )
  const replica = new DroverProcess(
    'replica',
    ...own('r1'),
    ...[`--feed=${socket('feed')}`, `--masters=${socket('m1')}`, '--state=sync', '--sync-duty-cycle=100'],
    ...[`--port=${port}`, '--rpc-threads=1', '--compute-threads=0'],
  )
  for (const process of [feed, master, replica]) ends.defer(() => process.stop())

  const hasFirstBlock = async () =>
    Boolean((await rpcCall(url, 'eth_getBlockByNumber', ['0x1', false])).result)
  const hasTrie = async () =>
    Boolean((await rpcCall(url, 'eth_getProof', [`0x${'11'.repeat(20)}`, [], 'latest'])).result)
  const applyNext = async (): Promise<void> => {
    const hash = await produce()
    await waitFor(
      'the next block',
      WAIT_MS,
      async () => (await result(url, 'eth_getBlockByHash', [hash, false])) ?? undefined,
    )
  }
  const restartWith = async (...options: string[]): Promise<boolean[]> => {
    await replica.stop()
    await replica.withArgs(...options).start()
    for (let i = 0; i < BLOCKS_TO_PRUNE; i++) await applyNext()
    return [await hasFirstBlock(), await hasTrie()]
  }

  await Promise.all(
    [feed, master, replica.withArgs('--block-history=all', '--trie')].map((one) => one.start()),
  )
  await replica.waitForLog(/backfill complete/)
  await waitFor('the trie', WAIT_MS, async () => (await applyNext().then(hasTrie)) || undefined)

  assert.deepEqual(await restartWith(), [true, true])

  // Releases up to 0.4.0 left no record.
  rmSync(join(dir, 'r1', 'retention'))
  assert.deepEqual(await restartWith(), [true, true])
  assert.doesNotMatch(replica.log, /narrowing|dropping/)

  await restartWith('--block-history=30d', '--no-trie')
  await waitFor('the pruning', WAIT_MS, async () => !(await hasFirstBlock()) || undefined)
  assert.equal(await hasTrie(), false)
  assert.match(replica.log, /narrowing the history.*--block-history.*all.*720h/)
  assert.match(replica.log, /dropping the state trie/)
})
