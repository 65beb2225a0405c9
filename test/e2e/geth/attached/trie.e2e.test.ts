/**
 * Replicas with `--trie` beside a running geth: the build, the repair of a wrong copy, proofs and simulations, and
 * snapshots that include the trie.
 */
import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import test from 'node:test'
import { fetchStatus } from '#service/dashboard/gateway-status.ts'
import { damageIn } from '#service/repair/repair.ts'
import { syncedStatePath } from '#service/replica/synced-state.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { concatBytes, equalBytes, fromHex, toHex } from '#base/lib/bytes.ts'
import { rewriteCopy } from '#replica/state-sync/testing/rewrite-copy.ts'
import { compareEntries, NO_SLOT } from '#store/base-state/entries.ts'
import type { Manifest } from '#store/chunks/manifest.ts'
import { openLmdb } from '#store/lmdb/key-value.ts'
import { replaceParts } from '#store/parts.ts'
import { drover, untilLogged, WAIT_MS } from '#test/e2e/snapshot/commands.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { type PoolMember, startPool, untilStateSynced } from './pool.ts'
import { startAttachedRig } from './rig.ts'

const FAST = ['--sync-duty-cycle', '100', '--compute-threads', '0']
const PROGRESS = 'drover_replica_trie_progress_ratio'
const NO_NODE = `enode://${'ab'.repeat(64)}@127.0.0.1:1`

