/** Compares what `drover doctor` says about a geth with pruned history or short indexes with what that geth serves. */
import assert from 'node:assert/strict'
import { mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import test from 'node:test'
import type { Finding } from '#master/profile/findings.ts'
import { Devnet, toHex } from '#test/e2e/geth/devnet.ts'
import type { GethNode } from '#test/e2e/geth/node.ts'
import { fund, Wallet } from '#test/e2e/geth/wallet.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'

const OPTIONS = { ...needs('geth'), timeout: scaled(300_000) }
const FLAGS = [
  ...['--history.transactions', '10', '--history.logs', '20'],
  ...['--http.api', 'eth,admin,testing', '--nat', 'none'],
]
const INDEXES =
  'transaction index: for the head and 9 blocks below; log index: for the head and 19 blocks below'
const CUTOFF = 20

/** Runs `doctor`, and returns a function that looks up a topic's line as `status: text`. */
async function doctor(node: GethNode, ...flags: string[]): Promise<(topic: string) => string> {
  const { output } = await DroverProcess.run('doctor', '--client', node.ipc, '--json', ...flags)
  const findings: Finding[] = JSON.parse(output).findings
  return (topic) => {
    const { status, text } = findings.find((one) => one.topic === topic) ?? assert.fail(output)
    return `${status}: ${text}`
  }
}

test('doctor tells pruned history from short indexes', OPTIONS, async (t) => {
  const wallet = new Wallet('pruned')
  const net = await Devnet.start({ alloc: fund(wallet), nodes: 0 })
  t.after(() => net.stop())
  const full = await net.addNode({ kind: 'ordinary', args: FLAGS })
  const produce = async () => net.produce({ txs: [await wallet.sign({ to: wallet.address })] })
  let head = await produce()
  while (head.number < CUTOFF) head = await produce()
  const pruning = ['--syncmode', 'snap', '--history.chain', `${CUTOFF}:${head.hash}`]
  while (head.number < 100) head = await produce()

  const ofFull = await doctor(full, '--genesis', net.genesisFile)
  assert.equal(ofFull('history'), `ok: blocks: for all blocks; receipts: for all blocks; ${INDEXES}`)
  assert.match(ofFull('retention'), /^ok: .* left its index/)
  assert.match(ofFull('verification'), /^ok/)

  const pruned = await net.addNode({ kind: 'ordinary', args: [...FLAGS, ...pruning] })
  await pruned.rpc('admin_addPeer', ((await full.rpc('admin_nodeInfo')) as { enode: string }).enode)
  await waitFor('the snap sync', 120_000, async () => {
    await net.offer(pruned, head)
    await net.setHead(pruned, head.hash)
    return true
  })
  const line = await doctor(pruned)
  assert.equal(
    line('history'),
    `ok: blocks: from block ${CUTOFF}; receipts: from block ${CUTOFF}; ${INDEXES}`,
  )
  assert.equal(((await pruned.rpc('eth_getBlockReceipts', toHex(CUTOFF))) as unknown[]).length, 1)
  await assert.rejects(pruned.rpc('eth_getBlockReceipts', toHex(CUTOFF - 1)), /pruned history/)
  for (const [topic, read] of Object.entries({
    state: (number: number) => pruned.rpc('eth_getBalance', wallet.address, toHex(number)),
    proofs: (number: number) => pruned.rpc('eth_getProof', wallet.address, [], toHex(number)),
  })) {
    const [, oldest] =
      /^ok: from block (\d+), and later for the head and 12[78] /.exec(line(topic)) ??
      assert.fail(line(topic))
    await read(Number(oldest))
    await assert.rejects(read(Number(oldest) - 1))
  }
  assert.match(line('sizing'), RegExp(`^ok: from a sample of blocks ${CUTOFF} to 100,`))
  assert.match(line('retention'), /^limited: .* prunes blocks or receipts too/)
  assert.match(
    (await doctor(pruned, '--genesis', net.genesisFile))('verification'),
    /^limited: .* lacks the first blocks/,
  )
})

test('doctor does not take empty blocks for pruned receipts', OPTIONS, async (t) => {
  const net = await Devnet.start({ alloc: {}, nodes: 0 })
  t.after(() => net.stop())
  const node = await net.addNode({ kind: 'ordinary', args: FLAGS })
  for (let i = 0; i < 30; i++) await net.produce()
  const line = await doctor(node)
  assert.match(line('history'), /receipts: at least for the head and 9 /)
  assert.match(line('retention'), /may prune receipts/)
})

test('a feed skips the blocks that the node has pruned since its master attached', OPTIONS, async () => {
  await using stack = new AsyncDisposableStack()
  const { path } = stack.use(mkdtempDisposableSync(`${tmpdir()}/drover-pruned-`))
  const net = await Devnet.start({ alloc: fund(new Wallet('pruned')), nodes: 0 })
  stack.defer(() => net.stop())
  const full = await net.addNode({ kind: 'ordinary', args: FLAGS })
  let head = await net.produce({ txs: [] })
  while (head.number < CUTOFF) head = await net.produce({ txs: [] })
  const pruning = ['--syncmode', 'snap', '--history.chain', `${CUTOFF}:${head.hash}`]
  while (head.number < 100) head = await net.produce({ txs: [] })
  const pruned = await net.addNode({ kind: 'ordinary', args: [...FLAGS, ...pruning] })

  const common = ['--listen', '127.0.0.1:0', '--min-free-disk', '0']
  const feed = new DroverProcess('feed', 'serve', '--datadir', `${path}/feed`, ...common)
  stack.defer(async () => void (await feed.kill('SIGINT')))
  const master = new DroverProcess(
    ...['master', '--client', pruned.ipc, '--feed', String((await feed.start())['address']), '--port', '0'],
    ...['--datadir', `${path}/master`, '--local-proving', 'off', ...common],
  )
  stack.defer(async () => void (await master.kill('SIGINT')))
  await master.start()
  await master.waitForLog(/"following"/)
  await pruned.rpc('admin_addPeer', ((await full.rpc('admin_nodeInfo')) as { enode: string }).enode)
  await waitFor('the master to reach the head', 150_000, async () => {
    await net.offer(pruned, head)
    await net.setHead(pruned, head.hash)
    assert.match(master.log, /pruned history.*skipping the feed ahead.*following heads of node again/s)
    return true
  })
})
