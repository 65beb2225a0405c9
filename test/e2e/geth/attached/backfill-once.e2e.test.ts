/**
 * A cluster fetches each block from before its feed from the node once, however its replicas come into being. A proxy
 * in front of geth counts the requests for their receipts, which backfill needs for every block.
 */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { toHex } from '#test/e2e/geth/devnet.ts'
import { startProxy } from '#test/e2e/geth/dishonest/proxy.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { freePort } from '#test/support/free-port.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { socketResult } from '#test/support/socket-rpc.ts'
import { startAttachedRig } from './rig.ts'

const WAIT_MS = 120_000
const BLOCKS = 12
/** The master reads the newest blocks itself, and block 1 when it probes the node. */
const OLD = Array.from({ length: 7 }, (_, i) => i + 2)

test(
  'replicas take old blocks from each other and from snapshots, not from the node',
  needs('geth'),
  async (t) => {
    const rig = await startAttachedRig({
      accounts: 20,
      slots: 20,
      seed: 'once',
      history: BLOCKS,
      finalityLag: 2,
      blockTimeMs: 500,
    })
    const fetched: number[] = []
    const proxy = await startProxy(rig.client.node.http, (json, { method }) => {
      const number = Number(/"blockNumber":"(\w+)"/.exec(json)?.[1])
      if (method === 'eth_getBlockReceipts' && OLD.includes(number)) fetched.push(number)
      return json
    })
    const dir = mkdtempSync(join(tmpdir(), 'drover-once-'))
    const socket = (name: string): string => `unix:${join(dir, `${name}.sock`)}`
    const own = (id: string) => ['--datadir', join(dir, id), '--listen', socket(id)]
    const member = (id: string) => [
      '--id',
      id,
      ...own(id),
      '--feed',
      socket('feed'),
      '--join',
      socket('feed'),
    ]
    const snapshots = ['--snapshots', join(dir, 'snapshots')]
    const processes = [
      new DroverProcess('feed', 'serve', ...own('feed')),
      new DroverProcess(
        'master',
        ...member('m1'),
        '--port',
        '0',
        '--client',
        proxy.url,
        '--local-proving',
        'off',
      ),
    ]
    t.after(async () => {
      await Promise.all(processes.map((process) => process.stop()))
      proxy.stop()
      await rig.stop()
      rmSync(dir, { recursive: true })
    })
    const replica = async (id: string, ...more: string[]) => {
      const port = String(await freePort())
      const limits = ['--rpc-threads', '1', '--sync-duty-cycle', '100', '--min-free-disk', '1MiB']
      const process = new DroverProcess('replica', ...member(id), '--port', port, ...limits, ...more)
      processes.push(process)
      await process.start(WAIT_MS)
      await process.waitForLog(/backfill complete/)
      for (const call of OLD.map((number) => ['eth_getBlockReceipts', [toHex(number)]] as const))
        assert.deepEqual(await result(`http://127.0.0.1:${port}`, ...call), await result(rig.twin, ...call))
      assert.deepEqual(
        fetched.toSorted((a, b) => a - b),
        OLD,
        `after the backfill of ${id}`,
      )
      return process
    }
    const drover = async (...args: string[]): Promise<string> => {
      const { code, output } = await DroverProcess.run('snapshot', ...args, ...snapshots)
      assert.equal(code, 0, output)
      return output
    }
    await Promise.all(processes.map((process) => process.start(WAIT_MS)))

    const { enode } = (await socketResult(rig.socket, 'admin_nodeInfo')) as { enode: string }
    const syncsState = ['--state=sync', '--state-sync-enode', enode.replace(/@.*:(\d+).*/, '@127.0.0.1:$1')]
    const all = ['--block-history', 'all']
    const together = await Promise.all([replica('r1', ...all, ...syncsState), replica('r2', ...all)])

    rig.network.begin()
    await together[0].waitForLog(/state sync complete/)
    assert.match(
      await drover('create', '--datadir', join(dir, 'r1')),
      /includes \d+ blocks from before the feed/,
    )
    await rig.network.quiet()
    await Promise.all(together.map((process) => process.stop()))

    const [verified] = await Promise.all([drover('verify'), replica('r3', ...all, ...snapshots)])
    assert.match(verified, /verified \d+ blocks from before the feed/)
    await replica('r4', ...all) // from r3's snapshot, which it finds through gossip
  },
)