test('an attached replica with --trie', { ...needs('geth'), timeout: scaled(600_000) }, async (t) => {
  const rig = await startAttachedRig({
    accounts: 500,
    slots: 1_500,
    seed: 'trie',
    history: 4,
    finalityLag: 3,
    payments: 1,
  })
  t.after(rig.stop)
  const pool = await startPool(rig.socket)
  t.after(pool.stop)
  const { world, network, twin } = rig
  /** Each step builds on the previous one, so the first failure ends the test. */
  const step = (name: string, run: () => Promise<void>): Promise<void> =>
    run().catch((cause: unknown) => {
      throw new Error(`failed step: ${name}\n${pool.logs()}`, { cause })
    })
  let [r1, gateway] = await Promise.all([pool.replica('r1', '--state=sync', ...FAST), pool.gateway(['r1'])])
  const snapshots = join(dirname(r1.dataPath), 'snapshots')
  const storer = world.storageContract(8)
  const holder = world.holder(499)
  const readSlot = ['eth_getStorageAt', [storer, world.storageSlot(3), 'latest']] as const
  const readCode = ['eth_getCode', [storer, 'latest']] as const
  const proofAt = (block: string) => ['eth_getProof', [storer, [world.storageSlot(3), '0x5'], block]] as const

  /** Checks that the response equals the archive node's, and reports whether a node gave it. */
  const isForwarded = async (
    { url }: PoolMember,
    method: string,
    params: readonly unknown[],
  ): Promise<boolean> => {
    const body = JSON.stringify({ jsonrpc: '2.0', id: 1, method, params })
    const response = await fetch(url, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body,
    })
    assert.deepEqual(await response.json(), {
      jsonrpc: '2.0',
      id: 1,
      result: await result(twin, method, params),
    })
    return response.headers.has('x-drover-forwarded')
  }
  const untilAtHead = async ({ url }: PoolMember): Promise<void> => {
    const hashAt = async (at: string) =>
      ((await result(at, 'eth_getHeaderByNumber', ['latest'])) as { hash: string }).hash
    const head = await hashAt(twin)
    await waitFor('the head', WAIT_MS, async () => (await hashAt(url)) === head || undefined)
  }
  const untilBuilt = (replica: PoolMember) =>
    waitFor('the trie', WAIT_MS, async () => (await replica.metric(PROGRESS)) === 1 || undefined)
  const untilReported = (permille: (shown: number | undefined) => boolean, condition?: string) =>
    waitFor('the status at the gateway', WAIT_MS, async () => {
      const {
        lag,
        conditions,
        syncProgress = [],
      } = (await fetchStatus(gateway.url)).replicas[0] ?? assert.fail()
      assert.ok(lag === 0 && permille(syncProgress.find(({ what }) => what === 'trie')?.permille))
      assert.equal(
        conditions.find((code) => code.startsWith('trie/')),
        condition,
      )
      return true
    })
  const compareProofs = async (member: PoolMember): Promise<void> => {
    await untilAtHead(member)
    const { miner } = (await result(twin, 'eth_getHeaderByNumber', ['latest'])) as { miner: string }
    const transfer = `0xa9059cbb${toHex(new Uint8Array(31)).slice(2)}01${'0'.repeat(58)}0f4433`
    const calls = [
      { from: holder, to: world.token, data: transfer },
      { from: holder, to: world.holder(9_999), value: '0x1' },
    ]
    for (const [method, params] of [
      proofAt('latest'),
      ['eth_getProof', [world.token, [world.balanceSlot(holder)], 'latest']],
      ['eth_getProof', [miner, [], 'latest']],
      ['eth_getProof', [world.holder(9_999), ['0x0'], 'latest']],
      ['eth_simulateV1', [{ blockStateCalls: [{ calls }, {}] }, 'latest']],
    ] as const)
      assert.equal(await isForwarded(member, method, params), false, method)
  }

  await network.block()
  await untilStateSynced(r1)
  const beforeTrie = (await result(twin, 'eth_blockNumber', [])) as string
  await network.block()
  await untilAtHead(gateway)
  await r1.process.stop()

  await step('stops using a wrong copy, and the gateway sends proofs to the node', async () => {
    const copy = openLmdb({ path: syncedStatePath(r1), mode: 'writer', durable: true })
    const account = keccak256(fromHex(storer))
    const slot = keccak256(fromHex(world.storageSlot(3)))
    const lost = { account: keccak256(fromHex(holder)), slot: NO_SLOT }
    rewriteCopy(copy, (entries) =>
      entries
        .filter((entry) => compareEntries(entry, lost) !== 0)
        .map((entry) =>
          equalBytes(entry.account, account) && equalBytes(entry.slot, slot)
            ? { ...entry, value: Uint8Array.of(9) }
            : entry,
        ),
    )
    assert.equal(Number(await result(twin, ...readSlot)), 4, 'no block has written the slot')
    const code = fromHex((await result(twin, ...readCode)) as string)
    copy.write((tx) => replaceParts(tx, 'code', keccak256(code), code.with(0, 0)))
    await copy.close()
    await assert.rejects(drover('check', '--datadir', r1.dataPath), /check\/mismatch/)
    assert.equal(damageIn(r1), undefined, 'only the trie discards a copy whose pages are intact')
    // Without a source, the copy cannot be replaced, so the kill is certain to interrupt the repair.
    r1 = await pool.replica('r1', '--trie', '--state=sync', '--state-sync-enode', NO_NODE, ...FAST)
    await untilReported((permille = 0) => permille < 1_000, 'trie/mismatch')
    assert.ok(await isForwarded(gateway, ...readSlot))
    assert.ok(await isForwarded(gateway, ...proofAt('latest')))
    await isForwarded(gateway, ...readCode)
    await r1.process.kill('SIGKILL')
  })

  await step('resumes after kill -9, and copies the state from the node again', async () => {
    r1 = await pool.replica('r1', '--trie', '--state=sync', ...FAST)
    await network.block()
    await untilReported((permille) => permille === 1_000)
    assert.match(r1.process.log, /state trie complete/s)
    await untilAtHead(gateway)
    for (const [method, params] of [readSlot, readCode, ['eth_getBalance', [holder, 'latest']]] as const)
      assert.equal(await isForwarded(gateway, method, params), false)
  })

  await step("serves geth's proofs and simulations through blocks and a reorg", async () => {
    for (const change of [() => network.block(), () => network.block(), () => network.reorg(2)]) {
      await change()
      await compareProofs(gateway)
    }
    assert.ok(await isForwarded(gateway, ...proofAt(beforeTrie)))
  })

  await step('imports the trie of a snapshot, which other replicas do not download', async () => {
    const creating = drover(
      'snapshot',
      'create',
      '--trie',
      '--datadir',
      r1.dataPath,
      '--snapshots',
      snapshots,
      '--duty-cycle',
      '100',
    )
    network.begin()
    await creating
    await network.quiet()
    await network.block()
    const [r2, r3] = await Promise.all([
      pool.replica('r2', '--trie', '--snapshots', snapshots, ...FAST),
      pool.replica('r3', '--snapshots', snapshots, ...FAST),
    ])
    await untilBuilt(r2)
    assert.match(r2.process.log, /importing the state trie/)
    assert.doesNotMatch(r2.process.log, /cannot import|is wrong/)
    await network.block()
    await compareProofs(r2)
    await untilLogged(r3.process, 'downloaded all chunks of the snapshot')
    const [id = ''] = readdirSync(join(snapshots, 'manifests'))
    const { trie } = JSON.parse(readFileSync(join(snapshots, 'manifests', id), 'utf8')) as Manifest
    const chunks = Object.values(trie ?? {}).flat(2)
    assert.deepEqual(
      chunks.map(({ hash }) => existsSync(join(r3.dataPath, 'snapshot', 'chunks', hash))),
      [false, false],
    )
  })

  await step('drops the trie when it is turned off, and keeps the new copy', async () => {
    await r1.process.stop()
    r1 = await pool.replica('r1', ...FAST, '--no-trie')
    await untilReported((permille) => permille === undefined)
    await waitFor(
      'the replica to serve',
      WAIT_MS,
      async () => !(await isForwarded(gateway, ...readSlot)) || undefined,
    )
    await untilAtHead(gateway)
    assert.deepEqual(
      [await isForwarded(gateway, ...readSlot), await isForwarded(gateway, ...proofAt('latest'))],
      [false, true],
    )
  })

  await step('discards a wrong row of its own, and withholds its state until the root matches', async () => {
    await r1.process.stop()
    const kv = openLmdb({ path: join(r1.dataPath, 'store'), mode: 'writer', durable: true })
    // No block writes this slot, so no diff layer can hide the row.
    const key = concatBytes(keccak256(fromHex(storer)), new Uint8Array(32).fill(7))
    kv.write((tx) => tx.put('storage', key, Uint8Array.of(9)))
    await kv.close()
    r1 = await pool.replica(
      'r1',
      '--trie',
      '--state=sync',
      '--state-sync-enode',
      NO_NODE,
      '--state-from=127.0.0.1:1',
      ...FAST,
    )
    await untilReported(() => true, 'trie/mismatch')
    assert.ok(await isForwarded(gateway, ...readSlot))
    await r1.process.stop()
    r1 = await pool.replica('r1', '--trie', '--state=sync', ...FAST)
    await waitFor('the own rows to be discarded', WAIT_MS, async () => {
      await network.block()
      return r1.process.log.includes('the state that blocks have written may be wrong') || undefined
    })
    await untilLogged(r1.process, 'no longer known to be wrong')
    await untilReported((permille) => permille === 1_000)
    assert.equal(await isForwarded(gateway, ...readSlot), false)
  })
})
